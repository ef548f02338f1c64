//! The Maintenance service: status, alarms, hashes, backups, and changes of the leader.

use futures::Stream;
use tonic::{Request, Status};

use super::long_calls::ResponseStream;
use super::{Api, Refused, Result, RpcResult};
use bellwether_base::types::{MemberId, Revision, Role};
use bellwether_etcd_api::etcdserverpb::alarm_request::AlarmAction;
use bellwether_etcd_api::etcdserverpb::downgrade_request::DowngradeAction;
use bellwether_etcd_api::etcdserverpb::maintenance_server::Maintenance as Service;
use bellwether_etcd_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest,
    HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest,
    StatusResponse,
};
use bellwether_etcd_api::{ETCD_CLUSTER_VERSION, ETCD_VERSION};
use bellwether_node::session::ops::{AlarmKind, BACKUP_VERSION, RaisedAlarm};

/// An empty database still uses a page. etcd never reports 0, for which its JSON would have no field.
const MIN_BYTES_IN_USE: u64 = 4096;

pub(crate) struct Maintenance(pub Api);

impl Api {
    async fn status(&self, _: StatusRequest) -> Result<StatusResponse> {
        let status = self.session.status();
        let stats = self.session.stats();
        let bytes = i64::try_from(self.session.uncompressed_disk_bytes()).unwrap_or(i64::MAX);
        let quota = i64::try_from(self.session.quota_bytes()).unwrap_or(i64::MAX);
        let leads = |member: &&bellwether_node::MemberStatus| Some(&member.name) == status.leader.as_ref();
        let me = status.members.iter().find(|member| Some(member.id) == status.member);
        let no_leader = status.leader.is_none().then(|| Refused::NoLeader.to_string());
        let describe = |alarm: AlarmMember| {
            format!("memberID:{} alarm:{}", alarm.member_id, alarm.alarm().as_str_name())
        };
        let alarms = self.session.alarms().into_iter().map(alarm_member).map(describe);
        let alarm = self.session.state_alarm().map(|alarm| alarm.to_string());
        // A new member has an empty store until it has received the cluster's data.
        let has_data = me.is_some_and(|me| me.voter || me.stays_learner) && status.applied.is_some();
        Ok(StatusResponse {
            header: self.header(if has_data { status.revision } else { 0 }),
            version: ETCD_VERSION.to_owned(),
            db_size: bytes,
            db_size_in_use: i64::try_from(stats.row_bytes.max(MIN_BYTES_IN_USE)).unwrap_or(i64::MAX),
            leader: status.members.iter().find(leads).map_or(0, |member| member.id.0),
            raft_index: status.committed.unwrap_or(0),
            raft_term: status.term,
            raft_applied_index: status.applied.unwrap_or(0),
            errors: no_leader.into_iter().chain(alarms).chain(alarm).collect(),
            is_learner: me.is_some_and(|member| !member.voter),
            storage_version: ETCD_CLUSTER_VERSION.to_owned(),
            db_size_quota: quota,
            downgrade_info: Some(DowngradeInfo::default()),
        })
    }

    /// Lists the alarms, raises one, or clears one.
    async fn alarms(&self, request: AlarmRequest) -> Result<AlarmResponse> {
        let asked = kind_of(request.alarm());
        let raised = match request.action() {
            AlarmAction::Get => {
                self.session.readable(self.read_options(false)).await?;
                let mut alarms = self.session.alarms();
                alarms.retain(|alarm| asked.is_none_or(|kind| alarm.kind == kind));
                let alarms = alarms.into_iter().map(alarm_member).collect();
                return Ok(AlarmResponse { header: self.header_now(), alarms });
            }
            AlarmAction::Activate => true,
            AlarmAction::Deactivate => false,
        };
        let Some(kind) = asked else {
            return Ok(AlarmResponse { header: self.header_now(), alarms: Vec::new() });
        };
        let alarm = RaisedAlarm { member: MemberId(request.member_id), kind };
        // An alarm that was not raised is not reported as cleared. An alarm of this node itself is, as in etcd, but
        // it comes back at once if its cause is still there.
        let is_reported = raised || self.session.alarms().contains(&alarm);
        let (done, at) = self.session.set_alarm(alarm, raised, self.write_options()).await?.applied()?;
        let alarms = is_reported.then(|| alarm_member(alarm)).into_iter().collect();
        Ok(AlarmResponse { header: self.header_in_term(done.revision, at.term), alarms })
    }

    async fn move_leader(&self, request: MoveLeaderRequest) -> Result<MoveLeaderResponse> {
        let status = self.session.status();
        if status.role != Role::Leader {
            return Err(Refused::NotLeader);
        }
        let to = MemberId(request.target_id);
        if !status.members.iter().any(|member| member.id == to && member.voter) {
            return Err(Refused::BadTransferee);
        }
        self.session.move_leader(Some(to), self.session.config().request_timeout).await?;
        Ok(MoveLeaderResponse { header: None })
    }

