//! Decides whether another member's run is let in. `register` is the side that asks.
//!
//! A run is refused as a copy on any of three proofs:
//!
//! - it does not descend from the run that this node knows (`runs`);
//! - another run of the same directory is alive at the member's address;
//! - its log ends before an entry that the member acknowledged to this node as its leader. That copy was made while
//!   the last run lived, so its descent is flawless.
//!
//! All checks come before the run is written down, so a refusal changes nothing here.

use std::time::Duration;

use tonic::Status;

use crate::writes::formats::Version;
use bellwether_base::advice::MOVE_ASIDE;
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{LogId, MemberId, Term};
use bellwether_raft::network::{RefusalKind, refusal};

use super::hello::log_id;
use super::register::Registration;
use super::runs::{LastRun, Verdict};

/// An older version does not ask before it registers. If another member refuses it, it ends within this time, and
/// that cancels its call to this node before the run is written down.
const OLDER_VERSION_ENDS: Duration = Duration::from_millis(700);

impl Registration {
    /// Refuses a message of a run that is a copy, and writes any other run down.
    pub async fn admit_run(&self, from: MemberId, last: LastRun) -> Result<(), Status> {
        let written = match self.judge_run(from, &last).await? {
            Verdict::Known => return Ok(()),
            Verdict::Newer => {
                if last.run.starts > 1 && last.ancestors.is_empty() && last.first_term == 0 {
                    tokio::time::sleep(OLDER_VERSION_ENDS).await;
                }
                self.learn([(from, last.clone())]).await
            }
            Verdict::Copy { .. } => {
                tracing::warn!(member = %from, "the cluster has gone on with a copy of a member's data directory");
                self.copy_let_in.notify_one();
                let located = self.located(from, last.clone());
                self.change_runs(move |runs| runs.adopt(from, located)).await
            }
        };
        written.map_err(|error| Status::internal(error.to_string()))?;

        // Another run may have been written down while this one was judged.
        match self.runs.classify(from, &last) {
            Verdict::Copy { known, .. } => Err(self.copied(from, last.run, known)),
            Verdict::Known | Verdict::Newer => Ok(()),
        }
    }

    /// Returns the verdict on a run that may be let in, which is [`Verdict::Copy`] if it is too late to refuse it.
    async fn judge_run(&self, from: MemberId, last: &LastRun) -> Result<Verdict, Status> {
        let verdict = self.runs.classify(from, last);
        let other = match verdict {
            Verdict::Known => None,
            Verdict::Newer => self.other_run(from, last.run).await,
            Verdict::Copy { first_term, .. }
                if self.has_cluster_gone_on_with(from, last.run, first_term).await =>
            {
                None
            }
            Verdict::Copy { known, .. } => Some(known),
        };
        other.map_or(Ok(verdict), |other| Err(self.copied(from, last.run, other)))
    }

    /// Another run of the member's directory that is alive at the address where the
    /// member belongs.
    async fn other_run(&self, member: MemberId, run: pb::Run) -> Option<pb::Run> {
        let hello = self.local.ask(&self.consensus.peer(member)?.url()).await?;
        (hello.member == Some(member) && hello.run != run).then_some(hello.run)
    }

    /// Refuses a run; a copy that asks again and again is told each time, the log is not.
    fn copied(&self, member: MemberId, run: pb::Run, known: pb::Run) -> Status {
        if self.runs.may_raise_alarm() {
            tracing::error!(%member, starts = run.starts, known_starts = known.starts, "refused a node that runs on a copy of another node's data directory");
        }
        let why = format!(
            "another process runs, or ran later, with this data directory (member {member}, start {}; known start {}): this directory is a copy, or was put back to an older one. If the other process is still running, stop this one. {MOVE_ASIDE}",
            run.starts, known.starts
        );
        refusal(RefusalKind::CopiedDirectory, why)
    }

