//! `bellwether doctor` in front of real clusters: each test injects one cause, and expects its finding.
//! `tests/conditions/health` has the faults that need root, and the clusters that must have no finding at all.

use std::process::{Command, Output};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Lab, ProxiedCluster, Request, Route, Session, WAIT_TIMEOUT, as_user,
    bellwether, cut, eventually, exclusive, others, output_text, skip, slow,
};

/// The time in which a finding must follow its cause.
const FINDING_TIMEOUT: Duration = Duration::from_secs(15);
/// Stands for every severity.
const ANY: &str = "";
const DAY_MS: u64 = 86_400_000;
const LAB: (&str, &str) = ("LAB", "true");

/// Runs the command with the first node as its only endpoint, so it has to find the others.
async fn doctor(cluster: &Cluster, flags: &[&str]) -> Output {
    let first = (0..cluster.len()).find(|i| cluster.runs(*i)).expect("a running node");
    let mut words = vec!["doctor".to_owned(), format!("--endpoint={}", cluster.url(first))];
    words.extend(flags.iter().map(ToString::to_string));
    let run = move || bellwether(&words.iter().map(String::as_str).collect::<Vec<_>>());
    tokio::task::spawn_blocking(run).await.expect("no panic")
}

/// The report, after a check that the exit code agrees with it.
async fn report(cluster: &Cluster, flags: &[&str]) -> Result<Value, String> {
    let output = doctor(cluster, &[&["--output", "json"], flags].concat()).await;
    let report: Value = serde_json::from_slice(&output.stdout).map_err(|_| output_text(&output))?;
    assert_eq!(output.status.code(), Some(is_serious(&report).into()), "{report}");
    Ok(report)
}

fn is_serious(report: &Value) -> bool {
    report["findings"][0]["severity"] == "serious"
}

async fn finds(cluster: &Cluster, severity: &str, cause: &str, nodes: &[usize]) -> Value {
    finds_with(cluster, &[], severity, cause, nodes).await
}

/// Waits until the report has this finding, and returns the report. A serious one must be the first. A warning may
/// follow those about the machine, which other tests really slow down, so it is moved to the front for the caller.
async fn finds_with(
    cluster: &Cluster,
    flags: &[&str],
    severity: &str,
    cause: &str,
    nodes: &[usize],
) -> Value {
    let mut nodes: Vec<&str> = nodes.iter().map(|i| cluster.name(*i)).collect();
    nodes.sort_unstable();
    eventually(FINDING_TIMEOUT, || async {
        sleep(Duration::from_millis(250)).await;
        let mut report = report(cluster, flags).await?;
        let findings = report["findings"].as_array_mut().expect("a list");
        let is_it = |it: &Value| {
            (severity == ANY || it["severity"] == severity)
                && it["cause"] == cause
                && it["nodes"] == json!(nodes)
        };
        match findings.iter().position(is_it) {
            Some(place) if place == 0 || severity != "serious" => findings.swap(0, place),
            _ => return Err(format!("{report:#}")),
        }
        Ok(report)
    })
    .await
}

/// Pastes the first finding's command into a shell in this directory.
fn paste(report: &Value, dir: &std::path::Path) -> String {
    let command = report["findings"][0]["command"].as_str().expect("a command");
    assert!(!command.contains("--watch"), "{command} never ends");
    let script = format!("bellwether() {{ \"$0\" \"$@\"; }}; {command}");
    let output =
        Command::new("sh").args(["-c", &script, env!("CARGO_BIN_EXE_bellwether")]).current_dir(dir).output();
    let output = output.expect("a shell");
    assert!(output.status.success(), "{command}: {output:?}");
    output_text(&output)
}

/// Clients that write to one node until the set is dropped.
fn writers(cluster: &Cluster, node: usize, clients: usize, pause_ms: u64) -> JoinSet<()> {
    let port = cluster.port(node);
    let write = move |client| async move {
        loop {
            let _ = Request::put(format!("/key/load/{client}?forward=true"), "1").send(port).await;
            sleep(Duration::from_millis(pause_ms)).await;
        }
    };
    (0..clients).map(write).collect()
}

