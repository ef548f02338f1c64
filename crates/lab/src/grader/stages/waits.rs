//! The steps that most stages share: waiting for a leader, for a write, and for its copies.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::super::call::{Call, Request, Role};
use super::super::{excerpt, name};
use super::{Flaw, Graded, Trial};

/// The pause between two polls. Shorter ones would fill a student's log.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The poll interval where a stage must act within a few milliseconds.
pub(crate) const QUICK_INTERVAL: Duration = Duration::from_millis(10);
/// Added to each time for which the grader watches a node, for the node's own timer and for a busy machine.
pub(crate) const SLACK: Duration = Duration::from_secs(1);
/// The least time for anything that must happen eventually, whatever the timeout.
const MIN_LIVENESS_TIMEOUT: Duration = Duration::from_secs(8);
/// Without pre-votes, a node that cannot win may spoil one election after another. While the terms of a cluster that
/// has had a leader keep rising, it gets the usual time this often.
const SPOILED_ELECTIONS: usize = 4;

pub(crate) const NO_ELECTION: &str = "The two nodes that reach each other are a majority, and must elect a leader. If they refuse each other, check how a voter compares logs: by the terms of the last entries, and by the lengths only if those are equal.";
const REFUSED_READ: &str = "Every node, a follower too, must answer a plain read from its own copy, even if that is stale. The grader has no other way to see that copy.";
const NO_REQUESTS: &str = "No node has sent anything to its PEERS. A candidate must ask for votes at exactly the URLs in that variable. In a starter, this is task 2.";
const NO_WINNER: &str = "No candidate gets a majority. Check that a voter's reply says whether it grants its vote, that the candidate counts those replies and its own vote, and that the timeouts are random. The diagram shows each reply. In a starter, this is task 2. A winner that steps down at once, because no follower has answered it yet, looks the same (task 6).";
pub(crate) const NO_HEARTBEATS: &str =
    "The leader must go on sending heartbeats. In a starter, this is task 2.";

/// A leader on which some nodes agree, and the statuses that show it.
pub(crate) struct Agreement {
    pub leader: usize,
    pub statuses: Vec<Call>,
}

impl Agreement {
    pub(crate) fn of_leader(&self) -> &Call {
        self.statuses.iter().find(|status| status.node == self.leader).expect("the leader has agreed")
    }
}

/// The one node that leads, if all others name it.
pub(crate) fn agreed_leader(statuses: &[Call]) -> Option<usize> {
    let leader = statuses.iter().find(|status| status.leads())?;
    statuses.iter().all(|status| status.node == leader.node || follows(status, leader)).then_some(leader.node)
}

/// A node in a later term ignores the leader, whatever name it reports.
fn follows(status: &Call, leader: &Call) -> bool {
    let names_it = status.parsed.leader == Some(leader.node);
    status.parsed.role == Some(Role::Follower) && names_it && !status.is_ahead_of(leader)
}

