"""Prints the page of `bench/traffic`.

Usage: traffic_report.py DIRECTORY, which has an earlier version of clients/python.
"""

import contextlib
import os
import platform
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

import bellwether
import scenario
from launcher import Launcher

CALLERS = ["1", "200"]
ROUNDS = 3


def recovery(history: scenario.History, name: str) -> str:
    """The seconds after the cluster's recovery until no new call is slow or fails."""
    fault = history.faults[name]
    ends_at = fault.recovered_at + scenario.CALM_SECONDS
    calls = [call for call in history.calls if fault.began_at < call.due_at < ends_at]
    slow = [it.due_at for it in calls if it.outcome != "ok" or it.ended_at - it.due_at > scenario.SLOW_SECONDS]
    seconds = max([*slow, fault.recovered_at]) - fault.recovered_at
    return "never" if seconds > scenario.CALM_SECONDS - 1 else f"{seconds:.1f}"


def recovery_row(title: str, form: str) -> str:
    with tempfile.TemporaryDirectory() as directory:
        history = scenario.play(form, Path(directory))
    cells = [*(recovery(history, name) for name in scenario.FAULTS), f"{len(history.avoidable_errors()):,}"]
    cells.append(f"{history.slowest_local_read():.2f} s")
    return f"| {title} | {scenario.RATES[form]:,} | {' | '.join(cells)} |"


def cost_rows(libraries: list[tuple[str, str, str | None]]) -> list[str]:
    """`libraries` has the title, the name for `get_cost.py`, and the source of each row."""
    samples: dict[str, list[list[float]]] = {title: [] for title, _, _ in libraries}
    with tempfile.TemporaryDirectory() as directory:
        node = Launcher(os.environ["BELLWETHER"], Path(directory), names=["node-1"])
        with contextlib.closing(node):
            node.start()
            with bellwether.Client(node.urls[1]) as client:
                client.put("color", "red")
            for title, library, source in libraries * ROUNDS:
                command = [
                    sys.executable,
                    str(Path(__file__).with_name("get_cost.py")),
                    library,
                    node.urls[1],
                    *CALLERS,
                ]
                printed = subprocess.check_output(command, env=os.environ | ({"PYTHONPATH": source} if source else {}))
                samples[title].append(list(map(float, printed.split())))

    medians = {title: list(map(statistics.median, zip(*rounds, strict=True))) for title, rounds in samples.items()}
    return [f"| {title} | {one:,.0f} | {many:,.0f} | {many / one:.2f} |" for title, (one, many) in medians.items()]


def main(earlier: Path) -> None:
    source, [version] = (
        str(earlier / "src"),
        re.findall(r'(?m)^version = "(.*)"', (earlier / "pyproject.toml").read_text()),
    )
    titles = {"asyncio": "`AsyncClient`", "threads": "`Client`, 200 threads", "rust": "Rust"}
    recoveries = [recovery_row(title, form) for form, title in titles.items()]
    libraries: list[tuple[str, str, str | None]] = []
    for name in ("AsyncClient", "Client"):
        libraries += [(f"`{name}`", name, None), (f"`{name}` {version}", name, source)]
    costs = cost_rows([*libraries, ("aetcd", "aetcd", None)])

    program = subprocess.check_output([os.environ["BELLWETHER"], "--version"], text=True).strip()

    head = f"""# Clients under steady traffic

<!-- Written by bench/traffic; don't edit. -->

```console
$ bench/traffic
```

Measured with the release build of `{program}` and Python {platform.python_version()}, on {os.cpu_count()} cores that the client shares with the nodes.

## Recovery

Calls arrive at a fixed rate, without waiting for each other, through one client with TLS, a login, default timeouts and \
{scenario.DESCRIPTORS:,} descriptors. Half of them are linearizable reads, and half are increments. Every tenth call comes with a local read. The table shows the seconds \
from the cluster's recovery until no new call fails or takes more than {scenario.SLOW_SECONDS} s, in one run. *Never* means not within \
{scenario.CALM_SECONDS - 1} s.

| client | calls a second | leader killed | leader frozen | all nodes silent for {scenario.SILENT_SECONDS} s | two nodes down for {scenario.QUORUM_LOSS_SECONDS} s \
| failed calls while a majority answered | slowest local read with two nodes down |
|---|---:|---:|---:|---:|---:|---:|---:|"""
    middle = f"""
## CPU time of one get in Python

The median of {ROUNDS} rounds against one node without TLS, in µs. aetcd speaks etcd's gRPC protocol to the same node.

| client | 1 caller | 200 callers | ratio |
|---|---:|---:|---:|"""
    print(head, *recoveries, middle, *costs, sep="\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