/// A cluster in lab mode and a little load. Returns the leader and a follower, too.
async fn busy_lab() -> (Lab, usize, usize, JoinSet<()>) {
    let lab = Lab::started_with(&[LONGER_ELECTION_TIMEOUT]).await;
    let leader = lab.cluster.wait_leader().await;
    let load = writers(&lab.cluster, leader, 2, 50);
    (lab, leader, others(leader)[0], load)
}

async fn slow_down_disk(cluster: &Cluster, node: usize, delay_ms: u64) {
    let fault = json!({"fail": "slow", "delayMs": delay_ms}).to_string();
    cluster.put(node, "/v1/lab/disk", &fault).await.expect(200);
}

/// Three nodes, of which the last has another setting.
async fn with_odd_node(name: &str, value: &str) -> Cluster {
    let cluster = Cluster::new(3, &[]);
    cluster.start(0).await;
    cluster.start(1).await;
    cluster.start_with(2, &[cluster.env_of(2), vec![(name.to_owned(), value.to_owned())]].concat()).await;
    cluster.wait_leader().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_are_down_and_the_lost_quorum() {
    let cluster = Cluster::started(3, &[]).await;
    let [first, second] = others(cluster.wait_leader().await);
    eventually(WAIT_TIMEOUT, || async {
        let text = output_text(&doctor(&cluster, &[]).await);
        if text.contains("3 of 3 voters work, so the cluster survives 1 more failure.") {
            Ok(())
        } else {
            Err(text)
        }
    })
    .await;

    cluster.kill9(first);
    assert_eq!(finds(&cluster, "serious", "member-down", &[first]).await["failuresTolerated"], 0);
    cluster.kill9(second);
    finds(&cluster, "serious", "no-quorum", &[first, second]).await;
    let text = output_text(&doctor(&cluster, &[]).await);
    assert!(text.starts_with("serious: The cluster has no quorum"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_of_lost_disks_leads_to_recover() {
    let cluster = Cluster::started(3, &[]).await;
    cluster.put(0, "/key/a?forward=true&ack=all", "1").await.expect(200);
    for lost in [1, 2] {
        cluster.kill9(lost);
    }
    // Without a majority, nobody can let the nodes in again.
    cluster.wait_status(0, |status| status["role"] != "leader").await;
    for lost in [1, 2] {
        cluster.wipe(lost);
        cluster.start(lost).await;
    }

    eventually(WAIT_TIMEOUT, || async {
        let said = [cluster.get(1, "/readyz").await.text(), output_text(&doctor(&cluster, &[]).await)];
        let is_safe =
            |said: &String| said.contains("keep the remaining") && said.contains("bellwether recover");
        if said.iter().all(is_safe) { Ok(()) } else { Err(said.join("\n")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_disk() {
    let (lab, leader, _, _load) = busy_lab().await;
    slow_down_disk(&lab.cluster, leader, 60_000).await;
    let report = finds(&lab.cluster, "serious", "hung-disk", &[leader]).await;
    assert_eq!(report["failuresTolerated"], 0);
}

/// The follower gets no response until the leader has persisted its boot, which looks like a cut link.
#[tokio::test(flavor = "multi_thread")]
async fn a_hung_small_file() {
    let (lab, leader, follower, _load) = busy_lab().await;
    let fault = json!({"fail": "slow", "path": "peers", "delayMs": 60_000}).to_string();
    lab.cluster.put(leader, "/v1/lab/disk", &fault).await.expect(200);
    lab.cluster.kill9(follower);
    // The other follower misses it, too, and gets no response either while it waits for the leader.
    eventually(FINDING_TIMEOUT, || async {
        let facts = lab.cluster.get(others(leader)[1], "/v1/facts").await.json();
        let is_missed = |member: &Value| member["silent"] == true && member["failure"].is_string();
        let members = facts["members"].as_array().expect("a list");
        if members.iter().any(is_missed) { Ok(()) } else { Err(facts.to_string()) }
    })
    .await;
    lab.cluster.start(follower).await;

    let report = finds(&lab.cluster, "serious", "hung-disk", &[leader]).await.to_string();
    assert!(report.contains("a member's start") && !report.contains("firewall"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes ten seconds: .ci/run faults"]
async fn slow_disks() {
    let _exclusive = exclusive().await;
    let (lab, leader, _, _load) = busy_lab().await;
    for follower in others(leader) {
        slow_down_disk(&lab.cluster, follower, 400).await;
    }
    let report = finds(&lab.cluster, "serious", "slow-disk", &others(leader)).await;
    let evidence = report["findings"][0]["evidence"].as_str().expect("text");
    assert!(evidence.starts_with("Writes take ") && evidence.contains("An fsync takes "), "{evidence}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_link() {
    let (lab, _, follower, _load) = busy_lab().await;
    lab.set_all_faults(follower, cut()).await;
    assert_eq!(finds(&lab.cluster, "serious", "cut-link", &[follower]).await["failuresTolerated"], 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes twenty seconds: .ci/run faults"]
async fn slow_links() {
    let _exclusive = exclusive().await;
    let (lab, leader, follower, _load) = busy_lab().await;
    lab.set_faults(leader, follower, slow(1000)).await;
    finds(&lab.cluster, "serious", "slow-link", &[follower]).await;
    lab.set_all_faults(leader, slow(1000)).await;
    finds(&lab.cluster, "serious", "slow-link", &[leader]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes ten seconds: .ci/run faults"]
async fn a_lagging_member() {
    let _exclusive = exclusive().await;
    let (lab, leader, follower, _load) = busy_lab().await;
    // Heartbeats still pass, and no entry is acknowledged whose time could be measured.
    lab.set_faults(leader, follower, slow(60_000)).await;
    let mut watch = crate::support::Events::open(lab.cluster.port(follower), "/v1/watch?prefix=load/", None)
        .await
        .expect("a watch");
    assert_eq!(finds(&lab.cluster, "serious", "lag", &[follower]).await["failuresTolerated"], 0);

    // Clients are told to move on, until the node has caught up.
    let unready = lab.cluster.ask_until(follower, Request::get("/readyz"), 503).await.text();
    assert!(unready.contains("stopped applying"), "{unready}");
    let ends = async { while watch.next().await.is_ok() {} };
    tokio::time::timeout(FINDING_TIMEOUT, ends).await.expect("the watch ends");
    lab.cluster.get(follower, "/v1/watch?prefix=load/").await.expect(503);
    lab.heal().await;
    lab.cluster.ask_until(follower, Request::get("/readyz"), 200).await;
}

/// A CPU limit stops a process for most of each period, and so does this test.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes ten seconds: .ci/run faults"]
async fn a_starved_leader_and_the_command_that_avoids_it() {
    let _exclusive = exclusive().await;
    let cluster = Arc::new(Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await);
    let leader = cluster.wait_leader().await;
    let _load = writers(&cluster, leader, 2, 50);
    let throttle = async {
        loop {
            cluster.signal(leader, rustix::process::Signal::STOP).expect("it runs");
            sleep(Duration::from_millis(1200)).await;
            cluster.resume(leader);
            sleep(Duration::from_millis(100)).await;
        }
    };
    let starved = [leader];
    // A single pause is no reason to move the leader yet.
    let advised = eventually(WAIT_TIMEOUT, || async {
        let report = finds(&cluster, "serious", "cpu-starved", &starved).await;
        let moves = report["findings"][0]["command"].as_str().is_some_and(|it| it.contains("leader move"));
        if moves { Ok(report) } else { Err(format!("{report:#}")) }
    });
    let report = tokio::select! {
        report = advised => report,
        never = throttle => never,
    };
    cluster.resume(leader);
    assert!(paste(&report, &cluster.data_dir(0)).contains("leads now"));
    assert_ne!(cluster.wait_leader().await, leader);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes ten seconds: .ci/run faults"]
async fn frequent_elections() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[]).await;
    for _ in 0..5 {
        let leader = cluster.wait_leader().await;
        cluster.pause(leader);
        cluster.wait_leader_other_than(leader).await;
        cluster.resume(leader);
    }
    finds(&cluster, "warning", "elections", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "keeps the machine busy: .ci/run faults"]
async fn a_heavy_client() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let leader = cluster.wait_leader().await;
    cluster.put(leader, "/key/polled/a", "1").await.expect(200);
    let port = cluster.port(others(leader)[0]);
    let poll = |_| async move {
        let mut connection = Session::open(port, None).await.expect("it listens");
        while connection.send(Request::get("/key/polled/a?consistency=local")).await.is_ok() {}
    };
    let _load: JoinSet<()> = (0..8).map(poll).collect();
    // The severity depends on the CPU time that the machine has left.
    let report = finds(&cluster, ANY, "heavy-client", &others(leader)[..1]).await;
    assert_eq!(report["findings"][0]["title"], "The client 127.0.0.1 causes most of the load.");
    assert!(paste(&report, &cluster.data_dir(0)).contains("polled/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk() {
    let cluster = with_odd_node("MIN_FREE_BYTES", &(1_u64 << 60).to_string()).await;
    let report = finds(&cluster, "serious", "disk-space", &[2]).await;
    assert!(paste(&report, &cluster.data_dir(0)).contains("total"));
}

/// The node gets a mount namespace of its own, in which the test writes the limit of its control group. So the
/// kernel does not enforce that limit.
#[tokio::test(flavor = "multi_thread")]
async fn low_memory() {
    let dir = tempfile::tempdir().expect("a directory");
    let (groups, script) = (dir.path().join("groups"), dir.path().join("bellwether"));
    std::fs::create_dir_all(groups.join("memory")).expect("created");
    let mounts = format!(r#"mount --bind "{}" /sys/fs/cgroup"#, groups.display());
    let program = concat!('"', env!("CARGO_BIN_EXE_bellwether"), '"');
    if !crate::support::write_start_with_mounts(&script, &mounts, program) {
        return skip("this user cannot create a mount namespace");
    }

    let cluster = Cluster::new(1, &[]);
    cluster.start_version(0, &script).await;
    cluster.wait_leader().await;
    let used = cluster.get(0, "/v1/facts").await.json()["anonymousBytes"].as_u64().expect("a size");
    for file in ["memory.max", "memory/memory.limit_in_bytes"] {
        std::fs::write(groups.join(file), (used * 9 / 10).to_string()).expect("written");
    }
    finds(&cluster, "serious", "memory", &[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_certificate() {
    let cluster = Cluster::started_with_tls(3, &[LAB]).await;
    let ca = format!("--cacert={}", cluster.certs().path("ca.crt").display());
    // The certificates are valid for a year.
    for (days, severity) in [(345, "warning"), (362, "serious")] {
        cluster.put(1, "/v1/lab/clock", &json!({"aheadMs": days * DAY_MS}).to_string()).await.expect(200);
        let report = finds_with(&cluster, &[&ca], severity, "certificate", &[1]).await;
        let metrics = cluster.get(1, "/metrics").await.text();
        assert!(
            metrics.contains(&format!(r#"{{cause="certificate",severity="{severity}"}} 1"#)),
            "{metrics}"
        );
        let file = report["findings"][0]["command"].as_str().and_then(|command| command.rsplit(' ').next());
        assert!(std::path::Path::new(file.expect("a command")).is_file(), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_differing_setting() {
    let cluster = with_odd_node("HEARTBEAT_MS", "70").await;
    let report = finds(&cluster, "warning", "settings", &[2]).await;
    assert_eq!(report["findings"][0]["evidence"], "It is 70 on node-3, but 50 on node-1 and node-2.");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_backup_also_after_a_restart() {
    let cluster = Cluster::started(1, &[LAB]).await;
    cluster.ask_until(0, Request::put("/key/a", "1"), 200).await;
    assert_eq!(cluster.get(0, "/v1/facts").await.json()["backupAgeSeconds"], Value::Null);
    cluster.get(0, "/v1/snapshot").await.expect(200);
    eventually(WAIT_TIMEOUT, || async {
        let length = std::fs::metadata(cluster.data_dir(0).join("last-backup")).map_or(0, |file| file.len());
        if length > 0 { Ok(()) } else { Err("the time is not recorded".to_owned()) }
    })
    .await;
    cluster.stop(0).await;
    cluster.start(0).await;
    cluster.wait_leader().await;

    cluster.put(0, "/v1/lab/clock", &json!({"aheadMs": 9 * DAY_MS}).to_string()).await.expect(200);
    let old = finds(&cluster, "warning", "backup", &[]).await;
    paste(&old, tempfile::tempdir().expect("a directory").path());
    let new = report(&cluster, &[]).await.expect("a report");
    assert!(!new["findings"].to_string().contains("backup"), "{new}");
}

/// No report has a serious finding while the whole window of the facts passes.
async fn stays_calm(cluster: &Cluster) -> Value {
    let end = Instant::now() + FINDING_TIMEOUT;
    loop {
        sleep(Duration::from_secs(1)).await;
        let report = report(cluster, &[]).await.expect("a report");
        assert!(!is_serious(&report), "{report:#}");
        if Instant::now() > end {
            assert!(report["summary"].as_str().is_some_and(|text| text.contains("Writes take")), "{report}");
            return report;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "keeps the machine busy: .ci/run faults"]
async fn load_is_not_serious() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let _load = writers(&cluster, cluster.wait_leader().await, 16, 0);
    assert_eq!(stays_calm(&cluster).await["failuresTolerated"], 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes twenty seconds: .ci/run faults"]
async fn a_high_rtt_is_explained_but_not_serious() {
    let _exclusive = exclusive().await;
    let far = Route { round_trip: Duration::from_millis(150), ..Route::default() };
    let ProxiedCluster { cluster, .. } = &ProxiedCluster::start(Cluster::new(3, &[]), far, Some(3000)).await;
    let _load = writers(cluster, cluster.wait_leader().await, 4, 20);
    stays_calm(cluster).await;
    eventually(WAIT_TIMEOUT, || async {
        let text = output_text(&doctor(cluster, &[]).await);
        if text.contains("Members are up to") { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_is_needed_and_works_without_a_quorum() {
    let cluster = Cluster::started_with_tls(3, &[]).await;
    let leader = cluster.wait_leader().await;
    for (path, body) in [
        ("user/add", json!({"name": "root", "password": "root"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("user/add", json!({"name": "alice", "password": "alice"})),
        ("enable", json!({})),
    ] {
        cluster.post(leader, &format!("/v3/auth/{path}"), &body.to_string()).await.expect(200);
    }
    for i in 0..3 {
        cluster.ask_until(i, Request::get("/v1/facts"), 401).await;
    }
    let ca = format!("--cacert={}", cluster.certs().path("ca.crt").display());
    let refused = doctor(&cluster, &[&ca]).await;
    assert_eq!((refused.status.code(), &refused.stdout[..]), (Some(7), &b""[..]), "{refused:?}");

    cluster.ask(leader, as_user(Request::put("/key/a", "1"), "root")).await.expect(200);
    let secret = cluster.certs().dir().display().to_string();
    for (user, sees) in [("alice", false), ("root", true)] {
        let facts = cluster.ask(leader, as_user(Request::get("/v1/facts"), user)).await.expect(200).text();
        assert_eq!(facts.contains(&secret), sees, "{user}: {facts}");
        assert_eq!(facts.contains(r#""address":"127.0.0.1""#), sees, "{user}: {facts}");
    }

    let password = cluster.certs().path("password");
    std::fs::write(&password, "alice").expect("written");
    let flags = [&ca, "--user=alice", &format!("--password-file={}", password.display())];
    others(leader).into_iter().for_each(|follower| cluster.kill9(follower));
    finds_with(&cluster, &flags, "serious", "no-quorum", &others(leader)).await;

    // Even without a login, `status` leaves no dead member out.
    let status = output_text(&bellwether(&["status", &ca, "--endpoint", &cluster.url(leader)]));
    for dead in others(leader) {
        let is_its_row =
            |line: &str| line.contains(&cluster.url(dead)) || line.starts_with(cluster.name(dead));
        assert!(status.lines().any(is_its_row), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raised_alarm_and_the_command_that_clears_it() {
    let cluster = Cluster::started(1, &[]).await;
    let revision = cluster.ask_until(0, Request::put("/key/a", "1"), 200).await.json()["revision"].clone();
    let alarm = json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "7"}).to_string();
    cluster.post(0, "/v3/maintenance/alarm", &alarm).await.expect(200);

    let found = finds(&cluster, "serious", "alarm", &[]).await;
    assert_eq!(found["verdict"], "unavailable");
    let metrics = cluster.get(0, "/metrics").await.text();
    assert!(metrics.contains(r#"bellwether_finding{cause="alarm",severity="serious"} 1"#), "{metrics}");
    assert!(cluster.get(0, "/readyz").await.expect(200).text().contains("NOSPACE"));
    assert_eq!(cluster.status(0).await.expect("a status")["revision"], revision, "a probe changes nothing");

    paste(&found, &cluster.data_dir(0));
    cluster.put(0, "/key/a", "2").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn crashes_are_remembered_across_restarts() {
    let cluster = Cluster::started(1, &[]).await;
    for crashes in 1..=3 {
        cluster.wait_leader().await;
        cluster.kill9(0);
        cluster.start(0).await;
        eventually(WAIT_TIMEOUT, || async {
            let kept: Value = serde_json::from_slice(
                &std::fs::read(cluster.data_dir(0).join("incidents")).unwrap_or_default(),
            )
            .unwrap_or_default();
            if kept["crashes"].as_array().map(Vec::len) == Some(crashes) {
                Ok(())
            } else {
                Err(kept.to_string())
            }
        })
        .await;
    }
    finds(&cluster, "serious", "restarts", &[0]).await;
}

/// A client that reaches several nodes can get its findings in this way.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_gives_the_same_diagnosis_as_the_command() {
    let cluster = with_odd_node("ACK", "all").await;
    let by_command = finds(&cluster, "warning", "settings", &[2]).await;
    let mut facts = Vec::new();
    for i in 0..3 {
        facts.push(cluster.get(i, "/v1/facts").await.expect(200).json());
    }
    let survey = json!({"facts": facts, "endpoint": cluster.url(0)}).to_string();
    let by_node = cluster.post(1, "/v1/diagnosis", &survey).await.expect(200).json();
    assert!(
        by_node["findings"].as_array().expect("a list").contains(&by_command["findings"][0]),
        "{by_node}"
    );

    let survey = json!({"facts": [{"nodeId": "a", "timeouts": 9}]}).to_string();
    let found = cluster.post(1, "/v1/diagnosis", &survey).await.expect(200).json();
    assert_eq!(found["findings"][0]["cause"], "slow-requests");
    cluster.post(1, "/v1/diagnosis", r#"{"facts":1}"#).await.expect(400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_that_was_lost_with_the_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    let secret = dir.path().join("secret").display().to_string();
    let cluster = Cluster::started(3, &[("CLUSTER_SECRET_FILE", &secret)]).await;
    cluster.stop(2).await;
    cluster.wipe(2);
    std::fs::remove_file(&secret).expect("a node has created it");
    cluster.start(2).await;

    eventually(FINDING_TIMEOUT, || async {
        let report = report(&cluster, &[]).await?;
        let findings = &report["findings"];
        assert!(!findings.to_string().contains("--join"), "{report:#}");
        let names_it = findings[0]["advice"].to_string().contains("CLUSTER_SECRET_FILE");
        names_it.then_some(()).ok_or(format!("{report:#}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a repeated message: .ci/run slow"]
async fn the_first_node_of_a_new_cluster_is_not_told_to_join() {
    let cluster = Cluster::new(3, &[]);
    cluster.start(0).await;
    cluster.wait_logged(0, "still waiting").await;
    let said = cluster.log(0) + &output_text(&doctor(&cluster, &[]).await);
    assert!(!said.contains("--join"), "{said}");
}
