//! The steps that most stages share: waiting for a leader, for a write, and for its copies.

use std::time::Duration;

use http::Method;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::super::cluster::Cluster;
use super::super::timeline::Call;
use super::super::{excerpt, name};
use super::{Flaw, Graded};

/// The pause between two questions. Shorter ones would fill a student's log.
pub const POLL: Duration = Duration::from_millis(100);

/// A leader on which some nodes agree, and the replies of `/status` that show it.
pub struct Agreement {
    pub leader: usize,
    pub statuses: Vec<Call>,
}

impl Agreement {
    pub fn of_leader(&self) -> &Call {
        self.statuses.iter().find(|status| status.node == self.leader).expect("the leader has agreed")
    }
}

/// The one node that leads, if all others name it.
pub fn agreed_leader(statuses: &[Call]) -> Option<usize> {
    let leader = statuses.iter().find(|status| status.leads())?;
    statuses.iter().all(|status| status.node == leader.node || follows(status, leader)).then_some(leader.node)
}

/// A node in a later term ignores the leader, whatever name it reports.
fn follows(status: &Call, leader: &Call) -> bool {
    let names_it = status.leader_id() == Some(&name(leader.node));
    status.json["role"] == "follower" && names_it && !status.is_ahead_of(leader)
}

pub fn names(nodes: impl IntoIterator<Item = usize>) -> String {
    let names: Vec<String> = nodes.into_iter().map(name).collect();
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

/// What a read has returned, in words.
pub fn returned(read: &Call) -> String {
    match read.value() {
        Some(Some(value)) => format!("returns {}", excerpt(&value.to_string(), 60)),
        Some(None) => "has no such key".to_owned(),
        None => format!("answers: {}", read.answer()),
    }
}

impl Cluster<'_> {
    /// Asks until the replies satisfy `holds`, or `limit` is over. The error has the last replies.
    pub(super) async fn until<T>(
        &self,
        nodes: &[usize],
        path: &str,
        limit: Duration,
        holds: impl Fn(&[Call]) -> Option<T>,
    ) -> Result<(T, Vec<Call>), Vec<Call>> {
        let deadline = Instant::now() + limit;
        loop {
            let replies = self.poll(nodes, path).await;
            match holds(&replies) {
                Some(found) => return Ok((found, replies)),
                None if Instant::now() >= deadline => return Err(replies),
                None => sleep(POLL).await,
            }
        }
    }

    /// A key that no earlier stage or run has used, even if the node keeps its data outside of `DATA_DIR`.
    pub(super) fn key(&self, word: &str) -> String {
        format!("{word}{:04}", rand::random_range(0..10_000))
    }

    /// Starts all nodes that are down, and returns their leader.
    pub(super) async fn whole(&self) -> Graded<Agreement> {
        self.start_all().await?;
        let hint = "A node that hears no leader for its timeout must start an election, and so must a candidate that has not won.";
        self.leader_among(&self.all(), hint).await
    }

    /// Waits until these nodes agree on one of them as their leader. `hint` is for the case that none leads.
    pub(super) async fn leader_among(&self, nodes: &[usize], hint: &str) -> Graded<Agreement> {
        self.waits(&format!("{} to agree on a leader", names(nodes.iter().copied())));
        match self.until(nodes, "/status", self.patience(), agreed_leader).await {
            Ok((leader, statuses)) => Ok(Agreement { leader, statuses }),
            Err(statuses) => Err(self.disagreement(&statuses, hint)),
        }
    }

    fn disagreement(&self, statuses: &[Call], hint: &str) -> Box<Flaw> {
        let leaders: Vec<usize> = statuses.iter().filter(|it| it.leads()).map(|it| it.node).collect();
        let silent = statuses.iter().find(|status| !status.is_success());
        let names_url =
            statuses.iter().find(|status| status.leader_id().is_some_and(|id| id.contains("://")));
        let leader = statuses.iter().find(|status| status.leads());
        let stray =
            statuses.iter().find(|it| !it.leads() && leader.is_some_and(|leader| !follows(it, leader)));
        let ahead = stray.zip(leader).filter(|(stray, leader)| stray.is_ahead_of(leader));

        let (happened, hint, culprit) = match (silent, names_url, &leaders[..]) {
            (Some(silent), ..) => (
                format!("{} does not answer /status", name(silent.node)),
                "A server that waits for a peer without a timeout, or while it holds a lock, answers nobody.",
                Some(silent),
            ),
            (_, Some(status), []) => (
                format!("no node leads, and {} waits for a URL instead of a node", name(status.node)),
                "PEERS holds URLs, but NODE_ID is a name. Sorted together, http://... always comes before node-1, so no node is ever the lowest. Compare names with names: PEER_IDS has those of the peers, in the order of PEERS.",
                Some(status),
            ),
            (_, _, []) => ("no node leads".to_owned(), hint, None),
            _ if !self.timeline().has_messages() => (
                format!("{} leads alone, and no node has sent anything to its PEERS", names(leaders.clone())),
                "A leader must send heartbeats to the URLs in PEERS. The grader puts a relay behind each, so do not guess the ports.",
                stray,
            ),
            (_, _, [_]) if let Some((stray, leader)) = ahead => (
                format!(
                    "{} leads term {}, but {} is already in term {}",
                    name(leader.node),
                    leader.json["term"],
                    name(stray.node),
                    stray.json["term"]
                ),
                "A node ignores a leader of an older term, and then times out again. Return the term in the reply to each heartbeat: a leader that sees a later one must adopt it, and win a term above it.",
                Some(stray),
            ),
            (_, _, [leader]) => (
                format!("{} leads, but {} does not follow it", name(*leader), names(stray.map(|it| it.node))),
                "A node that gets a heartbeat of the current or a newer term must report the role follower, and the sender's NODE_ID as leaderId.",
                stray,
            ),
            _ => (
                format!("{} all call themselves leader", names(leaders.clone())),
                "A leader that hears of a newer term must step down. Two leaders in one term mean that a node voted twice, or led without votes.",
                statuses.iter().rfind(|status| status.leads()),
            ),
        };

        let who = names(statuses.iter().map(|status| status.node));
        let expected = match statuses {
            [_] => format!("{who} reports the role leader within {:.0?}", self.patience()),
            _ => format!("{who} agree on one leader within {:.0?}", self.patience()),
        };
        let others = statuses.iter().filter(|status| culprit.is_none_or(|it| it.node != status.node));
        Flaw::new(expected, happened, hint).shown_by(others.chain(culprit))
    }

    /// Writes through whichever of these nodes leads, until one acknowledges it. `None` deletes the key.
    pub(super) async fn write(&self, nodes: &[usize], key: &str, value: Option<&Value>) -> Graded<Call> {
        let (method, body) =
            value.map_or((Method::DELETE, String::new()), |it| (Method::PUT, it.to_string()));
        let (deadline, mut is_retry) = (Instant::now() + self.patience(), false);
        loop {
            let hint =
                "The leader was lost without a fault. It must send heartbeats well within the timeout.";
            let agreement = self.leader_among(nodes, hint).await?;
            let write = self.call(agreement.leader, method.clone(), key, &body).await;
            // The attempt before may have deleted the key without saying so.
            if write.is_success() || is_retry && value.is_none() && write.status() == Some(404) {
                return Ok(write);
            }

            if Instant::now() >= deadline {
                let happened = format!("{} calls itself leader, but acknowledges no write", name(write.node));
                let hint = "A leader that a majority follows must accept writes. It must not wait for every follower, and needs a timeout for each message to a peer.";
                let flaw = Flaw::new("the leader answers a write with 200", happened, hint);
                return Err(flaw.shown_by([agreement.of_leader(), &write]));
            }
            is_retry = true;
            sleep(POLL * 5).await;
        }
    }

    /// Waits until these nodes all return the result of `write`. `hint` is for the case that one does not.
    pub(super) async fn copies(&self, nodes: &[usize], write: &Call, hint: &str) -> Graded {
        let value: Option<Value> = serde_json::from_str(&write.body).ok();
        let is_current = |read: &Call| read.value() == Some(value.as_ref());
        self.waits(&format!("{} to have the write", names(nodes.iter().copied())));
        let all_current = |reads: &[Call]| reads.iter().all(is_current).then_some(());
        let reads = match self.until(nodes, &write.path, self.patience(), all_current).await {
            Ok(((), reads)) => {
                reads.iter().for_each(|read| self.timeline().note_call(read));
                return Ok(());
            }
            Err(reads) => reads,
        };

        // A node that follows no leader gets no data, and that is then the fault to explain.
        let statuses = self.poll(nodes, "/status").await;
        let Some(leader) = agreed_leader(&statuses) else {
            return Err(self
                .disagreement(&statuses, "The leader must go on sending heartbeats.")
                .perhaps_by_chance());
        };

        let stale = reads.iter().find(|read| !is_current(read)).expect("not all were current");
        let result = value.as_ref().map_or("404".to_owned(), Value::to_string);
        let expected =
            format!("every running node returns {result} for {} within {:.0?}", write.path, self.patience());
        let flaw = Flaw::new(expected, format!("{} {}", name(stale.node), returned(stale)), hint);
        // An election can lose a write that was acknowledged a moment before, which the chapter allows.
        Err(if leader == write.node { flaw } else { flaw.perhaps_by_chance() }.shown_by([write, stale]))
    }

    /// Writes a value, and waits until these nodes all have it.
    pub(super) async fn replicate(&self, nodes: &[usize], key: &str, value: Value) -> Graded<Call> {
        let write = self.write(nodes, key, Some(&value)).await?;
        let hint = "The leader must send each write to all followers that run, and they must store it. A follower that has missed a message needs the data again.";
        self.copies(nodes, &write, hint).await.map(|()| write)
    }
}