    /// Answers a member that asks whether it could register, or that takes its registration back.
    pub async fn judge_start(
        &self,
        from: MemberId,
        last: &LastRun,
        request: &pb::RegisterRequest,
    ) -> Result<(), Status> {
        if request.withdraws {
            let run = last.run;
            let withdrawn = self.change_runs(move |runs| runs.withdraw(from, run)).await;
            return withdrawn.map_err(|error| Status::internal(error.to_string()));
        }
        self.judge_run(from, last).await?;
        self.judge_log(from, request)
    }

    /// Refuses a member whose log has lost entries, or that cannot read the entries to come.
    fn judge_log(&self, from: MemberId, request: &pb::RegisterRequest) -> Result<(), Status> {
        let (name, last) = (&self.local.config.name, request.last.map(log_id));
        let peer = self.consensus.peer(from).filter(|_| !request.has_answered);
        if let Some(acknowledged) = peer.and_then(|peer| peer.acknowledged_beyond(request.term, last)) {
            let end = last.map_or("is empty".to_owned(), |last| format!("ends at entry {}", last.index));
            let why = format!(
                "the log of member {from} {end}, but it acknowledged entry {} to {name}: its DATA_DIR was replaced by an older copy, or its disk lost synced data. {MOVE_ASIDE}",
                acknowledged.index
            );
            tracing::error!("refused a member: {why}");
            return Err(refusal(RefusalKind::CopiedDirectory, why));
        }

        let (version, needed) = (Version::from_message(request.version.clone()), self.store.newest_format());
        if version.format < needed {
            let why = format!(
                "version {} reads log entries up to format {}, and the cluster uses format {needed}: start this node with a newer version, {name} runs {}",
                version.name,
                version.format,
                env!("CARGO_PKG_VERSION")
            );
            return Err(refusal(RefusalKind::TooOld, why));
        }
        Ok(())
    }

    /// Answers a member that has started.
    pub async fn register(
        &self,
        from: MemberId,
        last: LastRun,
        request: &pb::RegisterRequest,
    ) -> Result<pb::RegisterReply, Status> {
        // An older version does not ask first, so its log is judged before its run is written down.
        self.judge_log(from, request)?;
        self.admit_run(from, last).await?;
        self.versions.note(from, Version::from_message(request.version.clone()));

        // This node's knowledge is too old otherwise, see `has_cluster_gone_on_with`.
        let is_news = !self.has_missed(request.committed.map(log_id));
        let runs = self.runs.all().into_iter().filter(|_| is_news);
        let runs = runs.map(|(member, last)| last.into_message(member)).collect();
        let reached_at = self.locator.locate(from, request).await.unwrap_or_default();
        Ok(pb::RegisterReply { runs, reached_at, version: Some(self.versions.own.to_message()) })
    }

    /// Whether a run that looks like an older copy has already had its part in a later term. Then it is too late to
    /// refuse it: that would only take the majority away. Entries that only this node has show in the log
    /// or in a comparison of the states, and raise the alarm.
    ///
    /// The run that this node knows began in `first_term`, so a copy from before that run has nothing of a later term
    /// unless the cluster has let it in. For a run of an older version, this node's own log must serve instead.
    async fn has_cluster_gone_on_with(&self, member: MemberId, run: pb::Run, first_term: Term) -> bool {
        let Some(url) = self.locator.url_of(member) else { return false };
        self.local.ask(&url).await.is_some_and(|hello| {
            let lives_there = hello.member == Some(member) && hello.run == run;
            // A copy gets a repair before anybody has judged it, so that proves nothing.
            let committed = hello.committed.filter(|committed| committed.term > hello.repaired_term);
            let is_later = match first_term {
                0 => self.has_missed(committed),
                _ => committed.is_some_and(|committed| committed.term > first_term),
            };
            lives_there && is_later
        })
    }

    /// Whether `committed` is of a later term than this node's last log entry.
    fn has_missed(&self, committed: Option<LogId>) -> bool {
        committed.map(|id| id.term) > self.log.last_id().map(|id| id.term)
    }
}
