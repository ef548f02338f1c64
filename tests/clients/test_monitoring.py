"""The alert rules and the dashboard's queries, as Prometheus reads them."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

pytestmark = pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")
ALERTS = Path("packaging/monitoring/alerts.yml").resolve()
DASHBOARD = Path("packaging/monitoring/dashboard.json")


def promtool(*words: str | Path) -> None:
    subprocess.run(["promtool", *words], check=True)


def test_the_alert_rules_are_valid() -> None:
    promtool("check", "rules", "--lint-fatal", ALERTS)


def test_the_queries_of_the_dashboard_are_valid(tmp_path: Path) -> None:
    panels = json.loads(DASHBOARD.read_text())["panels"]
    queries = [target["expr"].replace("$__rate_interval", "1m") for panel in panels for target in panel["targets"]]
    rules = [{"record": f"query:{number}", "expr": query} for number, query in enumerate(queries)]
    (tmp_path / "rules.yml").write_text(yaml.dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", tmp_path / "rules.yml")


@pytest.mark.parametrize(
    ("series", "firing"),
    [
        ({"up": "1+0x20", "bellwether_has_leader": "1+0x20", "bellwether_term": "7 7 8+0x18"}, None),
        # The target of another program is down.
        ({"up": "0+0x20"}, None),
        ({"up": "1 0+0x19", "bellwether_has_leader": "1 stale"}, "BellwetherMemberDown"),
        # A node that starts reports term 0 for a moment.
        ({"bellwether_term": "70+0x11 0 70+0x7"}, None),
        ({"bellwether_term": "1+1x20"}, "BellwetherFrequentElections"),
        (
            {"process_resident_memory_bytes": "90+0x20", "bellwether_memory_limit_bytes": "100+0x20"},
            "BellwetherMemoryLow",
        ),
    ],
)
def test_an_alert_fires_only_for_its_cause(tmp_path: Path, series: dict[str, str], firing: str | None) -> None:
    given = [{"series": f'{name}{{job="kv",instance="a"}}', "values": values} for name, values in series.items()]
    expected = [{"labels": f'{{alertname="{firing}"}}', "value": 1}] if firing else []
    check = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "20m", "exp_samples": expected}
    test = {"interval": "1m", "input_series": given, "promql_expr_test": [check]}
    (tmp_path / "test.yml").write_text(yaml.dump({"rule_files": [str(ALERTS)], "tests": [test]}))
    promtool("test", "rules", tmp_path / "test.yml")
