"""The settings of a client: its arguments, or else the variables and the context that the command line reads, too."""

import os
import ssl
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import httpx

from . import _contexts
from ._tls import File, ReloadingContext

DEFAULT_PORT = 4000


@dataclass
class Login:
    user: str
    password: str = field(repr=False)
    file: Path | None = None

    def fields(self) -> dict[str, str]:
        """Reads the file again, because the password may have been rotated."""
        with suppress(OSError, ValueError):
            if self.file and self.file.is_file():
                self.password = _read_password(self.file)
        return {"name": self.user, "password": self.password}


@dataclass(frozen=True)
class Settings:
    endpoints: list[str]
    timeout: float
    login: Login | None
    tls: ssl.SSLContext


def resolve(
    endpoints: str | Iterable[str] | None,
    timeout: float,
    context: str | None,
    user: str | None,
    password: str | None,
    cacert: File | None,
    cert: File | None,
    key: File | None,
) -> Settings:
    if not 0 < timeout < float("inf"):
        raise ValueError("timeout must be a positive number of seconds")

    # The login of a context is only for its own nodes, unless the user names the context.
    if endpoints is None:
        endpoints, context = (None, context) if context else (_variable("ENDPOINT"), _variable("CONTEXT"))
    if endpoints is None and not context:
        endpoints = _variable("ENDPOINTS")
    found = _contexts.find(context) if context or endpoints is None else {}

    cacert = cacert or _variable("CACERT") or found.get("cacert")
    cert = cert or _variable("CERT") or found.get("cert")
    key = key or _variable("KEY") or found.get("key")
    tls = ReloadingContext(cacert, cert, key)

    if endpoints is None:
        endpoints = found.get("endpoints") or _contexts.nodes_of_up()
    names = endpoints.replace(",", " ").split() if isinstance(endpoints, str) else endpoints
    urls = [_url(name, "https" if cacert or cert else "http") for name in names]
    if not urls:
        raise ValueError("no endpoint given; name a node, such as localhost:4001")

    user = user or _variable("USER") or found.get("user")
    login = _login(user, password, _variable("PASSWORD_FILE") or found.get("password_file"))

    return Settings(list(dict.fromkeys(urls)), timeout, login, tls)


def _login(user: str | None, password: str | None, file: File | None) -> Login | None:
    if user and password is not None:
        return Login(user, password)
    if user and file:
        return Login(user, _read_password(Path(file)), Path(file).absolute())
    if user or password is not None:
        raise ValueError("a login needs both user and password (or BELLWETHER_PASSWORD_FILE)")
    return None


def _read_password(file: Path) -> str:
    return file.read_text(encoding="utf-8-sig").rstrip("\r\n")


def _variable(name: str) -> str | None:
    return os.environ.get(f"BELLWETHER_{name}") or None


def _url(endpoint: str, scheme: str) -> str:
    invalid = ValueError(f"{endpoint!r} is not an endpoint; write host:port or https://host:port")
    text = (endpoint if "://" in endpoint else f"{scheme}://{endpoint}").rstrip("/")
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL:
        raise invalid from None
    if url.scheme not in ("http", "https") or not url.host or url.raw_path != b"/" or url.userinfo or url.fragment:
        raise invalid

    # httpx hides the ports 80 and 443, so the text tells whether there is one.
    has_port = ":" in text.partition("://")[2].rpartition("]")[2]
    return text if has_port else f"{text}:{DEFAULT_PORT}"