pub(crate) fn names(nodes: impl IntoIterator<Item = usize>) -> String {
    let names: Vec<String> = nodes.into_iter().map(name).collect();
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

pub(crate) fn term_of(status: &Call) -> String {
    status.term().map_or("none".to_owned(), |term| term.to_string())
}

/// Describes the result of a read.
pub(crate) fn returned(read: &Call) -> String {
    match read.value() {
        Some(Some(value)) => format!("returns {}", excerpt(&value.to_string(), 60)),
        Some(None) => "has no such key".to_owned(),
        None => format!("answers: {}", read.reply_text()),
    }
}

impl Trial<'_> {
    /// The time for anything that must happen eventually. Random timeouts may be twice the nominal one, and a split
    /// vote needs two of them.
    pub(crate) fn liveness_timeout(&self) -> Duration {
        (self.timeout() * 5).max(MIN_LIVENESS_TIMEOUT)
    }

    /// Asks until the replies satisfy `holds`, or `limit` is over. The error has the last replies.
    pub(crate) async fn until<T>(
        &self,
        nodes: &[usize],
        request: &Request,
        limit: Duration,
        holds: impl Fn(&[Call]) -> Option<T>,
    ) -> Result<(T, Vec<Call>), Vec<Call>> {
        self.until_every(POLL_INTERVAL, nodes, request, limit, holds).await
    }

    pub(crate) async fn until_every<T>(
        &self,
        interval: Duration,
        nodes: &[usize],
        request: &Request,
        limit: Duration,
        holds: impl Fn(&[Call]) -> Option<T>,
    ) -> Result<(T, Vec<Call>), Vec<Call>> {
        let deadline = Instant::now() + limit;
        loop {
            let replies = self.poll(nodes, request).await;
            match holds(&replies) {
                Some(found) => return Ok((found, replies)),
                None if Instant::now() >= deadline => return Err(replies),
                None => sleep(interval).await,
            }
        }
    }

    /// Starts all nodes that are down, and returns their leader.
    pub(crate) async fn start_and_agree(&self) -> Graded<Agreement> {
        self.report_wait("the nodes to listen on their PORT");
        self.start_all().await?;
        let hint = "A node that hears no leader for its timeout must start an election, and so must a candidate that has not won. In a starter, this is task 2.";
        let agreed = self.leader_among(&self.all(), hint).await;
        agreed.map_err(|flaw| flaw.fatal_if(self.timeline().last_election().is_none()))
    }

    /// Waits until these nodes agree on one of them as their leader. `hint` is for the case that none leads.
    pub(crate) async fn leader_among(&self, nodes: &[usize], hint: &str) -> Graded<Agreement> {
        self.report_wait(&format!("{} to agree on a leader", names(nodes.iter().copied())));
        let mut newest_term =
            nodes.iter().filter_map(|node| self.timeline().last_status(*node)?.term()).max();
        for attempt in 1.. {
            let statuses =
                match self.until(nodes, &Request::Status, self.liveness_timeout(), agreed_leader).await {
                    Ok((leader, statuses)) => {
                        self.has_agreed.set(true);
                        return Ok(Agreement { leader, statuses });
                    }
                    Err(statuses) => statuses,
                };
            let term = statuses.iter().filter_map(Call::term).max();
            if attempt == SPOILED_ELECTIONS || term <= newest_term || !self.has_agreed.get() {
                return Err(self.disagreement(&statuses, hint));
            }
            newest_term = term;
        }
        unreachable!("the attempts are limited")
    }

    fn disagreement(&self, statuses: &[Call], hint: &str) -> Box<Flaw> {
        let leaders: Vec<usize> = statuses.iter().filter(|it| it.leads()).map(|it| it.node).collect();
        let silent = statuses.iter().find(|status| !status.is_success());
        let names_url = statuses
            .iter()
            .find(|status| status.parsed.leader_id.as_ref().is_some_and(|id| id.contains("://")));
        let leader = statuses.iter().find(|status| status.leads());
        let stray =
            statuses.iter().find(|it| !it.leads() && leader.is_some_and(|leader| !follows(it, leader)));
        let ahead = stray.zip(leader).filter(|(stray, leader)| stray.is_ahead_of(leader));

        let (happened, hint, culprit) = match (silent, names_url, &leaders[..]) {
            (Some(silent), ..) => (
                format!("{} does not report its status", name(silent.node)),
                "A server that waits for a peer without a timeout, or while it holds a lock, answers nobody.",
                Some(silent),
            ),
            (_, Some(status), []) => (
                format!("no node leads, and {} waits for a URL instead of a node", name(status.node)),
                "PEERS holds URLs, but NODE_ID is a name. Sorted together, http://... always comes before node-1, so no node is ever the lowest. Compare names with names: ask each peer for the nodeId in its /status, which also tells whether it is alive.",
                Some(status),
            ),
            (_, _, [])
                if statuses.len() > 1
                    && !self.has_agreed.get()
                    && statuses.iter().any(Call::has_campaigned) =>
            {
                (
                    "no node leads, although elections begin".to_owned(),
                    if self.timeline().read(|events| events.exchanges.is_empty()) {
                        NO_REQUESTS
                    } else {
                        NO_WINNER
                    },
                    statuses.iter().find(|status| status.parsed.role == Some(Role::Candidate)),
                )
            }
            (_, _, []) => ("no node leads".to_owned(), hint, None),
            _ if self.timeline().read(|events| events.exchanges.is_empty()) => (
                format!("{} leads alone, and no node has sent anything to its PEERS", names(leaders.clone())),
                "A leader must send heartbeats to the URLs in PEERS. The grader puts a relay behind each, so do not guess the ports. In a starter, this is task 2.",
                stray,
            ),
            (_, _, [_]) if let Some((stray, leader)) = ahead => (
                format!(
                    "{} leads term {}, but {} is already in term {}",
                    name(leader.node),
                    term_of(leader),
                    name(stray.node),
                    term_of(stray)
                ),
                "A node ignores a leader of an older term, and then times out again. Return the term in the reply to each heartbeat: a leader that sees a later one must adopt it, and win a term above it.",
                Some(stray),
            ),
            (_, _, [leader]) if stray.is_some_and(|it| it.parsed.role == Some(Role::Candidate)) => (
                format!("{} leads, but {} stays a candidate", name(*leader), names(stray.map(|it| it.node))),
                "A candidate that hears from a leader of its own term has lost the election, and must become a follower, although the term has not risen.",
                stray,
            ),
            (_, _, [leader]) => (
                format!("{} leads, but {} does not follow it", name(*leader), names(stray.map(|it| it.node))),
                "A node that gets a heartbeat of the current or a newer term must report the role follower, and the sender's NODE_ID as leaderId. In a starter, this is task 2.",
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
            [_] => format!("{who} reports the role leader within {:.0?}", self.liveness_timeout()),
            _ => format!("{who} agree on one leader within {:.0?}", self.liveness_timeout()),
        };
        let others = statuses.iter().filter(|status| culprit.is_none_or(|it| it.node != status.node));
        Flaw::new(expected, happened, hint).with_evidence(others.chain(culprit))
    }

    /// Writes through whichever of these nodes leads, until one acknowledges it.
    pub(crate) async fn write(&self, nodes: &[usize], request: Request) -> Graded<Call> {
        let mut deadline = None;
        loop {
            let agreement = self.leader_among(nodes, NO_ELECTION).await?;
            let write = self.call(agreement.leader, request.clone()).await;
            // The attempt before may have deleted the key without saying so.
            let was_deleted =
                deadline.is_some() && matches!(request, Request::Delete(_)) && write.status() == Some(404);
            if write.is_success() || was_deleted {
                return Ok(write);
            }

            if Instant::now() >= *deadline.get_or_insert(Instant::now() + self.liveness_timeout()) {
                let happened = format!("{} calls itself leader, but acknowledges no write", name(write.node));
                let hint = "A leader that a majority follows must accept writes. It must not wait for every follower, and needs a timeout for each message to a peer.";
                let flaw = Flaw::new("the leader answers a write with 200", happened, hint);
                return Err(flaw.with_evidence([agreement.of_leader(), &write]));
            }
            sleep(POLL_INTERVAL * 2).await;
        }
    }

    /// Writes a new key through whichever of these nodes leads.
    pub(crate) async fn write_new(&self, nodes: &[usize], word: &str) -> Graded<Call> {
        self.write(nodes, Request::put(&self.key(word), "yes")).await
    }

    /// Waits until these nodes all return the result of `write`. `hint` is for the case that one does not.
    pub(crate) async fn wait_replicated(&self, nodes: &[usize], write: &Call, hint: &str) -> Graded {
        self.wait_replicated_among(nodes, nodes, write, hint).await
    }

    /// Like [`Trial::wait_replicated`], for some of the nodes in `group`, which reach each other.
    pub(crate) async fn wait_replicated_among(
        &self,
        group: &[usize],
        nodes: &[usize],
        write: &Call,
        hint: &str,
    ) -> Graded {
        let value = write.resulting_value();
        let is_current = |read: &Call| read.value() == Some(value.as_ref());
        self.report_wait(&format!("{} to have the write", names(nodes.iter().copied())));

        let deadline = Instant::now() + self.liveness_timeout();
        let mut last_write = write.began;
        let reads = loop {
            let is_last = Instant::now() >= deadline;
            let reads = self.poll(nodes, &Request::Read(write.key().to_owned())).await;
            if reads.iter().all(is_current) {
                return Ok(());
            }
            if is_last {
                break reads;
            }

            // A new leader commits the entries of earlier terms only together with one of its own.
            if self.timeline().last_election() > Some(last_write) {
                last_write = self.write_new(group, "next").await?.began;
            }
            sleep(POLL_INTERVAL).await;
        };

        // A node that follows no leader gets no data, and that is then the fault to explain.
        let statuses = self.poll(group, &Request::Status).await;
        if agreed_leader(&statuses).is_none() {
            return Err(self.disagreement(&statuses, NO_HEARTBEATS).possibly_flaky());
        }

        let stale = reads.iter().find(|read| !is_current(read)).expect("not all were current");
        let result = value.as_ref().map_or("no value".to_owned(), ToString::to_string);
        let expected = format!(
            "every running node returns {result} for {} within {:.0?}",
            write.key(),
            self.liveness_timeout()
        );
        let hint = if stale.value().is_some() { hint } else { REFUSED_READ };
        let flaw = Flaw::new(expected, format!("{} {}", name(stale.node), returned(stale)), hint);
        // An election can lose a write that was acknowledged a moment before, which the chapter allows.
        Err(if last_write == write.began { flaw } else { flaw.possibly_flaky() }
            .with_evidence([write, stale]))
    }

    /// Writes a value, and waits until these nodes all have it.
    pub(crate) async fn replicate(&self, nodes: &[usize], key: &str, value: &str) -> Graded<Call> {
        let write = self.write(nodes, Request::put(key, value)).await?;
        let hint = "The leader must send each write to all followers that run, and they must store it. A follower that has missed a message needs the data again. In a starter, this is task 3. If you number the writes, followers must also accept those of a new leader (task 7).";
        self.wait_replicated(nodes, &write, hint).await.map(|()| write)
    }

    /// Waits until all nodes have the same log, and returns their leader.
    pub(crate) async fn converge(&self) -> Graded<usize> {
        self.start_and_agree().await?;
        self.replicate(&self.all(), &self.key("first"), "yes").await?;
        Ok(self.start_and_agree().await?.leader)
    }

    /// The leader must keep its role and its term, now and for this time, and none of these nodes may begin a later
    /// one.
    pub(crate) async fn expect_stable_leader(
        &self,
        nodes: &[usize],
        before: &Agreement,
        time: Duration,
        when: &str,
        hint: &str,
    ) -> Graded {
        let was = before.of_leader();
        let shows_election = |status: &&Call| match status.node == was.node {
            true => status.is_success() && (!status.leads() || status.term() != was.term()),
            false => status.leads() || status.is_ahead_of(was),
        };
        let changed = |statuses: &[Call]| statuses.iter().find(shows_election).cloned();
        let Ok((now, _)) = self.until(nodes, &Request::Status, time, changed).await else { return Ok(()) };

        let expected = format!("{} stays the leader of term {}", name(before.leader), term_of(was));
        let role = now.parsed.role.map_or("without a role", Role::word);
        let happened =
            format!("there was an election {when}: {} is {role} in term {}", name(now.node), term_of(&now));
        Err(Flaw::new(expected, happened, hint).with_evidence([was, &now]).possibly_flaky())
    }
}
