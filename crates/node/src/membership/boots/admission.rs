//! Decides whether another member's boot is admitted. `register` is the requesting side.
//!
//! A boot is refused as a copy on any of three proofs:
//!
//! - it does not descend from the boot that this node knows;
//! - another boot of the same directory is alive at the member's address;
//! - its log ends before an entry that the member has applied, or has acknowledged to this node as its leader.
//!
//! All checks come before the boot is recorded, so a refusal changes nothing here. It only keeps the copy away
//! from this node: the copy's arbiter decides what follows from it.

use tonic::Status;

use crate::writes::formats::Version;
use bellwether_base::advice::MOVE_ASIDE;
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{LogIndex, MemberId};
use bellwether_raft::network::{RefusalKind, refusal};

use super::register::Registration;
use super::{BootRecord, Verdict};
use crate::membership::discovery::hello::log_id;

impl Registration {
    /// Refuses a message from a boot of a copied directory, and records any other boot.
    pub(crate) async fn admit_boot(&self, from: MemberId, boot: BootRecord) -> Result<(), Status> {
        if !self.check_boot(from, &boot).await? {
            return Ok(());
        }
        if let Some(log_end) = boot.log_end {
            self.guard.note_start(&self.consensus, log_end);
        }
        let written = self.learn([(from, boot.clone())]).await;
        written.map_err(|error| Status::internal(error.to_string()))?;

        // Another boot may have been recorded while this one was checked.
        self.classify(from, &boot).map(drop)
    }

    /// Fails unless the boot may be admitted, and returns whether it is new to this node.
    async fn check_boot(&self, from: MemberId, boot: &BootRecord) -> Result<bool, Status> {
        if !self.classify(from, boot)? {
            return Ok(false);
        }
        match self.other_boot(from, boot.run).await {
            Some(other) => Err(self.copied(from, boot.run, other)),
            None => Ok(true),
        }
    }

    /// Like [`Registration::check_boot`], from this node's records alone.
    fn classify(&self, from: MemberId, boot: &BootRecord) -> Result<bool, Status> {
        match self.boots.classify(from, boot) {
            Verdict::Known => Ok(false),
            Verdict::Newer => Ok(true),
            Verdict::Copy { known } => Err(self.copied(from, boot.run, known)),
            Verdict::LostEntries { applied } => Err(self.lost_entries(from, boot.log_end, applied)),
        }
    }

    /// Returns another boot of the member's directory, if one is running at the member's address.
    async fn other_boot(&self, member: MemberId, run: pb::Run) -> Option<pb::Run> {
        let hello = self.local.ask(&self.consensus.peer(member)?.url()).await?;
        (hello.member == Some(member) && hello.run != run).then_some(hello.run)
    }

    /// Builds the refusal for a copy. The copy gets it on every retry, but the log line is rate-limited.
    fn copied(&self, member: MemberId, run: pb::Run, known: pb::Run) -> Status {
        tracing::error!(%member, starts = run.starts, known_starts = known.starts, "refused a node that runs on a copy of another node's data directory");
        let why = format!(
            "another process runs, or ran later, with this data directory (member {member}, start {}; known start {}): this directory is a copy, or was put back to an older one. If the other process is still running, stop this one. {MOVE_ASIDE}",
            run.starts, known.starts
        );
        refusal(RefusalKind::CopiedDirectory, why)
    }

    fn lost_entries(&self, member: MemberId, log_end: Option<LogIndex>, acknowledged: LogIndex) -> Status {
        let end = log_end.map_or("is empty".to_owned(), |index| format!("ends at entry {index}"));
        let why = format!(
            "the log of member {member} {end}, but it acknowledged entry {acknowledged} to {}: its DATA_DIR was replaced by an older copy, or its disk lost synced data. {MOVE_ASIDE}",
            self.local.config.name
        );
        tracing::error!("refused a member: {why}");
        refusal(RefusalKind::CopiedDirectory, why)
    }

    /// Handles a member's request to check whether it could register, or to withdraw its registration.
    pub(crate) async fn check_peer_boot(
        &self,
        from: MemberId,
        last: &BootRecord,
        request: &pb::RegisterRequest,
    ) -> Result<(), Status> {
        if request.withdraws {
            let run = last.run;
            let withdrawn = self.change_boots(move |boots| boots.withdraw(from, run)).await;
            return withdrawn.map_err(|error| Status::internal(error.to_string()));
        }
        self.check_boot(from, last).await?;
        self.check_log(from, request)
    }

    /// Refuses a member that cannot read the entries to come, or whose log has lost entries.
    fn check_log(&self, from: MemberId, request: &pb::RegisterRequest) -> Result<(), Status> {
        self.admit_version(from, &Version::from_message(request.version.clone()))?;

        let last = request.last.map(log_id);
        let peer = self.consensus.peer(from).filter(|_| !request.has_answered);
        if let Some(acknowledged) = peer.and_then(|peer| peer.acknowledged_beyond(request.term, last)) {
            return Err(self.lost_entries(from, last.map(|last| last.index), acknowledged.index));
        }
        Ok(())
    }

    /// Handles the registration of a member that has booted.
    pub(crate) async fn register(
        &self,
        from: MemberId,
        last: BootRecord,
        request: &pb::RegisterRequest,
    ) -> Result<pb::RegisterReply, Status> {
        // This node may have been down when the member asked first.
        self.check_log(from, request)?;
        self.admit_boot(from, last).await?;
        self.versions.note(from, Version::from_message(request.version.clone()));

        let runs = self.boots.all().into_iter().map(|(member, last)| last.into_message(member)).collect();
        let reached_at = self.locator.locate(from, request).await.unwrap_or_default();
        Ok(pb::RegisterReply { runs, reached_at, version: Some(self.versions.own.to_message()) })
    }
}
