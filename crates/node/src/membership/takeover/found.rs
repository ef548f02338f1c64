//! Bootstraps the cluster from the data of one member of etcd.
//!
//! The node starts as the only voter. The other members keep their ids, and are listed like members that an operator
//! has added: each is promoted once it has joined and caught up.
//!
//! A crash at any point leaves a directory without a cluster, and the next start begins again.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tokio::time::Instant;

use crate::config::Config;
use crate::membership::directory::identity::{Identity, Membership, Origin};
use crate::writes::command_format::format_of;
use bellwether_base::proto::log::{Command, CommandBatch, EtcdData, VoterSet};
use bellwether_base::types::{ClusterId, LogId, LogIndex, MemberId};
use bellwether_bolt::ReadAt;
use bellwether_raft::types::{Member, PromotionPlan, encode_member};
use bellwether_store::{BackupFile, Restored};
use bellwether_wal::{Entry, EntryKind, Log};

use super::Takeover;

/// The membership is the first entry, as in every cluster.
const FIRST: LogId = LogId { term: 0, index: 0 };

impl Takeover<'_> {
    /// Bootstraps the cluster from the state in `backup`, followed by the commands that only the predecessor's log had.
    pub async fn found<R: ReadAt + Send + Sync + 'static>(
        self,
        data: EtcdData,
        backup: BackupFile<R>,
        commands: Vec<Command>,
    ) -> io::Result<()> {
        let Self { config, world, mut directory } = self;
        let began = Instant::now();
        let disk = &world.disk;
        let later = commands.len();
        let membership = membership(config, &directory.identity, &data);
        directory.identity.etcd = Some(data.clone());

        let import = directory.begin_import(disk.as_ref())?;
        let target = disk.clone();
        let workers = world.workers.clone();
        let encoded_membership = membership.clone();
        let restore = move || backup.restore(None, &target, &workers, encoded_membership, 0);
        let Restored { keys, revision, .. } = world.workers.run("takeover", restore).await??;

        let log =
            Log::open(disk.clone(), &world.workers, crate::config::log_options(config), Arc::default())?;
        let first = Entry { id: FIRST, kind: EntryKind::Membership, payload: membership };
        let entries = (1..).zip(commands).map(|(index, command)| entry(index, command, world.clock.now_ms()));
        for entry in std::iter::once(first).chain(entries) {
            log.append(vec![entry], Box::new(drop))?;
        }
        // The database already has this entry. Purging it makes a new member receive a snapshot instead of replaying
        // it.
        log.purge(FIRST).await?;
        log.flush().await?;

        let cluster = ClusterId(data.cluster);
        let member = MemberId(data.member);
        import.finish(disk.as_ref(), Membership::Bootstrapped { cluster, member, origin: Origin::Joined })?;
        tracing::info!(
            "Took over {keys} keys at revision {revision} from etcd, and {later} later changes from its log, in {:.1} s. The files of etcd are unchanged",
            began.elapsed().as_secs_f64()
        );
        Ok(())
    }
}

/// An entry after the seed entry. `time_ms` is the current time, because the predecessor did not log any.
fn entry(index: LogIndex, command: Command, time_ms: u64) -> Entry {
    let commands = vec![command];
    let batch = CommandBatch { format: format_of(&commands), time_ms, commands, lease_clock_ms: 0 };
    Entry { id: LogId { term: 0, index }, kind: EntryKind::Batch, payload: batch.encode_to_vec().into() }
}

/// The first membership: this node votes alone.
fn membership(config: &Config, identity: &Identity, data: &EtcdData) -> Bytes {
    let mut membership = data.members.clone().unwrap_or_default();
    let is_alone = membership.members.len() == 1;
    for member in membership.members.iter_mut().filter(|member| member.id == data.member) {
        // Without other members, nobody has used the URL that etcd knows.
        let known = if is_alone { config.own_url() } else { member.url.clone() };
        let url = config.advertise_url.clone().unwrap_or(known);
        let name = identity.name.clone();
        let incarnation = identity.incarnation;
        *member = encode_member(
            member.id,
            &Member { name, url, incarnation, promotion: PromotionPlan::StayLearner },
        );
    }

    membership.configs = vec![VoterSet { voters: vec![data.member] }];
    membership.encode_to_vec().into()
}
