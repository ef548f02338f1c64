"""The settings of a client: its arguments, or else the variables that the command line reads, too."""

import os
import ssl
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypedDict

import httpx

# The nodes of `bellwether up`.
DEFAULT_ENDPOINTS = "127.0.0.1:4001,127.0.0.1:4002,127.0.0.1:4003"
DEFAULT_PORT = 4000

File = str | os.PathLike[str]


class HttpOptions(TypedDict):
    verify: ssl.SSLContext
    limits: httpx.Limits
    trust_env: bool


@dataclass(frozen=True)
class Settings:
    endpoints: list[str]
    timeout: float
    login: dict[str, Any] | None = field(repr=False)
    http: HttpOptions


def resolve(
    endpoints: str | Iterable[str] | None,
    timeout: float,
    user: str | None,
    password: str | None,
    cacert: File | None,
    cert: File | None,
    key: File | None,
) -> Settings:
    if not 0 < timeout < float("inf"):
        raise ValueError("timeout must be a positive number of seconds")

    cacert, cert, key = cacert or _variable("CACERT"), cert or _variable("CERT"), key or _variable("KEY")
    tls = ssl.create_default_context(cafile=cacert)
    if cert:
        tls.load_cert_chain(cert, key)

    if endpoints is None:
        endpoints = _variable("ENDPOINT") or DEFAULT_ENDPOINTS
    names = endpoints.replace(",", " ").split() if isinstance(endpoints, str) else endpoints
    urls = [_url(name, "https" if cacert or cert else "http") for name in names]
    if not urls:
        raise ValueError("no endpoint given; name a node, such as localhost:4001")

    user, password_file = user or _variable("USER"), _variable("PASSWORD_FILE")
    if user and password is None and password_file:
        password = Path(password_file).read_text(encoding="utf-8-sig").rstrip("\r\n")
    if (user is None) != (password is None):
        raise ValueError("a login needs both user and password (or BELLWETHER_PASSWORD_FILE)")
    login = {"name": user, "password": password} if user else None

    # The renewal of a lock must never wait for a connection, and a proxy for the internet is not for the cluster.
    http = HttpOptions(verify=tls, limits=httpx.Limits(max_connections=None), trust_env=False)
    return Settings(list(dict.fromkeys(urls)), timeout, login, http)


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
