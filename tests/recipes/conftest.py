from collections.abc import Iterator
from pathlib import Path

import pytest
from support import Cluster, Processes


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[Processes]:
    with Processes(tmp_path) as started:
        yield started


@pytest.fixture
def cluster(processes: Processes) -> Cluster:
    return Cluster(processes)
