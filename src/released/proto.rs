//! Our protobuf messages, and etcd's.

pub use bellwether_base::proto::{BATCH_FORMAT, FIRST_FORMAT};
pub use bellwether_etcd_api::{ETCD_CLUSTER_VERSION, ETCD_DESCRIPTORS, ETCD_VERSION};

pub mod data {
    pub use bellwether_base::proto::data::{
        Addresses, Alarm, Cluster, Departure, Fence, Identity, MovedMember, PeerRun, Peers, Restore, Rival,
        Witness, Yield,
    };
}

pub mod log {
    pub use bellwether_base::proto::log::{
        AlarmKind, Caller, ChangeUsers, Command, CommandBatch, Compact, Compare, Comparison, Delete,
        EtcdData, Idempotency, Increment, LeaseExpire, LeaseGrant, LeaseRenew, LeaseRevoke, LeaseTick,
        Member, Membership, Nothing, Permission, Precondition, Put, Range, Role, RolePermission, SetAlarm,
        Sort, StateCheck, Txn, TxnOp, Unauthorized, User, UserRole, Users, VoterSet,
    };

    pub mod caller {
        pub use bellwether_base::proto::log::caller::Who;
    }

    pub mod change_users {
        pub use bellwether_base::proto::log::change_users::Change;
    }

    pub mod command {
        pub use bellwether_base::proto::log::command::Op;
    }

    pub mod compare {
        pub use bellwether_base::proto::log::compare::With;
    }

    pub mod member {
        pub use bellwether_base::proto::log::member::Aim;
    }

    pub mod permission {
        pub use bellwether_base::proto::log::permission::Kind;
    }

    pub mod precondition {
        pub use bellwether_base::proto::log::precondition::Is;
    }

    pub mod sort {
        pub use bellwether_base::proto::log::sort::By;
    }

    pub mod txn_op {
        pub use bellwether_base::proto::log::txn_op::Op;
    }
}

pub mod peer {
    pub use bellwether_base::proto::peer::{
        Acquaintance, Answer, AppendReply, AppendRequest, Blank, Candidacy, ChangeMembersReply,
        ChangeMembersRequest, DeleteDone, Distance, Done, Entry, FetchRequest, ForwardReply, ForwardRequest,
        Header, HelloReply, HelloRequest, HttpHeader, Identity, IncrementDone, JoinReply, JoinRequest,
        KeyValue, LogId, LogSample, Matched, MemberAddress, MemberRun, MembersRefused, NewMember, Ping,
        PutDone, Question, RangeDone, ReadIndexReply, ReadIndexRequest, Refusal, RegisterReply,
        RegisterRequest, RelayPart, RelayRequest, Reply, Report, Run, SnapshotHeader, SnapshotPart,
        SnapshotReply, StateHashReply, StateHashRequest, TransferReply, TransferRequest, TxnDone, Unfit,
        Version, Vote, VoteReply, VoteRequest, Written,
    };

    pub mod answer {
        pub use bellwether_base::proto::peer::answer::Answer;
    }

    pub mod append_reply {
        pub use bellwether_base::proto::peer::append_reply::Result;
    }

    pub mod change_members_reply {
        pub use bellwether_base::proto::peer::change_members_reply::Result;
    }

    pub mod change_members_request {
        pub use bellwether_base::proto::peer::change_members_request::Change;
    }

    pub mod entry {
        pub use bellwether_base::proto::peer::entry::Payload;
    }

    pub mod forward_reply {
        pub use bellwether_base::proto::peer::forward_reply::Result;
    }

    pub mod join_reply {
        pub use bellwether_base::proto::peer::join_reply::Result;
    }

    pub mod log_sample {
        pub use bellwether_base::proto::peer::log_sample::Entry;
    }

    pub mod peer_client {
        pub use bellwether_base::proto::peer::peer_client::PeerClient;
    }

    pub mod peer_server {
        pub use bellwether_base::proto::peer::peer_server::{Peer, PeerServer, SERVICE_NAME};
    }

    pub mod question {
        pub use bellwether_base::proto::peer::question::Question;
    }

    pub mod refusal {
        pub use bellwether_base::proto::peer::refusal::Why;
    }

    pub mod reply {
        pub use bellwether_base::proto::peer::reply::Result;
    }

    pub mod report {
        pub use bellwether_base::proto::peer::report::{Overlap, State};
    }

    pub mod snapshot_part {
        pub use bellwether_base::proto::peer::snapshot_part::Part;
    }

    pub mod state_hash_reply {
        pub use bellwether_base::proto::peer::state_hash_reply::Result;
    }
}

pub mod authpb {
    pub use bellwether_etcd_api::authpb::{Permission, UserAddOptions};

    pub mod permission {
        pub use bellwether_etcd_api::authpb::permission::Type;
    }
}

