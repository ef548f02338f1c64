//! Tests what a client would get now, without changing a key or the revision.
//!
//! Every node makes a linearizable read, and sends each other member a large ping. The leader also commits a
//! `LeaseTick`, which takes the whole path of a write but only reports the time. Probes run on request, so an idle
//! cluster stays idle, and however many clients ask, there is at most one probe at a time and one per second.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::peers::Running;
use crate::reads::{ReadOptions, Reads};
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::{LeaseTick, command::Op};
use bellwether_base::types::{LogIndex, MemberId, Role};
use bellwether_doctor::{Attempt, Probe};
use bellwether_raft::Consensus;

/// Longer than an election, and short enough that `doctor` answers within seconds.
const TIMEOUT: Duration = Duration::from_secs(2);
/// A result of this age answers the next request, too.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The web console probes every ten seconds, and the verdict should not flicker in between.
const RESULT_TTL: Duration = Duration::from_secs(13);

#[derive(Clone)]
struct ProbeResult {
    at: Instant,
    probe: Probe,
    /// The members that large packets did not reach.
    lost: BTreeSet<MemberId>,
    applied: Option<LogIndex>,
}

#[derive(Default)]
pub(crate) struct Prober {
    running: tokio::sync::Mutex<()>,
    last: Mutex<Option<ProbeResult>>,
}

impl Prober {
    pub(crate) async fn run(&self, running: Option<&Running>, reads: &Reads) {
        let _only_one = self.running.lock().await;
        if self.last.lock().as_ref().is_some_and(|last| last.at.elapsed() < MIN_INTERVAL) {
            return;
        }

        // A node without a cluster has nothing to test, and says so by not being ready.
        let (mut probe, mut lost, mut applied) = Default::default();
        if let Some(running) = running {
            (probe, lost) = tokio::join!(commit_and_read(running, reads), large_packets(&running.consensus));
            applied = running.consensus.view().applied;
        }
        *self.last.lock() = Some(ProbeResult { at: Instant::now(), probe, lost, applied });
    }

    /// The last result, and the members that large packets did not reach. `applied` is the present index.
    pub(crate) fn last(&self, applied: Option<LogIndex>) -> Option<(Probe, BTreeSet<MemberId>)> {
        let ProbeResult { at, mut probe, lost, applied: then } = self.last.lock().clone()?;
        // An entry that was applied since then refutes an older result.
        if applied != then && at.elapsed() >= MIN_INTERVAL {
            probe = Probe::default();
        }
        (at.elapsed() < RESULT_TTL).then_some((probe, lost))
    }
}

fn probe_timeout(consensus: &Consensus) -> Duration {
    consensus.timing().plus_rtts(TIMEOUT, 2)
}

async fn attempt<T>(call: impl Future<Output = Result<T>>) -> (Attempt, Option<Error>) {
    let began = Instant::now();
    let error = call.await.err();
    let ms = began.elapsed().as_micros() as f64 / 1000.0;
    (Attempt { ms, error: error.as_ref().map(ToString::to_string) }, error)
}

async fn commit_and_read(running: &Running, reads: &Reads) -> Probe {
    let Running { consensus, writes, .. } = running;
    let time_limit = probe_timeout(consensus);
    let read = attempt(reads.wait_until_readable(ReadOptions::newest(false, time_limit)));
    let commit = async {
        // During an election, it is not yet known which node must commit the probe.
        let began = Instant::now();
        timeout(time_limit / 2, consensus.leader_known())
            .await
            .ok()
            .filter(|()| consensus.role() == Role::Leader)?;
        let tick =
            writes.submit_as_leader(Op::LeaseTick(LeaseTick {}), time_limit.saturating_sub(began.elapsed()));
        match attempt(tick).await {
            // This node is transferring leadership, which is not a fault.
            (_, Some(Error::NotLeader { .. } | Error::Stopping)) => None,
            (attempt, _) => Some(attempt),
        }
    };
    let ((read, _), commit) = tokio::join!(read, commit);
    Probe { commit, read: Some(read) }
}

async fn large_packets(consensus: &Consensus) -> BTreeSet<MemberId> {
    let answering = consensus.view().members.into_iter().filter(|member| member.round_trip.is_some());
    let test = |peer: Arc<bellwether_raft::network::pool::Peer>| async move {
        let is_lost = timeout(consensus.timing().plus_rtts(TIMEOUT, 8), peer.loses_large_packets()).await;
        (is_lost == Ok(true)).then(|| peer.id())
    };
    let tests = answering.filter_map(|member| consensus.peer(member.id)).map(test);
    join_all(tests).await.into_iter().flatten().collect()
}
