//! etcd's protocol: its messages, and the clients and services that tonic generates for them. The files in `proto/`
//! explain them. `just proto` generates the code again.
#![allow(missing_docs, clippy::all, clippy::pedantic)]

// The generated code refers to the packages by these names.
pub mod authpb {
    include!("../proto/generated/authpb.rs");
}
pub mod mvccpb {
    include!("../proto/generated/mvccpb.rs");
}
pub mod etcdserverpb {
    include!("../proto/generated/etcdserverpb.rs");
}
pub mod v3lockpb {
    include!("../proto/generated/v3lockpb.rs");
}
pub mod v3electionpb {
    include!("../proto/generated/v3electionpb.rs");
}
pub mod health {
    include!("../proto/generated/grpc.health.v1.rs");
}

/// All packages, as a `FileDescriptorSet`.
pub const ETCD_DESCRIPTORS: &[u8] = include_bytes!("../proto/generated/etcd.descriptors");

/// The version of etcd whose interface this is.
pub const ETCD_VERSION: &str = "3.7.3";
/// The cluster version that members of this etcd version report.
pub const ETCD_CLUSTER_VERSION: &str = "3.7.0";
