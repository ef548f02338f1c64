//! Contenders of all clients for the lock `job`, and the record that their commands write.

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bellwether_client::{Client, KeyRange, KeyValue, LockOptions, ReadOptions, Value, WriteOptions};
use tokio::process::Command;
use tokio::task::JoinHandle;

use crate::support::repository::root;
use crate::support::{Cluster, WAIT_TIMEOUT, client, eventually};

pub const ALL: [Kind; 5] = [Kind::Cli, Kind::Blocking, Kind::Etcdctl, Kind::Rust, Kind::Asyncio];
pub const OURS: [Kind; 4] = [Kind::Cli, Kind::Blocking, Kind::Rust, Kind::Asyncio];
const MAX_IDLE_SECONDS: f64 = 5.0;
const CONTENDER: &str = "tests/it/clients/one_queue/contender.py";
/// Its arguments are a name, the record, and the seconds of work.
const WORK: &str =
    r#"echo "$1 begins $(date +%s.%N)" >>"$2"; sleep "$3"; echo "$1 ends $(date +%s.%N)" >>"$2""#;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Cli,
    Rust,
    Blocking,
    Asyncio,
    Etcdctl,
}

/// Waiters behind a *gate*, which is a key that holds the lock until the test deletes it.
pub struct Group<'a> {
    cluster: &'a Cluster,
    gate: String,
    record: PathBuf,
    pub ttl_s: u64,
    pub work_s: f64,
    /// Our clients ask this node first.
    pub first_node: usize,
    /// In the order in which they must be served.
    pub waiters: Vec<Waiter>,
}

pub struct Waiter {
    pub kind: Kind,
    pub place: KeyValue,
    /// Whether it has done its work without losing the lock.
    succeeded: JoinHandle<bool>,
}

impl<'a> Group<'a> {
    pub async fn behind_gate(cluster: &'a Cluster, name: &str) -> Self {
        let gate = format!("locks/job/{name}");
        client(cluster).put(&gate, Value::string("gate"), &patient()).await.expect("written");
        let record = cluster.data_dir(0).with_file_name(format!("{name}.record"));
        Self { cluster, gate, record, ttl_s: 30, work_s: 0.1, first_node: 0, waiters: Vec::new() }
    }

    pub async fn line_up(&mut self, kinds: &[Kind]) {
        for &kind in kinds {
            let last = self.place_after(0).await.create_revision;
            let succeeded = self.start(kind);
            let place = self.place_after(last).await;
            self.waiters.push(Waiter { kind, place, succeeded });
        }
    }

    /// Waits until the last place of the queue is younger than this revision.
    pub async fn place_after(&self, revision: u64) -> KeyValue {
        let client = client(self.cluster);
        let newest = ReadOptions::default();
        eventually(WAIT_TIMEOUT, || async {
            let queue =
                client.list(&KeyRange::prefix("locks/job/"), &newest).await.map_err(|it| it.to_string())?;
            let last = queue.entries.into_iter().max_by_key(|place| place.create_revision);
            last.filter(|last| last.create_revision > revision).ok_or("nobody has lined up".to_owned())
        })
        .await
    }

    fn start(&self, kind: Kind) -> JoinHandle<bool> {
        let mut urls = self.cluster.urls();
        urls.rotate_left(self.first_node);
        let tool = |name| std::env::var(name).expect("`use_queue_clients` names it");
        let ttl_s = self.ttl_s;
        let (program, arguments) = match kind {
            Kind::Cli => (env!("CARGO_BIN_EXE_bellwether").to_owned(), format!("lock job --ttl={ttl_s}s --")),
            Kind::Rust => ("env".to_owned(), String::new()),
            Kind::Blocking => (tool("TEST_PYTHON"), format!("{CONTENDER} blocking {ttl_s}")),
            Kind::Asyncio => (tool("TEST_PYTHON"), format!("{CONTENDER} asyncio {ttl_s}")),
            // It would stay with a node that is cut off.
            Kind::Etcdctl => (
                tool("TEST_ETCDCTL"),
                format!("--endpoints={} lock locks/job --ttl={ttl_s} --", self.cluster.url(0)),
            ),
        };

        let mut command = Command::new(program);
        command.args(arguments.split_whitespace()).args(["sh", "-c", WORK, "work", &format!("{kind:?}")]);
        command.arg(&self.record).arg(self.work_s.to_string()).current_dir(root()).kill_on_drop(true);
        command.env("BELLWETHER_ENDPOINT", urls.join(",")).env("PYTHONPATH", "clients/python/src");
        command.env("PYTHONPYCACHEPREFIX", tool("TEST_PYTHON_CACHE")).env_remove("PYTHONDONTWRITEBYTECODE");
        command.stdin(std::process::Stdio::null());
        tokio::spawn(async move {
            if kind != Kind::Rust {
                return command.status().await.expect("it starts").success();
            }
            let options = LockOptions { ttl: Duration::from_secs(ttl_s), wait: None };
            let held = Client::new(urls).expect("valid").lock("job", &options).await.expect("acquired");
            command.status().await.expect("it starts").success() && held.release().await.is_ok()
        })
    }

    /// Opens the gate, and checks that all are served one at a time and in order. Returns how long the lock was idle
    /// before each of them.
    pub async fn serve(self) -> Vec<(Kind, f64)> {
        assert!(!self.record.exists(), "somebody has passed the gate");
        // A client refuses to begin with endpoints of different clusters.
        let others = (0..self.cluster.len()).filter(|i| *i != self.first_node).map(|i| self.cluster.url(i));
        Client::new(others).expect("valid").delete(&self.gate, &patient()).await.expect("deleted");
        let mut free_since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs_f64();

        let kinds = Vec::from_iter(self.waiters.iter().map(|waiter| waiter.kind));
        for Waiter { kind, succeeded, .. } in self.waiters {
            let ended =
                tokio::time::timeout(WAIT_TIMEOUT + Duration::from_secs_f64(self.work_s), succeeded).await;
            assert!(matches!(ended, Ok(Ok(true))), "{kind:?}: {ended:?}");
        }

        let record = std::fs::read_to_string(&self.record).expect("a record");
        let mut lines = record.lines();
        let mut time_of = |event: String| -> f64 {
            let time = lines.next().and_then(|line| line.strip_prefix(&event)?.parse().ok());
            time.unwrap_or_else(|| panic!("{event:?} is not at its place in:\n{record}"))
        };
        let mut idle = Vec::new();
        for kind in kinds {
            idle.push((kind, time_of(format!("{kind:?} begins ")) - free_since));
            free_since = time_of(format!("{kind:?} ends "));
        }
        println!("idle seconds: {idle:.2?}");
        idle
    }

    pub async fn serve_promptly(self) {
        let idle = self.serve().await;
        assert!(
            idle.iter().all(|(kind, seconds)| *kind == Kind::Etcdctl || *seconds < MAX_IDLE_SECONDS),
            "{idle:?}"
        );
    }
}

fn patient() -> WriteOptions {
    WriteOptions { timeout: WAIT_TIMEOUT, ..WriteOptions::default() }
}
