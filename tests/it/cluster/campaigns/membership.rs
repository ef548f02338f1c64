//! A campaign in which the cluster itself changes: it grows and shrinks between one and five members, members
//! are replaced, and all certificates are renewed. Meanwhile nodes are killed and disks are slow.
//!
//! The seed chooses the changes, and when to kill which nodes. It never chooses a loss from which a correct
//! cluster could not recover:
//!
//! - A killed node starts again with its directory. So even all nodes may be killed at the same moment.
//! - The directory of a removed member is deleted only when its process has ended because of the removal.
//! - If there are at least three members, one of them may lose its directory at any time, because the others
//!   are a majority without it. A single member has the only copy of the data, and two members need each
//!   other for every decision.
//! - Before such a loss, the last change of the members must be complete. While it is not, the members before
//!   the change and those after it must each have a majority (Raft, section 6).
//!
//! After each change, the members must be ready within [`READY_WITHIN`] without help.

use std::sync::Arc;
use std::time::Duration;

use bellwether_check::Outcome;
use serde_json::json;

use super::{CLIENTS, repeat};
use crate::support::{
    Certs, Cluster, Request, Rng, Settings, WAIT_TIMEOUT, Workload, eventually,
    expect_one_logged_leader_per_term,
};

const MAX_MEMBERS: usize = 5;
/// One node more, so that a member can be replaced when there are five.
const NODES: usize = MAX_MEMBERS + 1;
/// The limit begins with the last start of a node, or the last step of a change. On an idle machine, members
/// take a second or two.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// The number of writes that must succeed before each change, so that a new member has something to receive.
const WRITES_PER_ROUND: u64 = 20;
/// The log is short, so that the first new members receive log entries, and later ones a snapshot.
const SETTINGS: [(&str, &str); 4] = [
    ("LAB", "true"),
    ("LOG_SEGMENT_BYTES", "1048576"),
    ("LOG_KEEP_ENTRIES", "300"),
    ("SNAPSHOT_EVERY_ENTRIES", "300"),
];
const DISK: &str = "/v1/lab/disk";
/// Every start of a node writes this to its log.
const STARTED: &str = "Store Node listening";
/// A slow disk delays each sync by less than this. Several syncs still fit into an election timeout.
const MAX_SYNC_DELAY_MS: u64 = 120;
/// The longest time before nodes are killed, and before they start again. A new member takes about as long
/// to join.
const MAX_PAUSE_MS: u64 = 1000;
/// The CA that members trust.
const MEMBERS_CA: &str = "peer-ca.crt";
/// The endings of a node's own files. The certificate for members is replaced first, so a node that has read
/// new files has at least read this one.
const NODE_FILES: [&str; 4] = ["peer.crt", "peer.key", "crt", "key"];

#[derive(Debug)]
enum Change {
    Resize,
    Replace,
    Certificates,
}

/// Nodes that are killed at the same moment, and start again together.
struct Outage {
    after: Duration,
    victims: Vec<usize>,
    down_for: Duration,
}

struct Episode {
    cluster: Arc<Cluster>,
    workload: Workload,
    rng: Rng,
    members: Vec<usize>,
    /// Nodes that do not run and have no directory.
    spare: Vec<usize>,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn nothing_is_lost_when_members_come_and_go() {
    repeat("when_members_come_and_go", async |seed| {
        let mut episode = Episode::begin(seed).await;
        for change in episode.changes() {
            episode.make(change).await;
        }
        Some(episode.verify().await)
    })
    .await;
}

/// Removes a random element.
fn take<T>(rng: &mut Rng, from: &mut Vec<T>) -> T {
    from.swap_remove(rng.below(from.len()))
}

/// Chooses up to two outages. In a quarter of the cases, an outage kills all nodes.
fn choose_outages(rng: &mut Rng, nodes: &[usize]) -> Vec<Outage> {
    let count = rng.below(3);
    let outage = |_| {
        let victims = if rng.below(4) == 0 { nodes.to_vec() } else { vec![nodes[rng.below(nodes.len())]] };
        let mut pause = || Duration::from_millis(rng.next() % MAX_PAUSE_MS);
        Outage { after: pause(), victims, down_for: pause() }
    };
    (0..count).map(outage).collect()
}

impl Episode {
    async fn begin(seed: u64) -> Self {
        let cluster = Cluster::new(NODES, &SETTINGS).with_tls(Certs::for_nodes(NODES), None);
        cluster.start_alone(0).await;
        let cluster = Arc::new(cluster);
        let workload = Workload::start(&cluster, Settings { seed, clients: CLIENTS });
        Self { cluster, workload, rng: Rng::new(seed), members: vec![0], spare: (1..NODES).collect() }
    }

    /// The cluster grows first, because it begins with one member. The other changes come in any order.
    fn changes(&mut self) -> Vec<Change> {
        let mut others = vec![Change::Resize, Change::Replace, Change::Certificates];
        let mut changes = vec![Change::Resize];
        while !others.is_empty() {
            changes.push(take(&mut self.rng, &mut others));
        }
        changes
    }

