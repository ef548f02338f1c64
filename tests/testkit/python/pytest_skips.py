"""A plugin for pytest that lists skipped tests after the results, and fails the run if CI does not allow one."""

from collections.abc import Generator

import pytest
from testkit import report_skip

_skips: dict[str, str] = {}


def pytest_collectreport(report: pytest.CollectReport) -> None:
    _remember(report)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    _remember(report)


def _remember(report: pytest.CollectReport | pytest.TestReport) -> None:
    # An expected failure also counts as skipped, but it has run, and has no such tuple.
    if report.skipped and isinstance(report.longrepr, tuple):
        _skips[report.nodeid] = report.longrepr[2].removeprefix("Skipped: ")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> Generator[None, None, None]:
    yield
    allowed = [report_skip(name, reason) for name, reason in _skips.items()]
    if not all(allowed):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
