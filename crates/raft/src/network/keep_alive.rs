//! Keeps the connections to all other members open, and measures their round trips. The pings also tell the
//! others how good a leader this node would be (`election/placement.rs`).
//!
//! A new connection takes up to four round trips. So followers connect to each other, too, although they have
//! nothing to say until their leader fails: the election then finds its connections ready.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio_util::task::AbortOnDropHandle;

use bellwether_base::proto::peer::Ping;
use bellwether_base::types::MemberId;

use super::super::Consensus;
use super::super::timing::QUIET_LINK_BYTES;
use super::super::types::PromotionPlan;
use super::super::view::{MemberView, View};
use super::pool::{LANES, Lane, Peer};
use super::{RefusalKind, refusal_kind};

/// The interval between pings on the control lane. The round trip follows a change within three of them.
const CONTROL_PING_INTERVAL: Duration = Duration::from_millis(500);
/// The interval on the other lanes, whose pings only find dead connections.
const DATA_PING_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two warnings about the settings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Consensus {
    /// Runs until the node stops.
    pub async fn keep_connected(self) {
        let mut tasks: BTreeMap<MemberId, AbortOnDropHandle<()>> = BTreeMap::new();
        let mut advised: Option<tokio::time::Instant> = None;
        loop {
            let changes = self.changes();
            let view = self.view();
            let others = view.members.iter().filter(|member| self.needs_connection(&view, member));
            let others: BTreeMap<_, _> = others.map(|member| (member.id, member)).collect();
            tasks.retain(|id, _| others.contains_key(id));
            self.pool().rtts().set_members(others.values().map(|member| (member.id, member.voter)));
            for id in others.into_keys() {
                let Some(peer) = self.peer(id) else { continue };
                tasks
                    .entry(id)
                    .or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(keep_open(self.clone(), peer))));
            }

            if let Some(advice) = self.timing().advice()
                && advised.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
            {
                advised = Some(tokio::time::Instant::now());
                tracing::warn!("{advice}");
            }
            let _ = tokio::time::timeout(DATA_PING_INTERVAL, changes).await;
        }
    }

    /// A node that has lost its disk stays a member until its replacement votes, but nothing answers for it.
    fn needs_connection(&self, view: &View, member: &MemberView) -> bool {
        let has_replacement = view
            .members
            .iter()
            .any(|other| other.name == member.name && other.promotion == PromotionPlan::Replace(member.id));
        member.name != self.options().name
            && member.id != self.me()
            && member.has_started()
            && !has_replacement
    }
}

async fn keep_open(consensus: Consensus, peer: Arc<Peer>) {
    join_all(LANES.map(|lane| keep_lane_open(&consensus, &peer, lane))).await;
}

async fn keep_lane_open(consensus: &Consensus, peer: &Peer, lane: Lane) {
    let traffic = || peer.metrics().traffic.sent.get() + peer.metrics().traffic.received.get();
    let (mut was_lost, mut bytes_before) = (false, traffic());
    loop {
        let candidacy = (lane == Lane::Control).then(|| consensus.candidacy()).flatten();
        let time_ms = if lane == Lane::Control { consensus.inner.clock.now_ms() } else { 0 };
        let applied = peer.own_applied();
        let pinged = ping(peer, lane, Ping { candidacy, time_ms, applied, ..Ping::default() }).await;
        if lane != Lane::Control {
            consensus.next_tick(DATA_PING_INTERVAL).await;
            continue;
        }
        match pinged {
            // The first response on a connection says nothing about the round trip, but the next one does.
            PingOutcome::Answered(None) => continue,
            PingOutcome::Answered(Some(round_trip)) => {
                peer.note_round_trip(Some(round_trip));
                peer.health().note_answer(round_trip);
                let before = std::mem::replace(&mut bytes_before, traffic());
                let is_busy = bytes_before - before > QUIET_LINK_BYTES;
                consensus.pool().rtts().note_min_rtt(peer.id(), round_trip, is_busy);
                // Otherwise a ping proves nothing, because it also passes a link that the lab has cut.
                if std::mem::take(&mut was_lost) {
                    peer.note_answer();
                }
            }
            PingOutcome::Refused(why) => peer.health().note_failure(why),
            PingOutcome::Lost(why) => {
                peer.health().note_failure(why);
                was_lost = true;
                peer.note_round_trip(None);
                peer.note_silence();
            }
        }
        tokio::time::sleep(CONTROL_PING_INTERVAL).await;
    }
}

enum PingOutcome {
    Answered(Option<Duration>),
    /// The member is reachable, but is starting or rejects this node. Other messages than pings report that.
    Refused(String),
    Lost(String),
}

async fn ping(peer: &Peer, lane: Lane, ping: Ping) -> PingOutcome {
    let connection = match peer.connection(lane).await {
        Ok(connection) => connection,
        Err(why) => return PingOutcome::Lost(why),
    };
    match connection.ping(ping, peer.timing()).await {
        Ok(round_trip) => PingOutcome::Answered(round_trip),
        Err(status) if refusal_kind(&status).is_some_and(|kind| kind != RefusalKind::WrongAddress) => {
            PingOutcome::Refused(status.message().to_owned())
        }
        Err(status) => {
            connection.close();
            PingOutcome::Lost(status.message().to_owned())
        }
    }
}
