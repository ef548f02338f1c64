"""Runs the role's plugins through ansible-playbook, on this machine."""

import os
import subprocess
import sys
from pathlib import Path

from bellwether_check_variables import ROLE


def ansible_playbook(home, *arguments):
    """Returns the exit code and the output."""
    settings = {"ANSIBLE_HOME": str(home), "ANSIBLE_ACTION_PLUGINS": str(ROLE / "action_plugins")}
    done = subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), *arguments],
        env=os.environ | settings | {"LC_ALL": "C.UTF-8"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr
