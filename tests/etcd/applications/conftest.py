"""The applications of docs/guides/applications.md, each against three nodes whose leader is killed."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from programs import require
from recipes import Cluster, Processes
from testkit import TARGET


@pytest.fixture(scope="session", autouse=True)
def applications() -> None:
    fetch = 'conda_unpack "$target/recipes" vault=2.0.1 traefik=3.7.1 coredns=1.8.4 postgresql=18.6'
    require("conda-forge's build of an application", fetch, TARGET / "recipes/bin")


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[Processes]:
    with Processes(tmp_path) as started:
        yield started


@pytest.fixture
def cluster(processes: Processes) -> Cluster:
    return Cluster(processes)
