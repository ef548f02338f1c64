"""The settings of a client: its arguments, or else the variables and the context that the command line reads, too.

Arguments come first, then the context that an argument names, then variables, then any other context. A password belongs
to the nodes that are named beside it: `Client("staging:4000")` does not get the `BELLWETHER_USER` of a shell whose
`BELLWETHER_ENDPOINT` is `production:4000`.
"""

import json
import os
import ssl
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import httpx

from . import _contexts
from ._tls import File, ReloadingContext
from ._values import Json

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

    nodes = None if endpoints is None else _split(endpoints)
    arguments = {"endpoints": nodes, "user": user, "cacert": cacert, "cert": cert, "key": key}
    fallbacks = _fallbacks(nodes) if context is None else _fallbacks_with(_contexts.find(context), nodes)
    chosen = {name: value for source in reversed([arguments, *fallbacks]) for name, value in source.items() if value}

    tls = ReloadingContext(chosen.get("cacert"), chosen.get("cert"), chosen.get("key"))
    scheme = "https" if "cacert" in chosen or "cert" in chosen else "http"
    urls = [_url(node, scheme) for node in chosen.get("endpoints") or _contexts.nodes_of_up()]
    login = _login(chosen.get("user"), password, chosen.get("password_file"))
    return Settings(list(dict.fromkeys(urls)), timeout, login, tls)


def _fallbacks_with(context: Json, nodes: list[str] | None) -> list[Json]:
    """The sources after arguments that name a context. The first one that has a setting wins."""
    variables = _variables()
    try:
        theirs = variables["endpoints"] or _context_of_variable().get("endpoints")
        is_elsewhere = _are_apart(nodes or context["endpoints"], theirs)
    except ValueError:
        # Whichever cluster these variables are meant for, nothing shows that it is this one.
        return [context]
    if theirs:
        return [context] if is_elsewhere else [variables | {"endpoints": context["endpoints"] or theirs}, context]

    # These variables may be meant for any cluster. A context without a password may take theirs, if the user fits.
    user = context.get("user")
    is_another_login = user and (context.get("password_file") or variables["user"] not in (None, user))
    is_for_others = _is_apart_from_default(nodes or context["endpoints"])
    return [context, _without_login(variables) if is_another_login or is_for_others else variables]


def _fallbacks(nodes: list[str] | None) -> list[Json]:
    """The sources after arguments that name no context."""
    variables, context = _variables(), _context_of_variable()
    named = variables["endpoints"]
    if not (nodes or named or context):
        return [variables, _default_context()]
    if not context and not _are_apart(nodes or named, (inherited := _context_of_parent()).get("endpoints")):
        context = inherited
    if not nodes and _are_apart(named, context.get("endpoints")):
        raise ValueError(
            "BELLWETHER_ENDPOINT and BELLWETHER_CONTEXT name different clusters; unset one of them, or choose with "
            "the argument endpoints or context"
        )

    # Certificates give nothing away, so they stay.
    theirs = named or context.get("endpoints")
    is_for_others = _are_apart(nodes, theirs) if theirs else _is_apart_from_default(nodes)
    return [
        _without_login(variables) if is_for_others else variables,
        _without_login(context) if _are_apart(nodes, context.get("endpoints")) else context,
    ]


def _variables() -> Json:
    """The variables, in the form of a context."""
    # As on the command line, etcdctl's spelling counts only if nothing else names the nodes.
    nodes = _variable("ENDPOINT") or (None if _variable("CONTEXT") else _variable("ENDPOINTS"))
    others = {name: _variable(name.upper()) for name in ("user", *_contexts.PATHS)}
    return {"endpoints": _nodes_for_kept_variables() or (nodes and _split(nodes)), **others}


def _context_of_variable() -> Json:
    name = _variable("CONTEXT")
    return _contexts.find(name) if name and not _nodes_for_kept_variables() else {}


def _parent() -> Json:
    """What `bellwether lock` and its like pass on to their command."""
    return dict(json.loads(_variable("PARENT") or "{}"))


def _nodes_for_kept_variables() -> list[str] | None:
    """The parent's nodes, if this process has not changed the variables that were kept for it."""
    values = [os.environ.get(f"BELLWETHER_{name}") for name in ("ENDPOINT", "ENDPOINTS", "CONTEXT")]
    parent = _parent()
    return list(parent["context"]["endpoints"]) if parent.get("kept") == values else None


def _context_of_parent() -> Json:
    """A parent passes on no password that was typed."""
    context = _parent().get("context", {})
    return context if not context or context.get("password_file") else _without_login(context)


def _default_context() -> Json:
    """Somebody who tries things out beside a running `bellwether up` must not reach production."""
    running = _contexts.nodes_of_up() if _contexts.is_up_running() else None
    return next((it for it in _contexts.defaults() if not _are_apart(running, it["endpoints"])), {})


def _is_apart_from_default(nodes: list[str] | None) -> bool:
    """Variables that name no cluster have the login for the default context."""
    try:
        return _are_apart(nodes, _default_context().get("endpoints"))
    except ValueError:
        return False


def _without_login(source: Json) -> Json:
    return source | {"user": None, "password_file": None}


def _are_apart(ours: list[str] | None, theirs: list[str] | None) -> bool:
    """Whether both name nodes, and their text shows none in common."""
    if not ours or not theirs:
        return False
    return set(_addresses(ours)).isdisjoint(_addresses(theirs))


def _addresses(nodes: list[str]) -> Iterator[str]:
    for node in nodes:
        # A wrong endpoint is reported if it is used.
        with suppress(ValueError):
            yield _url(node, "http").lower().replace("//localhost:", "//127.0.0.1:").partition("://")[2]


def _split(endpoints: str | Iterable[str]) -> list[str]:
    nodes = endpoints.replace(",", " ").split() if isinstance(endpoints, str) else list(endpoints)
    if not nodes:
        raise ValueError("no endpoint given; name a node, such as localhost:4001")
    return nodes


def _login(user: str | None, password: str | None, file: File | None) -> Login | None:
    if user and password is not None:
        return Login(user, password)
    if user and file:
        return Login(user, _read_password(Path(file)), Path(file).absolute())
    if user or password is not None:
        raise ValueError(
            "a login needs both user and password; BELLWETHER_USER and BELLWETHER_PASSWORD_FILE count only for the "
            "cluster that the variables name"
        )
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
