//! Replaces a corrupt database with a snapshot from another member, before the node starts.
//!
//! The database holds only what the log has committed, so any member's database can replace it, as long as this node's
//! log continues from it. The log and the vote are kept, so the node returns as the same member, with all its promises.
//!
//! For example, this node's log has the entries from 5,001 on, and node-2's database has reached entry 5,800. The node
//! takes that database, and applies the rest from its own log. It would not take a database that ends at entry 4,900.
//!
//! The directory stays as it is until a whole snapshot has arrived. If no member sends one, the node does not start.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Config;
use crate::data_dir::{self, clean_shutdown};
use bellwether_base::advice::{AFTER_REPAIR, MOVE_ASIDE, SALVAGE, START_A_HEALTHY_MEMBER};
use bellwether_base::env::{Workers, World};
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{ClusterId, LogId, MemberId};
use bellwether_raft::network::connection::root_cause;
use bellwether_raft::network::fetch::{FetchError, fetch};
use bellwether_store::ReceivedSnapshot;
use bellwether_store::repair::{self, CORRUPT_FILE};
use bellwether_wal::CheckedLog;

use crate::membership::directory::identity::Identity;
use crate::membership::discovery::hello::{Hello, LocalNode};
use crate::membership::invalid;

/// How long a node searches for a healthy member before it exits. That outlasts a restart of the others, and a
/// supervisor retries anyway.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// A failed transfer may outlast the timeout, and must not end the search by itself.
const MIN_ROUNDS: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

struct Repair {
    local: LocalNode,
    workers: Workers,
    cluster: ClusterId,
    me: MemberId,
    log: CheckedLog,
}

/// Repairs the database of a directory that is intact otherwise. `cause` describes the corruption.
pub(crate) async fn repair_database(config: &Config, world: &World, cause: &str) -> io::Result<()> {
    let disk = world.disk.clone();
    let read = move || io::Result::Ok((Identity::read(&*disk)?, CheckedLog::read(&*disk)?));
    let (identity, log) = world.workers.run_blocking(read).await??;
    let member = identity.and_then(|identity| Some((identity.member_ids()?, identity)));
    let ((cluster, me), identity) = member.ok_or_else(|| invalid(cause))?;

    // Another member's database would contradict the entries that only this node still has.
    if let Some(alarm) = identity.alarm.as_ref().filter(|alarm| alarm.others_lost_it) {
        return Err(invalid(format!("{cause}. Nothing was changed, because {alarm}")));
    }

    if identity.record.fence.is_some() {
        return Err(invalid(format!(
            "{cause}. Nothing was changed, because the history of this node differs from that of the other members. {MOVE_ASIDE}"
        )));
    }

    let local = LocalNode::new(Arc::new(config.clone()), world, identity);
    let repair = Repair { local, workers: world.workers.clone(), cluster, me, log };
    let urls = repair.known_urls()?;
    if urls.is_empty() {
        return Err(invalid(format!("{cause}. Nothing was changed. {SALVAGE}")));
    }

    tracing::error!("{cause}. Looking for a member that can send an intact database");
    let repaired = repair.run(urls, cause).await;
    repaired.and(repair::clean_up(&*world.disk))
}

impl Repair {
    /// The addresses at which other members may be. The membership itself is in the corrupt database.
    fn known_urls(&self) -> io::Result<BTreeSet<String>> {
        let disk = &*self.local.disk;
        let me = self.me.0;

        let initial_members =
            self.local.identity.lock().initial_cluster().map(|set| set.members()).unwrap_or_default();
        let initial_members = initial_members.into_iter().map(|(id, member)| (id.0, member.url));
        let peers = data_dir::load_peers(disk)?.unwrap_or_default();
        let met = peers.runs.into_iter().map(|it| (it.member, it.url));
        let addresses = data_dir::load_addresses(disk)?.unwrap_or_default();
        let moved = addresses.moved.into_iter().map(|it| (it.member, it.to));

        let others = initial_members.chain(met).chain(moved).filter(|(id, url)| *id != me && !url.is_empty());
        Ok(others.map(|(_, url)| url).chain(self.local.config.peers.iter().cloned()).collect())
    }