    async fn make(&mut self, change: Change) {
        println!("{change:?}, with {} members", self.members.len());
        self.slow_disks().await;
        match change {
            Change::Resize => self.resize().await,
            Change::Replace => self.replace().await,
            Change::Certificates => self.renew_certificates().await,
        }
        self.wait_healthy().await;
    }

    /// Kills all members at the same moment, and checks what they have afterwards. Returns the number of
    /// operations that were answered.
    async fn verify(self) -> usize {
        let victims = self.members.clone();
        self.kill_and_restart(
            vec![Outage { after: Duration::ZERO, victims, down_for: Duration::ZERO }],
            None,
        )
        .await;
        self.wait_healthy().await;
        let history = self.workload.finish().await;
        self.cluster.wait_equal_hashes().await;
        for (i, log) in self.cluster.logs().iter().enumerate() {
            let panic = log.lines().find(|line| line.contains("panicked"));
            assert_eq!(panic, None, "{}", self.cluster.name(i));
        }
        // Polling all nodes often enough would take hundreds of TLS handshakes a second.
        expect_one_logged_leader_per_term(&self.cluster);
        // Requests to nodes that do not run are refused, and count for nothing.
        history.iter().filter(|op| op.outcome != Outcome::NotApplied).count()
    }

    /// Waits until all members are ready and follow one leader, and the cluster has no other members.
    async fn wait_healthy(&self) {
        let mut names: Vec<&str> = self.members.iter().map(|i| self.cluster.name(*i)).collect();
        names.sort_unstable();
        eventually(READY_WITHIN, || async {
            self.cluster.leader_among(&self.members).await?;
            for i in &self.members {
                let status = self.cluster.status(*i).await?;
                let known = status["members"].as_array().map(Vec::as_slice).unwrap_or_default();
                if !known.iter().map(|member| &member["nodeId"]).eq(names.iter().copied()) {
                    return Err(format!("{} should know {names:?}: {known:?}", self.cluster.name(*i)));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Chooses the disks that are slow until the next change, or until their node starts again.
    async fn slow_disks(&mut self) {
        for i in &self.members {
            let delay_ms = if self.rng.below(3) == 0 { self.rng.next() % MAX_SYNC_DELAY_MS } else { 0 };
            let slow = json!({"fail": "slow", "path": ".seg", "delayMs": delay_ms}).to_string();
            self.cluster.put(*i, DISK, &slow).await.expect(200);
        }
        self.workload.wait_progress(WRITES_PER_ROUND).await;
        let mut struck = 0;
        for i in &self.members {
            let disk = self.cluster.get(*i, DISK).await.expect(200).json();
            struck += disk["struck"].as_u64().expect("a count");
        }
        assert!(struck > 0, "no write was delayed");
    }

    /// The settings of a node. The node joins the members, unless it is one of them.
    fn env_of(&self, i: usize) -> Vec<(String, String)> {
        let others = self.members.iter().filter(|member| **member != i);
        let urls: Vec<String> = others.map(|member| self.cluster.url(*member)).collect();
        let mut env = self.cluster.env_alone(i);
        env.push(("JOIN".to_owned(), urls.join(",")));
        env
    }

    /// Kills nodes and starts them again. `leaving` is a member whose process may have ended by then, because
    /// it was removed.
    async fn kill_and_restart(&self, outages: Vec<Outage>, leaving: Option<usize>) {
        for Outage { after, victims, down_for } in outages {
            tokio::time::sleep(after).await;
            victims.iter().for_each(|i| self.cluster.kill9(*i));
            tokio::time::sleep(down_for).await;
            victims.iter().for_each(|i| self.cluster.spawn_with(*i, &self.env_of(*i)));
            for i in victims.iter().filter(|i| Some(**i) != leaving) {
                self.cluster.wait_responding(*i).await;
            }
        }
    }

    /// Lets the cluster grow or shrink to another size.
    async fn resize(&mut self) {
        let mut sizes: Vec<usize> = (1..=MAX_MEMBERS).filter(|size| *size != self.members.len()).collect();
        let size = take(&mut self.rng, &mut sizes);
        let missing = size.saturating_sub(self.members.len());
        if missing > 0 {
            let new = (0..missing).map(|_| take(&mut self.rng, &mut self.spare)).collect();
            self.join(new, None).await;
        }
        while self.members.len() > size {
            let old = take(&mut self.rng, &mut self.members);
            let path = format!("/v1/members/{}", self.member_id(old).await);
            self.change_members(Request::delete(path), "unknown member", Some(old)).await;
            self.retire(old).await;
        }
    }

    /// Starts nodes with empty directories, which join the cluster. Old and new nodes are killed before the
    /// new ones have the data.
    async fn join(&mut self, new: Vec<usize>, leaving: Option<usize>) {
        new.iter().for_each(|i| self.cluster.spawn_with(*i, &self.env_of(*i)));
        let nodes = [&self.members[..], &new[..]].concat();
        let outages = choose_outages(&mut self.rng, &nodes);
        self.kill_and_restart(outages, leaving).await;
        for i in &new {
            self.cluster.send_until(*i, Request::get("/readyz"), 200).await;
        }
        self.members.extend(new);
    }

    /// Changes the members while nodes are killed.
    async fn change_members(&mut self, change: Request, done: &str, leaving: Option<usize>) {
        let nodes: Vec<usize> = self.members.iter().copied().chain(leaving).collect();
        let outages = choose_outages(&mut self.rng, &nodes);
        tokio::join!(self.ask_for(&change, Some(done)), self.kill_and_restart(outages, leaving));
        // A leader may refuse a repetition and be killed before the change is committed. Then the change may
        // be lost. No node is killed during this request.
        self.ask_for(&change, Some(done)).await;
    }

    /// Repeats a request until the members have changed. If an earlier attempt succeeded and its response was lost, the
    /// next one is refused for a reason that contains `done`.
    async fn ask_for(&self, change: &Request, done: Option<&str>) {
        eventually(WAIT_TIMEOUT, || async {
            let reply = self.cluster.send(self.members[0], change.clone()).await;
            let reply = reply.map_err(|error| error.to_string())?;
            let text = reply.text();
            let is_done = reply.status == 200 || done.is_some_and(|done| text.contains(done));
            if is_done { Ok(()) } else { Err(text) }
        })
        .await;
    }

    async fn member_id(&self, i: usize) -> String {
        eventually(WAIT_TIMEOUT, || async {
            let status = self.cluster.status(i).await?;
            status["memberId"].as_str().map(str::to_owned).ok_or_else(|| status.to_string())
        })
        .await
    }

    /// Waits until a removed member has ended, and deletes its directory.
    async fn retire(&mut self, old: usize) {
        assert_eq!(self.cluster.wait_exit(old).await, Some(1), "a removed member ends");
        let log = self.cluster.log(old);
        let last_run = log.rsplit(STARTED).next().unwrap_or_default();
        assert!(last_run.contains("was removed from cluster"), "it does not say why it ended: {last_run}");
        self.cluster.wipe(old);
        self.spare.push(old);
    }

    /// Replaces a member that runs, or one that has lost its directory. The latter may also come back under
    /// its own name.
    async fn replace(&mut self) {
        let at = self.rng.below(self.members.len());
        let old = self.members[at];
        let id = self.member_id(old).await;
        let is_lost = self.members.len() >= 3 && self.rng.below(2) == 0;
        if is_lost {
            self.complete_last_change().await;
            self.cluster.kill9(old);
            self.cluster.wipe(old);
            self.members.swap_remove(at);
            if self.rng.below(2) == 0 {
                return self.join(vec![old], None).await;
            }
        }
        let new = take(&mut self.rng, &mut self.spare);
        let path = format!("/v1/members?url={}&replaces={id}", self.cluster.url(new));
        self.change_members(Request::post(path, ""), "already has the URL", None).await;
        self.join(vec![new], Some(old)).await;
        if is_lost {
            self.spare.push(old);
        } else {
            self.members.retain(|member| *member != old);
            self.retire(old).await;
        }
    }

    /// Waits until the last change of the members is committed. The leader makes one change after another,
    /// and this one changes nothing.
    async fn complete_last_change(&self) {
        let (member, url) = (self.cluster.name(self.members[0]), self.cluster.url(self.members[0]));
        self.ask_for(&Request::put(format!("/v1/members/{member}?url={url}"), ""), None).await;
    }

    /// Replaces the CA of the members and the certificates of all nodes while they run. In half of the cases,
    /// all files change at once. Then members refuse each other until all of them have read the new files.
    async fn renew_certificates(&mut self) {
        let cluster = self.cluster.clone();
        let (certs, next) = (cluster.certs(), cluster.certs().with_new_peer_ca());
        let both = [next.read(MEMBERS_CA), certs.read(MEMBERS_CA)].concat();
        let files = |i| NODE_FILES.map(|file| format!("{}.{file}", cluster.name(i)));
        let of_nodes = (0..NODES).flat_map(files).map(|file| (file.clone(), next.read(&file)));
        let mut steps = vec![
            vec![(MEMBERS_CA.to_owned(), both)],
            of_nodes.collect(),
            vec![(MEMBERS_CA.to_owned(), next.read(MEMBERS_CA))],
        ];
        if self.rng.below(2) == 0 {
            steps = vec![steps.concat()];
        }
        for step in steps {
            let before = self.times_read();
            step.iter().for_each(|(file, content)| certs.replace(file, content));
            let outages = choose_outages(&mut self.rng, &self.members);
            self.kill_and_restart(outages, None).await;
            eventually(WAIT_TIMEOUT, || async {
                let now = self.times_read();
                let have_all = now.iter().zip(&before).all(|(now, before)| now > before);
                if have_all { Ok(()) } else { Err(format!("files were read {now:?} times")) }
            })
            .await;
        }
    }

    /// The number of times that each member has read its certificates: at each start, and after each change.
    fn times_read(&self) -> Vec<usize> {
        let times = |i: &usize| {
            let log = self.cluster.log(*i);
            log.matches(STARTED).count() + log.matches("Certificates were reloaded").count()
        };
        self.members.iter().map(times).collect()
    }
}
