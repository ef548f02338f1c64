import os

import pytest
from machines import Site


@pytest.fixture(params=["bookworm", "trixie"])
def site(request):
    assert "HOSTS" in os.environ, "start this with tests/deployment/hosts/run"
    hosts = Site(request.param)
    yield hosts
    try:
        for host in hosts.values():
            if host.is_running():
                host.run("sudo journalctl --unit 'bellwether*' --output cat --lines 15 || true")
    finally:
        hosts.lose(*hosts)