    async fn run(&self, mut urls: BTreeSet<String>, cause: &str) -> io::Result<()> {
        let began = Instant::now();
        let mut rounds = 0;
        // The last reason why each member has sent no snapshot.
        let mut reasons = BTreeMap::new();

        while rounds < MIN_ROUNDS || began.elapsed() < SEARCH_TIMEOUT {
            for (url, hello) in self.members(&mut urls).await {
                let name = &hello.response.name;
                match self.fetch_from(&url, &hello).await {
                    Ok((snapshot, last)) => {
                        self.install(snapshot, last).await?;
                        tracing::warn!(
                            "Repaired the database with a snapshot from {name}, up to log entry {last}. The corrupt one is kept as DATA_DIR/{CORRUPT_FILE}. {AFTER_REPAIR}"
                        );
                        return Ok(());
                    }
                    Err(FetchError::Sender(why)) => {
                        reasons.insert(name.clone(), format!("{name}: {why}"));
                    }
                    Err(FetchError::Disk(error)) => return Err(error),
                }
            }
            rounds += 1;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }

        let found = match reasons.is_empty() {
            true => format!("no member answers at {}", Vec::from_iter(urls).join(" or ")),
            false => Vec::from_iter(reasons.into_values()).join("; "),
        };
        Err(invalid(format!(
            "{cause}, and no member has sent an intact database ({found}). Nothing was changed. {START_A_HEALTHY_MEMBER}. {MOVE_ASIDE}"
        )))
    }

    /// The other members that respond, the leader and the most advanced first. Adds the addresses that they name to
    /// `urls`.
    async fn members(&self, urls: &mut BTreeSet<String>) -> Vec<(String, Hello)> {
        let mut members = self.local.ask_each(urls.clone()).await;
        members.retain(|(_, hello)| {
            let is_ours = hello
                .response
                .bootstrapped
                .as_ref()
                .is_some_and(|bootstrapped| bootstrapped.cluster == self.cluster);
            is_ours && hello.member != Some(self.me)
        });

        let named = members.iter().flat_map(|(_, hello)| &hello.urls).filter(|(id, _)| *id != self.me);
        urls.extend(named.map(|(_, url)| url.clone()));

        members.sort_by_key(|(_, hello)| {
            // Only the leader can keep the entries that follow its snapshot for this node.
            std::cmp::Reverse((hello.leader == hello.member, hello.committed, hello.member))
        });
        members.dedup_by_key(|(_, hello)| hello.member);
        members
    }

    /// Returns a snapshot that this node's log continues, and its last entry.
    async fn fetch_from(&self, url: &str, hello: &Hello) -> Result<(ReceivedSnapshot, LogId), FetchError> {
        let cluster = self.cluster.0;
        let from = self.me.0;
        let to = hello.member.map_or(0, |member| member.0);
        // An older snapshot would leave a gap before the first entry of this node's log.
        let at_least = self.log.last_purged().map_or(0, |purged| purged.index);
        let request = pb::FetchRequest {
            header: Some(pb::Header { cluster, from, to, ..Default::default() }),
            at_least,
        };

        let client =
            self.local.dial(url).await.map_err(|error| FetchError::Sender(root_cause(&error).to_string()))?;
        let writer = repair::receive(&self.local.disk).map_err(FetchError::Disk)?;
        let snapshot = fetch(client, request, writer, &self.workers).await?;

        match snapshot.applied.last {
            Some(last) if last.index >= at_least && !self.log.contradicts(last) => Ok((snapshot, last)),
            _ => Err(FetchError::Sender(
                "its database does not fit the entries that this node has committed".to_owned(),
            )),
        }
    }

    async fn install(&self, snapshot: ReceivedSnapshot, last: LogId) -> io::Result<()> {
        // The new database may be older than the corrupt one. Then the directory must neither take it for an older
        // copy, nor serve local reads from it before the node has caught up.
        self.local.change_identity(|identity| {
            identity.table_index = identity.table_index.map(|index| index.min(last.index));
            identity.repaired_term = identity.repaired_term.max(last.term);
        })?;
        clean_shutdown::take(&*self.local.disk)?;

        let disk = self.local.disk.clone();
        self.workers.run("repair", move || repair::replace(&disk, snapshot)).await??;
        // Any alarm concerned the database that was just replaced.
        self.local.change_identity(|identity| identity.alarm = None)
    }
}
