"""TLS with certificates that may be renewed while the client runs."""

import os
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any

File = str | os.PathLike[str]


class ReloadingContext(ssl.SSLContext):
    """Makes each new connection with the files as they are then."""

    def __new__(cls, *_: File | None) -> "ReloadingContext":  # noqa: PYI034 - `Self` needs Python 3.11
        return super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)

    def __init__(self, cacert: File | None, cert: File | None, key: File | None) -> None:
        # A daemon may change its working directory.
        self._files = [Path(file).absolute() if file else None for file in (cacert, cert, key)]
        # Reading the system's CAs takes a while, and most clients need none.
        self._loaded = (self._stamp(), self._load()) if cacert or cert else None

    def wrap_socket(self, *args: Any, **kwargs: Any) -> ssl.SSLSocket:
        return self._current().wrap_socket(*args, **kwargs)

    def wrap_bio(self, *args: Any, **kwargs: Any) -> ssl.SSLObject:
        return self._current().wrap_bio(*args, **kwargs)

    def _current(self) -> ssl.SSLContext:
        # The stamp is taken before the files are read, so that a change in between is noticed next time.
        stamp = self._stamp()
        self._loaded = self._loaded or (stamp, self._load())
        if self._loaded[0] != stamp:
            # In the middle of a renewal, the files may be missing or may not fit together. The old ones then go on.
            with suppress(OSError):
                self._loaded = stamp, self._load()
        return self._loaded[1]

    def _stamp(self) -> list[object]:
        """Changes whenever one of the files does. A pipe can be read only once, so it never does."""
        try:
            states = [file.stat() for file in self._files if file and file.is_file()]
        except OSError:
            return []
        # gevent replaces the class in a worker, after which a context of the old one no longer works.
        return [ssl.SSLContext, *((state.st_mtime_ns, state.st_size) for state in states)]

    def _load(self) -> ssl.SSLContext:
        cacert, cert, key = self._files
        context = ssl.create_default_context(cafile=cacert)
        # Python 3.13 would refuse the CAs that openssl's one-liners make, which etcd and the command line accept.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if cert:
            context.load_cert_chain(cert, key)
        return context
