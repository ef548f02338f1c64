"""Fetches the outside programs that a test needs."""

import os
import subprocess
from pathlib import Path

import pytest
from testkit import ROOT


def require(what: str, fetch: str, directory: Path | None = None) -> None:
    """Skips the test if `fetch` fails, which is a line of shell with the variables and functions of `prelude.sh`.

    Puts `directory` at the front of the PATH.
    """
    if directory:
        os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"

    command = ["bash", "-c", f'source "$0" && {{ {fetch}; }} >/dev/null', ROOT / "tests/testkit/prelude.sh"]
    if subprocess.run(command, check=False).returncode != 0:
        pytest.skip(f"{what} is missing, and can't be fetched")
