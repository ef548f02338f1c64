"""The leases behind locks and registrations."""

import math
from contextlib import suppress

from ._errors import ClosedError, Error, UnavailableError
from ._freshness import log
from ._session import Call, Session
from ._steps import Job, Sleep, Steps

# The shortest lease that the cluster grants.
MIN_TTL = 2
# A program that is ending does not wait long for a cluster that is down.
URGENT_SECONDS = 2.0
# The pause after a failed revocation.
REVOKE_SECONDS = 1.0


def check_ttl(ttl: float) -> None:
    if not MIN_TTL <= ttl < math.inf:
        raise ValueError(f"ttl must be at least {MIN_TTL} seconds")


def grant(session: Session, ttl: float) -> Steps[tuple[str, float]]:
    """Returns the id of a new lease, and its seconds."""
    # Each lock begins here, so this queue bounds the connections of a program that takes a lock for each request.
    call = Call("POST", "/v1/leases", {"ttl": f"{math.ceil(ttl)}s"}, effect="once", queue="grants")
    lease = (yield from session.call(call)).json()
    return lease["lease"], lease["ttl"]


def revoke(session: Session, lease: str, key: str, *, is_urgent: bool = False) -> Steps[bool]:
    """Returns False if the lease had ended before. After any other failure, it is revoked in the background."""
    timeout = min(session.timeout, URGENT_SECONDS) if is_urgent else None
    try:
        yield from session.call(Call("DELETE", f"/v1/leases/{lease}", effect="once", queue=None), timeout)
    except Error as error:
        if error.code == "lease-not-found":
            return False
        log.warning("%s may stay until its lease ends: %s", key, error)
        # An interpreter that is exiting starts no thread.
        with suppress(ClosedError, RuntimeError):
            yield Job(lambda: _revoke_after_outage(session, lease))
    return True


def _revoke_after_outage(session: Session, lease: str) -> Steps[None]:
    """Leases do not age in an outage, so this one would block its queue for a whole TTL afterwards."""
    while True:
        yield Sleep(REVOKE_SECONDS)
        try:
            yield from session.call(Call("DELETE", f"/v1/leases/{lease}", effect="harmless", queue=None))
        except UnavailableError:
            continue
        except Error as error:
            log.debug("the lease %s is left to the cluster: %s", lease, error)
        return
