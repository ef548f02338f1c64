//! The lab, for nodes started with `--lab`: a bad network, a failing disk, a wrong clock,
//! silent corruption and stalls, all on demand.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::Shared;
use bellwether_base::env::supervisor::{self, Reply};
use bellwether_base::env::threads::{compute_for, run_on};
use bellwether_base::error::{Error, Result};
use bellwether_base::types::{MemberName, Term};
use bellwether_raft::network::faults::{Direction, Link};
use bellwether_store::Access;

use super::Session;

pub use bellwether_base::env::failing_disk::{Armed, Fault};
pub use bellwether_raft::network::faults::{Counts, Rules};

/// A campaign begins with one fsync, for which two seconds are enough.
const CAMPAIGN_POLLS: usize = 400;
const CAMPAIGN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The faults that can be switched on at a node in the lab.
pub struct Lab<'a>(&'a Shared);

/// One direction of a link: the rules for its messages, and counts of what happened to them.
#[derive(Clone, Copy, Debug)]
pub struct WayState {
    pub rules: Rules,
    pub counts: Counts,
}

/// The link to another member.
#[derive(Clone, Debug)]
pub struct LinkState {
    pub peer: MemberName,
    pub send: WayState,
    pub receive: WayState,
}

fn state_of(way: &Direction) -> WayState {
    WayState { rules: way.rules(), counts: way.counts() }
}

fn link_state(peer: MemberName, link: &Link) -> LinkState {
    LinkState { peer, send: state_of(&link.send), receive: state_of(&link.receive) }
}

impl Session {
    /// Returns the lab for the role `root`. `None`: the node was started without `--lab`.
    pub fn lab(&self) -> Result<Option<Lab<'_>>> {
        self.authorize("lab", Access::Root)?;
        Ok(self.config().lab.then_some(Lab(self.node())))
    }
}

impl Lab<'_> {
    fn links(&self) -> impl Iterator<Item = (MemberName, Arc<Link>)> {
        let node = self.0;
        let members = node.running.get().map(|running| running.consensus.view().members).unwrap_or_default();
        let others = members.into_iter().map(|member| member.name).filter(|name| *name != node.config.name);
        others.filter_map(|name| node.faults.link(&name).map(|link| (name, link)))
    }

    /// Returns this node's links and the counts of their messages.
    pub fn network(&self) -> Vec<LinkState> {
        self.links().map(|(name, link)| link_state(name, &link)).collect()
    }

    /// Sets the rules for both directions of a link. With the same seed, the same faults happen to
    /// the same messages again. `None`: there is no such member.
    pub fn set_link(&self, peer: &str, send: Rules, receive: Rules, seed: Option<u64>) -> Option<LinkState> {
        let (name, link) = self.links().find(|(name, _)| name.as_str() == peer)?;
        link.send.set(send, seed);
        link.receive.set(receive, seed);
        tracing::info!("Lab: the link to {name} is now send {send}, receive {receive}");
        Some(link_state(name, &link))
    }

    /// Removes all faults from all links. The counts stay.
    pub fn heal(&self) {
        self.0.faults.heal();
        tracing::info!("Lab: all links are healed");
    }

    /// Returns the disk's next fault, and how many faults have struck.
    pub fn disk(&self) -> (Option<Armed>, u64) {
        let faults = &self.0.disk_faults;
        (faults.armed(), faults.struck())
    }

    /// Replaces the disk's next fault.
    pub fn fail_disk(&self, armed: Option<Armed>) {
        tracing::info!(?armed, "Lab: the next fault of the disk");
        self.0.disk_faults.arm(armed);
    }

    /// Sets how far the wall clock is ahead of the right time.
    pub fn set_clock(&self, ahead_ms: u64) {
        self.0.jumping_clock.jump(ahead_ms);
        tracing::info!(ahead_ms, "Lab: the clock jumps");
    }

    /// Flips one bit of the key's value, only in this node's database. Fails with `NotFound` if the
    /// key is missing.
    pub async fn damage(&self, key: &str) -> io::Result<()> {
        self.0.store.inject_corruption(Bytes::copy_from_slice(key.as_bytes())).await?;
        tracing::info!("Lab: a bit of {key:?} is flipped in this node's database");
        Ok(())
    }

    /// Asks the `up` that runs this node to act on a node's process. `None`: no `up` runs this
    /// node.
    pub async fn ask_supervisor(&self, request: &supervisor::Request) -> Option<io::Result<Reply>> {
        let socket = self.0.config.supervisor.as_ref()?;
        Some(supervisor::ask(socket, request).await)
    }

    /// Keeps the core thread busy with a computation for this time.
    pub async fn stall_core(&self, time: Duration) -> Result<()> {
        let core = self.0.world.threads.core();
        let computed = run_on(&core, async move { compute_for(time) }).await;
        computed.map_err(|error| Error::Failed { why: error.to_string() })
    }

    /// Makes this node ask for votes without a pre-vote. Returns the term in which it has voted for itself.
    pub async fn campaign(&self) -> Result<Term> {
        let running = self.0.running.get().ok_or_else(|| self.0.health.no_cluster())?;
        let consensus = &running.consensus;
        let old_term = consensus.view().vote.term;
        consensus.campaign_without_pre_vote().await;

        for _ in 0..CAMPAIGN_POLLS {
            let vote = consensus.view().vote;
            if vote.term > old_term && vote.voted_for == consensus.me().0 {
                return Ok(vote.term);
            }
            tokio::time::sleep(CAMPAIGN_POLL_INTERVAL).await;
        }
        Err(Error::Invalid("this node has begun no election: it leads, or it is no voter".to_owned()))
    }
}
