//! Asks the other members for their hash at one log entry, until there are enough responses for a
//! verdict.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use crate::membership::discovery::hello::log_id_message;
use bellwether_base::proto::peer as pb;
use bellwether_base::proto::peer::state_hash_reply::Result as Answer;
use bellwether_base::types::{LogId, MemberId};
use bellwether_raft::Consensus;
use bellwether_raft::network::pool::{Lane, Peer};
use bellwether_raft::view::MemberView;
use bellwether_store::{STATE_HASH_FORMAT, StateHash};

use super::verdict::{HashStatus, Report, Verdict, compare_hashes};

/// Pause between two rounds of requests.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for the rest after a majority has answered. The rest cannot change the verdict;
/// it is only named in the log.
const GRACE: Duration = Duration::from_secs(2);
/// Without a majority: how long to wait after the last response before the members that have answered
/// decide. This is long enough for a restart.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait at most for a node that is still reading its database.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the verdict on this node, whose state after the entry at `at` has the hash `mine`.
pub(crate) async fn verdict(
    consensus: &Consensus,
    at: LogId,
    proposer: MemberId,
    mine: StateHash,
) -> Verdict {
    let began = Instant::now();
    let mut last_answer = began;
    let mut answers = BTreeMap::from([(consensus.me(), HashStatus::Hash(mine))]);
    loop {
        // Members may join or leave during the loop.
        let members = consensus.view().members;
        if ask_all(consensus, &members, at, &mut answers).await {
            last_answer = Instant::now();
        }
        let report = |member: &MemberView| Report {
            id: member.id,
            name: member.name.clone(),
            voter: member.voter,
            status: answers.get(&member.id).copied().unwrap_or(HashStatus::Pending),
        };
        let reports: Vec<Report> = members.iter().map(report).collect();
        let verdict = compare_hashes(mine, proposer, &reports);
        let complete = reports.iter().all(|report| report.status != HashStatus::Pending);
        let enough = match verdict.is_final() {
            true => began.elapsed() > GRACE,
            false => last_answer.elapsed() > SILENCE_TIMEOUT || began.elapsed() > VERDICT_TIMEOUT,
        };
        if complete || enough {
            return verdict;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Asks all members that have not answered yet, at the same time. Returns true if at least one
/// answered.
async fn ask_all(
    consensus: &Consensus,
    members: &[MemberView],
    at: LogId,
    answers: &mut BTreeMap<MemberId, HashStatus>,
) -> bool {
    let silent = members.iter().map(|member| member.id).filter(|id| !answers.contains_key(id));
    let asking = silent.filter_map(|id| consensus.peer(id)).map(|peer| ask(peer, at));
    let mut heard = false;
    for (id, result) in join_all(asking).await {
        heard |= result.is_some();
        if let Some(result) = result.filter(|result| *result != HashStatus::Pending) {
            answers.insert(id, result);
        }
    }
    heard
}

async fn ask(peer: Arc<Peer>, at: LogId) -> (MemberId, Option<HashStatus>) {
    let answer = tokio::time::timeout(peer.timing().response_timeout(), request_hash(&peer, at)).await;
    (peer.id(), answer.ok().flatten())
}

/// `None`: the member does not answer.
async fn request_hash(peer: &Arc<Peer>, at: LogId) -> Option<HashStatus> {
    let control = peer.connection(Lane::Control).await.ok()?;
    let message = pb::StateHashRequest {
        header: Some(peer.header()),
        at: Some(log_id_message(at)),
        format: STATE_HASH_FORMAT,
    };
    match peer.call(control.client().state_hash(message)).await {
        Ok(response) => Some(hash_status(response.into_inner())),
        Err(status) => {
            let why = peer.failed(&control, &status);
            tracing::debug!(peer = %peer.url(), "no answer about its state: {why}");
            None
        }
    }
}

fn hash_status(reply: pb::StateHashReply) -> HashStatus {
    match reply.result {
        Some(Answer::Hash(hash)) => {
            StateHash::try_from(hash.as_ref()).map_or(HashStatus::Unavailable, HashStatus::Hash)
        }
        Some(Answer::Later(_)) => HashStatus::Pending,
        Some(Answer::Never(_)) | None => HashStatus::Unavailable,
    }
}
