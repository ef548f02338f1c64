//! The names of etcd's messages that this module speaks, in one place.

pub use bellwether_etcd_api::authpb::Permission;
pub use bellwether_etcd_api::etcdserverpb::auth_client::AuthClient;
pub use bellwether_etcd_api::etcdserverpb::compare::{CompareResult, TargetUnion};
pub use bellwether_etcd_api::etcdserverpb::kv_client::KvClient;
pub use bellwether_etcd_api::etcdserverpb::lease_client::LeaseClient;
pub use bellwether_etcd_api::etcdserverpb::request_op::Request as RequestKind;
pub use bellwether_etcd_api::etcdserverpb::response_op::Response as ResponseKind;
pub use bellwether_etcd_api::etcdserverpb::watch_client::WatchClient;
pub use bellwether_etcd_api::etcdserverpb::watch_create_request::FilterType;
pub use bellwether_etcd_api::etcdserverpb::watch_request::RequestUnion as WatchUnion;
pub use bellwether_etcd_api::etcdserverpb::*;
pub use bellwether_etcd_api::mvccpb::{Event, KeyValue};