pub mod etcdserverpb {
    pub use bellwether_etcd_api::etcdserverpb::{
        AlarmMember, AlarmRequest, AlarmResponse, AlarmType, AuthDisableRequest, AuthDisableResponse,
        AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest, AuthRoleAddResponse,
        AuthRoleDeleteRequest, AuthRoleDeleteResponse, AuthRoleGetRequest, AuthRoleGetResponse,
        AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse, AuthRoleListRequest,
        AuthRoleListResponse, AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse,
        AuthStatusRequest, AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse,
        AuthUserChangePasswordRequest, AuthUserChangePasswordResponse, AuthUserDeleteRequest,
        AuthUserDeleteResponse, AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest,
        AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
        AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse, CompactionRequest,
        CompactionResponse, Compare, DefragmentRequest, DefragmentResponse, DeleteRangeRequest,
        DeleteRangeResponse, DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest,
        HashKvResponse, HashRequest, HashResponse, LeaseGrantRequest, LeaseGrantResponse,
        LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse,
        LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
        LeaseTimeToLiveResponse, Member, MemberAddRequest, MemberAddResponse, MemberListRequest,
        MemberListResponse, MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest,
        MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse, MoveLeaderRequest,
        MoveLeaderResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, RangeStreamResponse,
        RequestOp, ResponseHeader, ResponseOp, SnapshotRequest, SnapshotResponse, StatusRequest,
        StatusResponse, TxnRequest, TxnResponse, WatchCancelRequest, WatchCreateRequest,
        WatchProgressRequest, WatchRequest, WatchResponse,
    };

    pub mod alarm_request {
        pub use bellwether_etcd_api::etcdserverpb::alarm_request::AlarmAction;
    }

    pub mod auth_client {
        pub use bellwether_etcd_api::etcdserverpb::auth_client::AuthClient;
    }

    pub mod auth_server {
        pub use bellwether_etcd_api::etcdserverpb::auth_server::{Auth, AuthServer, SERVICE_NAME};
    }

    pub mod cluster_client {
        pub use bellwether_etcd_api::etcdserverpb::cluster_client::ClusterClient;
    }

    pub mod cluster_server {
        pub use bellwether_etcd_api::etcdserverpb::cluster_server::{Cluster, ClusterServer, SERVICE_NAME};
    }

    pub mod compare {
        pub use bellwether_etcd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
    }

    pub mod downgrade_request {
        pub use bellwether_etcd_api::etcdserverpb::downgrade_request::DowngradeAction;
    }

    pub mod kv_client {
        pub use bellwether_etcd_api::etcdserverpb::kv_client::KvClient;
    }

    pub mod kv_server {
        pub use bellwether_etcd_api::etcdserverpb::kv_server::{Kv, KvServer, SERVICE_NAME};
    }

    pub mod lease_client {
        pub use bellwether_etcd_api::etcdserverpb::lease_client::LeaseClient;
    }

    pub mod lease_server {
        pub use bellwether_etcd_api::etcdserverpb::lease_server::{Lease, LeaseServer, SERVICE_NAME};
    }

    pub mod maintenance_client {
        pub use bellwether_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
    }

    pub mod maintenance_server {
        pub use bellwether_etcd_api::etcdserverpb::maintenance_server::{
            Maintenance, MaintenanceServer, SERVICE_NAME,
        };
    }

    pub mod range_request {
        pub use bellwether_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
    }

    pub mod request_op {
        pub use bellwether_etcd_api::etcdserverpb::request_op::Request;
    }

    pub mod response_op {
        pub use bellwether_etcd_api::etcdserverpb::response_op::Response;
    }

    pub mod watch_client {
        pub use bellwether_etcd_api::etcdserverpb::watch_client::WatchClient;
    }

    pub mod watch_create_request {
        pub use bellwether_etcd_api::etcdserverpb::watch_create_request::FilterType;
    }

    pub mod watch_request {
        pub use bellwether_etcd_api::etcdserverpb::watch_request::RequestUnion;
    }

    pub mod watch_server {
        pub use bellwether_etcd_api::etcdserverpb::watch_server::{SERVICE_NAME, Watch, WatchServer};
    }
}

pub mod health {
    pub use bellwether_etcd_api::health::{
        HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
    };

    pub mod health_check_response {
        pub use bellwether_etcd_api::health::health_check_response::ServingStatus;
    }

    pub mod health_client {
        pub use bellwether_etcd_api::health::health_client::HealthClient;
    }

    pub mod health_server {
        pub use bellwether_etcd_api::health::health_server::{Health, HealthServer, SERVICE_NAME};
    }
}

pub mod mvccpb {
    pub use bellwether_etcd_api::mvccpb::{Event, KeyValue};

    pub mod event {
        pub use bellwether_etcd_api::mvccpb::event::EventType;
    }
}

pub mod v3electionpb {
    pub use bellwether_etcd_api::v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
        ProclaimResponse, ResignRequest, ResignResponse,
    };

    pub mod election_client {
        pub use bellwether_etcd_api::v3electionpb::election_client::ElectionClient;
    }

    pub mod election_server {
        pub use bellwether_etcd_api::v3electionpb::election_server::{
            Election, ElectionServer, SERVICE_NAME,
        };
    }
}

pub mod v3lockpb {
    pub use bellwether_etcd_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

    pub mod lock_client {
        pub use bellwether_etcd_api::v3lockpb::lock_client::LockClient;
    }

    pub mod lock_server {
        pub use bellwether_etcd_api::v3lockpb::lock_server::{Lock, LockServer, SERVICE_NAME};
    }
}
