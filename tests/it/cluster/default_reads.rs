//! A read without any option includes every acknowledged write, whichever node it asks.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bellwether_check::{Action, DEFAULT_STEPS, Outcome, ReadValue, Recorder, Verdict, check};
use bellwether_client::{Client, ReadOptions, Value, WriteOptions};

use crate::support::{Cluster, Lab, Request, WAIT_TIMEOUT, child, cut, wait_count};

const TIMEOUT: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug)]
enum Interface {
    Http,
    Command,
    Rust,
}

const INTERFACES: [Interface; 3] = [Interface::Http, Interface::Command, Interface::Rust];

impl Interface {
    /// Returns `None` if the read fails.
    async fn read(self, cluster: &Cluster, node: usize, is_local: bool) -> Option<u64> {
        let text = match self {
            Self::Http => {
                let request = Request::get(if is_local { "/key/a?consistency=local" } else { "/key/a" });
                let reply = cluster.send(node, request.timeout(TIMEOUT)).await.ok()?;
                (reply.status == 200).then(|| reply.json()["value"].to_string())?
            }
            Self::Command => {
                let mut command = child::command(cluster);
                command.args(["get", "a", "--timeout", "300ms", "--endpoint", &cluster.url(node)]);
                let output = command.args(is_local.then_some("--local")).output().await.expect("it starts");
                output.status.success().then(|| String::from_utf8(output.stdout).expect("text"))?
            }
            Self::Rust => {
                let mut options = ReadOptions { timeout: TIMEOUT, ..ReadOptions::default() };
                options.linearizable &= !is_local;
                let client = Client::new([cluster.url(node)]).expect("a URL");
                match client.get("a", &options).await.ok()?.expect("the key exists").value {
                    Value::Json(text) => text,
                    other => panic!("{other:?} is not JSON"),
                }
            }
        };
        Some(text.trim().parse().expect("a number"))
    }
}

/// One history for each interface. All have the same writes.
struct Histories<'a> {
    cluster: &'a Cluster,
    recorders: [Recorder; 3],
    acknowledged: AtomicU64,
    /// How often each interface has asked all nodes.
    rounds: [AtomicU64; 3],
}

impl Histories<'_> {
    async fn write(&self, client: &Client, value: u64) {
        let ops = self.recorders.each_ref().map(|recorder| recorder.begin(0, "a", Action::put(value)));
        let written = client.put("a", Value::Json(value.to_string()), &WriteOptions::default()).await;
        self.acknowledged.fetch_add(written.is_ok().into(), Ordering::Relaxed);

        let outcome = written.map_or(Outcome::Unknown, |_| Outcome::Done { revision: None });
        self.recorders.iter().zip(ops).for_each(|(recorder, op)| recorder.end(op, outcome, ""));
    }

    async fn keep_reading(&self, at: usize, is_local: bool) {
        loop {
            for node in 0..self.cluster.len() {
                let op = self.recorders[at].begin(1, "a", Action::Get);
                let read = INTERFACES[at].read(self.cluster, node, is_local).await;
                let outcome = read.map(|value| Outcome::Read(Some(ReadValue { value, revision: None })));
                self.recorders[at].end(op, outcome.unwrap_or(Outcome::NotApplied), self.cluster.name(node));
            }
            self.rounds[at].fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits for new writes, and then for a whole round of reads through each interface.
    async fn wait_progress(&self) {
        for counter in [&self.acknowledged].into_iter().chain(&self.rounds) {
            let count = || counter.load(Ordering::Relaxed);
            wait_count(WAIT_TIMEOUT, count() + 2, count).await;
        }
    }
}

/// Cuts off, and then pauses, first a follower and then the leader.
async fn verdicts(is_local: bool) -> [Verdict; 3] {
    let lab = Lab::started().await;
    let cluster = &*lab.cluster;
    let histories = Histories {
        cluster,
        recorders: INTERFACES.map(|_| Recorder::new()),
        acknowledged: 0.into(),
        rounds: Default::default(),
    };
    let client = Client::new(cluster.urls()).expect("URLs");
    histories.write(&client, 0).await;
    cluster.wait_equal_hashes().await;

    let writes = async {
        for value in 1.. {
            histories.write(&client, value).await;
            tokio::time::sleep(PAUSE).await;
        }
    };
    let faults = async {
        for after_leader in [1, 0] {
            let node = (cluster.wait_leader().await + after_leader) % cluster.len();
            lab.set_all_faults(node, cut()).await;
            histories.wait_progress().await;
            lab.heal().await;

            let node = (cluster.wait_leader().await + after_leader) % cluster.len();
            cluster.pause(node);
            histories.wait_progress().await;
            cluster.resume(node);
            histories.wait_progress().await;
        }
    };
    let reads = futures::future::join_all((0..3).map(|at| histories.keep_reading(at, is_local)));
    tokio::select! {
        () = faults => {}
        () = writes => unreachable!("the writes go on"),
        _ = reads => unreachable!("the reads go on"),
    }

    histories.recorders.each_ref().map(|recorder| {
        let history = recorder.history();
        assert!(history.iter().filter(|op| matches!(op.outcome, Outcome::Read(_))).count() >= 6);
        check(&history, DEFAULT_STEPS)
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for timeouts: .ci/run slow"]
async fn default_reads_are_linearizable_under_partitions_and_pauses() {
    for (interface, verdict) in INTERFACES.iter().zip(verdicts(false).await) {
        assert!(verdict.is_ok(), "{interface:?}: {verdict:?}");
    }
}

/// The counter-test.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for timeouts: .ci/run slow"]
async fn the_same_faults_make_local_reads_stale() {
    for (interface, verdict) in INTERFACES.iter().zip(verdicts(true).await) {
        assert!(matches!(verdict, Verdict::Illegal(_)), "{interface:?}: {verdict:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_without_a_quorum_names_the_local_one() {
    let cluster = Cluster::started(3, &[]).await;
    cluster.put(cluster.wait_leader().await, "/key/a", "1").await.expect(200);
    cluster.wait_equal_hashes().await;
    (1..3).for_each(|node| cluster.kill9(node));

    let refused = cluster.get(0, "/key/a?timeout=500ms").await;
    assert!(
        refused.status.is_server_error() && refused.text().contains("consistency=local"),
        "{}",
        refused.text()
    );
    let run = async |line: &str| {
        let mut command = child::command(&cluster);
        command.args(line.split(' ')).stderr(std::process::Stdio::piped()).output().await.expect("it starts")
    };
    let refused = run("get a --timeout 500ms").await;
    assert!(
        !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("--local"),
        "{refused:?}"
    );
    for line in ["get a", "get a --at now", "ls", "du", "history a", "lock --list", "export"] {
        let output = run(&format!("{line} --local")).await;
        assert!(output.status.success(), "{line}: {output:?}");
    }
}
