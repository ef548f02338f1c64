import os

import pytest


@pytest.fixture(autouse=True)
def namespaces():
    """These tests change the network and the mounts, so they must not have those of the machine."""
    if os.getpid() != 1:
        pytest.skip("only `tests/pytest tests/conditions` as root on Linux creates the namespaces")
    if not os.path.exists("/dev/net/tun"):
        pytest.skip("there is no /dev/net/tun")
