//! Detects that this node's large packets are lost while its small ones arrive: an MTU black hole.
//!
//! Such a leader keeps its followers, because heartbeats are small, but commits nothing after the first large entry.
//! Slow disks and a slow link look the same at first. So a leader whose commits have stopped sends each voter a
//! large ping and a small one. If no majority gets the large one, the leader falls silent. It cannot transfer
//! leadership in the usual way, because no follower has its whole log. Afterwards the node declines the leadership
//! until its large pings arrive again.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use bellwether_base::proto::peer::Ping;

use super::Consensus;
use super::election::Condition;
use super::network::pool::{Lane, Peer};

/// The interval between checks of the commit index.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Larger than a jumbo frame, so that the ping fills a packet of any network.
const LARGE_PING_BYTES: usize = 10_000;
/// A fifth of the large ping, which still fills a packet of an ordinary network.
const MEDIUM_PING_BYTES: usize = 2_000;
/// The time for a large ping of a diagnosis, in which TCP retransmits it twice.
const LARGE_PING_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason why a node declines the leadership, for the log and `/readyz`.
pub const LARGE_PACKETS_LOST: &str = "large packets of this node do not reach the other members, although small ones do, so it does not lead. Check the MTU of its network, and that firewalls pass ICMP";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Everything,
    OnlySmall,
    Nothing,
}

impl Consensus {
    /// Runs until the node stops.
    pub async fn watch_large_packets(self) {
        let (mut committed, mut progress_at) = (None, Instant::now());
        let mut ticks = self.ticks(POLL_INTERVAL);
        loop {
            ticks.tick().await;
            let view = self.view();
            if !view.engine_leads || view.committed == view.last_log || view.committed != committed {
                (committed, progress_at) = (view.committed, Instant::now());
            }
            let was_lost = self.has_condition(Condition::LosesLargePackets);
            if !was_lost && progress_at.elapsed() < self.timing().response_timeout() {
                continue;
            }

            let others = view.voters().filter(|voter| voter.id != self.me());
            let arrives = join_all(others.filter_map(|voter| self.peer(voter.id)).map(probe)).await;
            let reached = 1 + arrives.iter().filter(|arrives| **arrives == Delivery::Everything).count();
            let lacks_majority = reached * 2 <= view.voters().count();
            let is_proven = arrives.contains(&Delivery::OnlySmall) && self.view().committed == committed;
            let is_lost = lacks_majority && (was_lost || is_proven);

            self.set_condition(Condition::LosesLargePackets, is_lost);
            match (was_lost, is_lost) {
                (false, true) => tracing::error!("{LARGE_PACKETS_LOST}"),
                (true, false) => tracing::info!("large packets of this node are no longer lost"),
                _ => {}
            }
            progress_at = Instant::now();
        }
    }
}

/// The large ping takes the lane for forwarded writes, which a leader does not use. A lost packet blocks its
/// connection for good, so it must not be the one for heartbeats.
async fn probe(peer: Arc<Peer>) -> Delivery {
    if ping(&peer, Lane::Forward, LARGE_PING_BYTES).await {
        Delivery::Everything
    } else if !ping(&peer, Lane::Control, 0).await {
        Delivery::Nothing
    } else if ping(&peer, Lane::Forward, LARGE_PING_BYTES).await {
        // The link was down for a moment, or the connection was an old one.
        Delivery::Everything
    } else {
        Delivery::OnlySmall
    }
}

async fn ping(peer: &Peer, lane: Lane, padding_bytes: usize) -> bool {
    let Ok(connection) = peer.connection(lane).await else { return false };
    connection.ping(padded(padding_bytes), peer.timing()).await.is_ok()
}

fn padded(bytes: usize) -> Ping {
    Ping { padding: vec![0; bytes].into(), ..Ping::default() }
}

impl Peer {
    /// Whether a large ping is lost although small ones before and after it arrive. The test has a connection of
    /// its own, because it would block any other.
    pub async fn loses_large_packets(&self) -> bool {
        let Ok(connection) = self.open(self.url()).await else { return false };
        if connection.ping(padded(0), self.timing()).await.is_err() {
            return false;
        }

        let timeout = self.timing().plus_rtts(LARGE_PING_TIMEOUT, 4);
        let large = tokio::time::timeout(timeout, connection.send_ping(padded(LARGE_PING_BYTES)));
        let (large, is_slow) = tokio::join!(large, self.is_link_slow(timeout));
        large.is_err() && !is_slow && ping(self, Lane::Control, 0).await
    }

    /// Whether the link delivers full packets, but too few of them in this time, as under a rate limit. An MTU hole
    /// delivers none of the medium pings, or all of them if it swallows only jumbo frames.
    async fn is_link_slow(&self, time: Duration) -> bool {
        let mut delivered = 0;
        let sending = async {
            let connection = self.open(self.url()).await.ok()?;
            // A link whose queue delays even this ping says nothing about sizes.
            connection.send_ping(padded(0)).await.ok()?;
            delivered = 1;
            while delivered <= LARGE_PING_BYTES / MEDIUM_PING_BYTES {
                connection.send_ping(padded(MEDIUM_PING_BYTES)).await.ok()?;
                delivered += 1;
            }
            Some(())
        };
        let is_complete = tokio::time::timeout(time, sending).await == Ok(Some(()));
        !is_complete && delivered != 1
    }
}
