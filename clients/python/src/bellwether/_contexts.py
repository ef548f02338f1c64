"""The named clusters in `bellwether.toml`, found as the command line finds them."""

import json
import os
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

from ._values import Json

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

FILE = "bellwether.toml"
PATHS = ("password_file", "cacert", "cert", "key")
# The directory of `bellwether up`, and its nodes without flags.
UP_DIR = Path("bellwether-data/cluster")
UP_DEFAULTS = {"port": 4001, "nodes": 3, "added": 0, "removed": []}
UP_PORTS = (4001, 4002, 4003)
SERVE_PORT = 4000


def find(name: str) -> Json:
    """Returns the context with this name, from the nearest file that has one."""
    for file, contexts in _read_files():
        if isinstance(contexts.get(name), dict):
            return _checked(file, contexts, name)
    raise ValueError(f"unknown context {name}: no {FILE} defines it")


def defaults() -> Iterator[Json]:
    """Yields the default context of each file that has one, the nearest first."""
    for file, contexts in _read_files():
        if name := contexts.get("context"):
            if not isinstance(name, str) or not isinstance(contexts.get(name), dict):
                raise ValueError(f"{file}: the context [{name}] is missing")
            yield _checked(file, contexts, name)


def is_up_running() -> bool:
    """Whether `bellwether up` runs in this directory. One that was killed leaves its socket behind."""
    if not hasattr(socket, "AF_UNIX"):
        return False
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(0.1)
        return probe.connect_ex(str(UP_DIR / "control.sock")) == 0


def nodes_of_up() -> list[str]:
    """The nodes of the `bellwether up` of this directory, or else the usual local ports."""
    try:
        shape: Json = UP_DEFAULTS | json.loads((UP_DIR / "cluster.json").read_bytes())
    except (OSError, ValueError):
        # Beside a cluster that runs, a single node or another program on its port is not meant.
        ports = UP_PORTS if any(map(_is_open, UP_PORTS)) else (*UP_PORTS, SERVE_PORT)
        return [f"127.0.0.1:{port}" for port in ports]
    numbers = set(range(1, shape["nodes"] + shape["added"] + 1)) - set(shape["removed"])
    return [f"127.0.0.1:{shape['port'] + number - 1}" for number in sorted(numbers)]


def _is_open(port: int) -> bool:
    with socket.socket() as probe:
        probe.settimeout(0.1)
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _read_files() -> Iterator[tuple[Path, Json]]:
    configured = Path(os.environ.get("XDG_CONFIG_HOME", ""))
    home = configured if configured.is_absolute() else Path(os.path.expanduser("~/.config"))
    files = [place / FILE for place in (Path(), UP_DIR, home / "bellwether")]
    # Unlike `Path.is_file`, this does not fail if a service may not enter the home directory.
    for file in filter(os.path.isfile, files):
        try:
            contexts = tomllib.loads(file.read_text(encoding="utf-8-sig"))
        except (OSError, ValueError) as error:
            raise ValueError(f"cannot read {file}: {error}") from None
        yield file, contexts


def _checked(file: Path, contexts: Json, name: str) -> Json:
    context: Json = contexts[name]
    subject = f"{file}: the context [{name}]"
    if unknown := set(context) - {"endpoints", "user", *PATHS}:
        raise ValueError(f"{subject} has the unknown field {min(unknown)}")
    if not isinstance(context.get("endpoints"), list):
        raise ValueError(f"{subject} needs a list of endpoints")  # noqa: TRY004 - the file is wrong, not an argument
    return context | {field: file.parent / context[field] for field in PATHS if field in context}