    async fn hash(&self, _: HashRequest) -> Result<HashResponse> {
        let (_, hash) = self.session.state_hash().await?;
        Ok(HashResponse { header: self.header_now(), hash: truncate_hash(hash) })
    }

    async fn hash_kv(&self, request: HashKvRequest) -> Result<HashKvResponse> {
        let at = Revision::try_from(request.revision).ok().filter(|revision| *revision > 0);
        let hashed = self.session.hash_of_keys(at).await?;
        Ok(HashKvResponse {
            header: self.header_now(),
            hash: truncate_hash(hashed.hash),
            compact_revision: hashed.compacted.map_or(-1, Revision::cast_signed),
            hash_revision: hashed.revision.cast_signed(),
        })
    }

    /// Refuses every downgrade. A downgrade changes etcd's store and log, which a Bellwether node does not
    /// have, so there is no version to go back to.
    fn downgrade(&self, request: &DowngradeRequest) -> Result<DowngradeResponse> {
        let is_version = |text: &str| {
            let parts: Vec<&str> = text.split('.').collect();
            (2..=3).contains(&parts.len()) && parts.iter().all(|part| part.parse::<u32>().is_ok())
        };
        match request.action() {
            DowngradeAction::Cancel => {
                let version = ETCD_CLUSTER_VERSION.trim_end_matches(".0").to_owned();
                Ok(DowngradeResponse { header: self.header(0), version })
            }
            _ if is_version(&request.version) => Err(Refused::BadDowngrade),
            _ => Err(Refused::BadVersion),
        }
    }

    fn snapshot(self) -> impl Stream<Item = Result<SnapshotResponse, Status>> {
        async_stream::try_stream! {
            let mut backup = self.session.backup(None).await.map_err(Refused::from)?;
            let mut remaining_bytes = backup.bytes;
            while let Some(blob) = backup.next().await.map_err(Refused::from)? {
                remaining_bytes -= blob.len() as u64;
                let header = self.header(backup.revision);
                yield SnapshotResponse { header, remaining_bytes, blob, version: BACKUP_VERSION.to_owned() };
            }
        }
    }
}

fn kind_of(alarm: AlarmType) -> Option<AlarmKind> {
    match alarm {
        AlarmType::None => None,
        AlarmType::Nospace => Some(AlarmKind::NoSpace),
        AlarmType::Corrupt => Some(AlarmKind::Corrupt),
    }
}

fn alarm_member(RaisedAlarm { member, kind }: RaisedAlarm) -> AlarmMember {
    let alarm = match kind {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
    };
    AlarmMember { member_id: member.0, alarm: alarm.into() }
}

/// Cuts a hash to the number of bits that etcd's hashes have. Only hashes of Bellwether members can be
/// compared.
fn truncate_hash(hash: [u8; 32]) -> u32 {
    u32::from_le_bytes([hash[0], hash[1], hash[2], hash[3]])
}

impl Service for Maintenance {
    async fn alarm(&self, request: Request<AlarmRequest>) -> RpcResult<AlarmResponse> {
        self.0.unary(request, async |api, request| api.alarms(request).await).await
    }

    async fn status(&self, request: Request<StatusRequest>) -> RpcResult<StatusResponse> {
        self.0.unary(request, async |api, request| api.status(request).await).await
    }

    async fn hash(&self, request: Request<HashRequest>) -> RpcResult<HashResponse> {
        self.0.unary(request, async |api, request| api.hash(request).await).await
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> RpcResult<HashKvResponse> {
        self.0.unary(request, async |api, request| api.hash_kv(request).await).await
    }

    async fn move_leader(&self, request: Request<MoveLeaderRequest>) -> RpcResult<MoveLeaderResponse> {
        self.0.unary(request, async |api, request| api.move_leader(request).await).await
    }

    async fn defragment(&self, request: Request<DefragmentRequest>) -> RpcResult<DefragmentResponse> {
        let shrink = |api: Api, _| async move {
            api.session.shrink().await?;
            Ok(DefragmentResponse { header: None })
        };
        self.0.long_unary(request, shrink).await
    }

    async fn downgrade(&self, request: Request<DowngradeRequest>) -> RpcResult<DowngradeResponse> {
        self.0.unary(request, async |api, request| api.downgrade(&request)).await
    }

    type SnapshotStream = ResponseStream<SnapshotResponse>;

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> RpcResult<Self::SnapshotStream> {
        self.0.stream(request, |api, _| api.snapshot()).await
    }
}
