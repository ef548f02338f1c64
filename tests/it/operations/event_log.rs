//! The log lines for people: which node leads, which node is lost or back, and how far a write got. They must
//! be true, in order, and not more than that.

use bellwether_base::env::net::MEMBER_PREFACE;
use serde_json::Value;

use crate::support::{Certs, Cluster, Raw, Up, WAIT_TIMEOUT, eventually, others};

/// The number of lines of `text` that contain `what`.
fn count(text: &str, what: &str) -> usize {
    text.lines().filter(|line| line.contains(what)).count()
}

async fn reads(up: &Up, what: &str) {
    eventually(WAIT_TIMEOUT, || async {
        if up.log().contains(what) { Ok(()) } else { Err(format!("no {what:?} in:\n{}", up.log())) }
    })
    .await;
}

/// Expects that each leader reports its leadership before other nodes report that they follow it.
fn expect_causal_order(log: &str) {
    let mut followed = 0;
    for (number, line) in log.lines().enumerate() {
        let Some((_, following)) = line.split_once("Following ") else { continue };
        let (leader, term) = following.split_once(" in term ").expect("whom, and in which term");
        let leads = format!("[{leader}] 👑 Became LEADER for term {term}");
        let is_announced = log.lines().take(number).any(|line| line.contains(&leads));
        assert!(is_announced, "line {number} comes before {leads:?}:\n{log}");
        followed += 1;
    }
    assert!(followed > 1, "nobody follows anybody:\n{log}");
}

/// The steps of the course chapter, in the terminal of `up`.
#[tokio::test(flavor = "multi_thread")]
async fn up_logs_the_chapter_s_events_in_order() {
    let up = Up::start(&["--log-time"]).await;
    let started = up.log();
    assert_eq!(count(&started, "warn:") + count(&started, "error:"), 0, "{started}");
    up.run("bellwether put name '\"Alice\"'").expect("written");
    reads(&up, "SET name = \"Alice\": replicated to node-").await;
    up.run("bellwether node kill node-1").expect("killed");
    up.run("bellwether put newleader 1").expect("written");
    // If a node returns before anyone misses it, no line reports it as lost or back.
    reads(&up, "Lost node-1").await;
    up.run("bellwether node start node-1").expect("started");
    reads(&up, "node-1 is back").await;
    let log = up.log();
    expect_causal_order(&log);
    // The time, the name and the message appear once in each line.
    let lines = log.lines().filter(|line| line.contains("[node-")).collect::<Vec<_>>();
    let whole = |line: &&&str| line.starts_with("20") && line.matches("[node-").count() == 1;
    assert_eq!(lines.iter().filter(whole).count(), lines.len(), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_peer_and_its_return_are_logged_once() {
    let cluster = Cluster::started(3, &[("LOG_FORMAT", "json")]).await;
    let leader = cluster.wait_leader().await;
    assert!(cluster.has_logged(leader, r#""target":"bellwether_server::serve""#));
    let [one, other] = others(leader);
    let log = |i: usize| cluster.log(i);
    let wait_logged_once = |i: usize, what: String| {
        let log = &log;
        eventually(WAIT_TIMEOUT, move || {
            let times = count(&log(i), &what);
            let result =
                if times == 1 { Ok(()) } else { Err(format!("{what:?} {times} times:\n{}", log(i))) };
            std::future::ready(result)
        })
    };
    cluster.kill9(one);
    wait_logged_once(leader, format!("Lost {}", cluster.name(one))).await;
    cluster.start(one).await;
    wait_logged_once(leader, format!("{} is back", cluster.name(one))).await;

    cluster.kill9(one);
    cluster.kill9(other);
    let mut names = [cluster.name(one), cluster.name(other)];
    names.sort();
    let missing = format!("no majority without {} and {}", names[0], names[1]);
    wait_logged_once(leader, missing).await;

    let became = log(leader).lines().find(|line| line.contains("Became LEADER")).map(str::to_owned);
    let line: Value = serde_json::from_str(&became.expect("it led")).expect("one object a line");
    assert_eq!(line["node"], cluster.name(leader));
    assert!(line["term"].is_u64() && line["revision"].is_u64(), "{line}");
}

/// A member without TLS connects many times a second to one that requires it.
#[tokio::test(flavor = "multi_thread")]
async fn a_warning_that_a_peer_causes_again_and_again_does_not_flood_the_log() {
    const ATTEMPTS: usize = 200;
    const WARNING: &str = "members must use TLS";
    let cluster = Cluster::new(1, &[]).with_tls(Certs::make(), None);
    cluster.start_all().await;
    for _ in 0..ATTEMPTS {
        let mut member = Raw::connect(cluster.port(0)).await.expect("it listens");
        member.send(MEMBER_PREFACE).await;
        member.read_until_closed().await;
    }
    let log = cluster.log(0);
    let lines = count(&log, WARNING);
    // One line every ten seconds, on a machine that may be slow.
    assert!((1..=ATTEMPTS / 10).contains(&lines), "{lines} lines:\n{log}");
}
