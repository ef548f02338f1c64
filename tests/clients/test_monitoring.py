"""The alert rules and the dashboard's queries, as Prometheus reads them."""

import json
import re
import subprocess
from pathlib import Path

import pytest
import yaml
from programs import require
from testkit import TARGET

ALERTS = Path("packaging/monitoring/alerts.yml").resolve()
PANELS = json.loads(Path("packaging/monitoring/dashboard.json").read_text())["panels"]


@pytest.fixture(scope="module", autouse=True)
def prometheus() -> None:
    fetch = 'command -v promtool || apt_unpack "$target/clients/prometheus" prometheus'
    require("promtool", fetch, TARGET / "clients/prometheus/usr/bin")


def promtool(*words: str | Path) -> None:
    subprocess.run(["promtool", *words], check=True)


def test_the_alert_rules_are_valid() -> None:
    promtool("check", "rules", "--lint-fatal", ALERTS)


def test_the_queries_of_the_dashboard_are_valid(tmp_path: Path) -> None:
    queries = [target["expr"].replace("$__rate_interval", "1m") for panel in PANELS for target in panel["targets"]]
    rules = [{"record": f"query:{number}", "expr": query} for number, query in enumerate(queries)]
    (tmp_path / "rules.yml").write_text(yaml.dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", tmp_path / "rules.yml")


def check(place: Path, series: dict[str, str], query: str, expected: dict[str, int], step: str = "1m") -> None:
    """Asks the query after 20 steps. A series belongs to the job `kv`, and to the instance `a` unless it names one."""
    given = []
    for name, values in series.items():
        metric, _, labels = name.rstrip("}").partition("{")
        instance = "" if "instance=" in labels else 'instance="a",'
        given.append({"series": f'{metric}{{job="kv",{instance}{labels}}}', "values": values})
    samples = [{"labels": labels, "value": value} for labels, value in expected.items()]
    asked = {"expr": query, "eval_time": f"{20 * int(step[:-1])}{step[-1]}", "exp_samples": samples}
    test = {"interval": step, "input_series": given, "promql_expr_test": [asked]}
    file = place / "test.yml"
    file.write_text(yaml.dump({"rule_files": [str(ALERTS)], "evaluation_interval": step, "tests": [test]}))
    promtool("test", "rules", file)


def check_alerts(place: Path, series: dict[str, str], firing: list[str], step: str = "1m") -> None:
    """Expects exactly these alerts, each given as `NAME` or `NAME MEMBER`."""
    alerts = (alert.partition(" ") for alert in firing)
    expected = {
        f'{{alertname="Bellwether{name}"' + (f',member="{member}"}}' if member else "}"): 1
        for name, _, member in alerts
    }
    check(place, series, 'count by (alertname, member) (ALERTS{alertstate="firing"})', expected, step)


ALWAYS, NEVER, ENDS, FALLS = "1x20", "0x20", "1 1 stale", "1 1 0x18"
A_RUNS = {"up": ALWAYS, "bellwether_has_leader": ALWAYS, 'bellwether_member_up{member="a"}': ALWAYS}
B_ENDS = {'bellwether_has_leader{instance="b"}': ENDS, 'bellwether_member_up{instance="b",member="b"}': ENDS}
B_IS_SCRAPED, A_HEARS_B = 'up{instance="b"}', 'bellwether_member_up{member="b"}'
MEMBERS = {
    "healthy": (A_RUNS | {A_HEARS_B: ALWAYS}, []),
    "a member is down": (A_RUNS | B_ENDS | {B_IS_SCRAPED: FALLS, A_HEARS_B: FALLS}, ["MemberDown b"]),
    "its target is gone": (A_RUNS | B_ENDS | {B_IS_SCRAPED: ENDS, A_HEARS_B: FALLS}, ["MemberDown b"]),
    "it was removed": (A_RUNS | B_ENDS | {B_IS_SCRAPED: FALLS, A_HEARS_B: ENDS}, []),
    "only a link is cut": (A_RUNS | {A_HEARS_B: FALLS, 'bellwether_member_up{instance="b",member="b"}': ALWAYS}, []),
    "a stranger in the job is down": (A_RUNS | {B_IS_SCRAPED: NEVER}, []),
    "the job has only strangers": ({B_IS_SCRAPED: NEVER}, []),
    "all are down": (B_ENDS | {B_IS_SCRAPED: FALLS}, ["MemberDown"]),
    "all targets but a stranger are gone": (B_ENDS | {B_IS_SCRAPED: ENDS, "up": ALWAYS}, ["MemberDown"]),
}


@pytest.mark.parametrize("step", ["1m", "1d"])
@pytest.mark.parametrize("case", MEMBERS)
def test_only_a_member_is_down_and_stays_so_for_weeks(tmp_path: Path, case: str, step: str) -> None:
    check_alerts(tmp_path, *MEMBERS[case], step)


@pytest.mark.parametrize(
    ("cause", "severity", "firing"),
    [
        ("writes-fail", "serious", ["SeriousFinding"]),
        ("hung-disk", "serious", ["SeriousFinding", "DiskHangs"]),
        ("slow-disk", "warning", ["SlowDisk"]),
        ("slow-disk", "note", []),
        ("cpu-starved", "warning", ["CpuStarved"]),
        ("memory", "warning", ["MemoryLow"]),
        ("elections", "warning", ["FrequentElections"]),
        ("certificate", "warning", ["CertificateExpires"]),
        # Another node may have sent the backup.
        ("backup", "warning", []),
    ],
)
def test_a_finding_is_passed_on(tmp_path: Path, cause: str, severity: str, firing: list[str]) -> None:
    check_alerts(tmp_path, {f'bellwether_finding{{cause="{cause}",severity="{severity}"}}': ALWAYS}, firing)


def test_the_rules_name_causes_that_exist() -> None:
    variants = re.findall(r"^    (\w+),$", Path("crates/doctor/src/report.rs").read_text(), re.MULTILINE)
    for cause in re.findall(r'cause="(.*?)"', ALERTS.read_text()):
        assert cause.title().replace("-", "") in variants


KEYS, AGE, STARTED = "bellwether_store_keys", "bellwether_backup_age_seconds", "process_start_time_seconds"
BACKUPS = {
    "old": ({KEYS: ALWAYS, AGE: "0+86400x20"}, True),
    "another node sent a new one": ({KEYS: ALWAYS, AGE: "0+86400x20", AGE + '{instance="b"}': "60x20"}, False),
    "never, with daily restarts": ({KEYS: ALWAYS, STARTED: "0+86400x20"}, True),
    "never, and Prometheus is new": ({KEYS: "_x17 1x3", STARTED: "_x17 0x3"}, True),
    "never, but the cluster is new": ({KEYS: "_x17 1x3", STARTED: f"_x17 {17 * 86400}x3"}, False),
    "never, but there are no keys": ({KEYS: NEVER, STARTED: NEVER}, False),
}


@pytest.mark.parametrize("case", BACKUPS)
def test_a_backup_is_missed_after_eight_days(tmp_path: Path, case: str) -> None:
    series, fires = BACKUPS[case]
    check_alerts(tmp_path, series, ["BackupIsOld"] if fires else [], step="1d")


LAG = "bellwether_backup_lag_seconds"
CONTINUOUS = {
    "it runs": ({LAG: NEVER}, False),
    "it has moved to another node": ({LAG: "0+60x20", LAG + '{instance="b"}': NEVER}, False),
    "it has stopped": ({LAG: "0+60x20"}, True),
    "it has stopped, and the node was restarted": ({LAG: "0 0 stale"}, True),
    "it was turned off long ago": ({LAG: "99999+60x20"}, False),
}


@pytest.mark.parametrize("case", CONTINUOUS)
def test_a_continuous_backup_is_missed_after_minutes(tmp_path: Path, case: str) -> None:
    series, fires = CONTINUOUS[case]
    check_alerts(tmp_path, series, ["ContinuousBackupStopped"] if fires else [])


@pytest.mark.parametrize("panel", [it for it in PANELS if it["type"] == "stat"], ids=lambda panel: panel["title"])
def test_a_stat_panel_has_no_good_news_of_a_dead_cluster(tmp_path: Path, panel: dict) -> None:
    (target,) = panel["targets"]
    # Of a range query, Grafana shows the last value that exists, however old it is.
    assert target["instant"] and not target["range"]
    query = target["expr"].replace("$job", "kv")
    (metric,) = re.findall(r"bellwether_\w+", query)
    check(tmp_path, {metric: ALWAYS}, query, {"{}": 1})
    check(tmp_path, {metric: ENDS}, query, {"{}": 0} if panel["title"] in ("Ready members", "Leaders") else {})


def test_a_conflict_fires_one_alert_for_each_side(tmp_path: Path) -> None:
    series = {
        f'bellwether_conflict_keys{{instance="{instance}",nodes="{nodes}"}}': ALWAYS
        for instance in "ab"
        for nodes in ("node-1", "node-2 and node-3")
    }
    check(tmp_path, series, 'count(ALERTS{alertname="BellwetherConflict",alertstate="firing"})', {"{}": 2})
