//! The policy of a request: the access level that it needs, how long it may last, and the limit that counts it. Each
//! protocol has a table that assigns a policy to every request.

use bellwether_base::metrics::CallLabels;

/// The permission that a request needs while authentication is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessLevel {
    /// No login.
    None,
    /// A login. The node's session checks which keys a user may read or write.
    Read,
    Write,
    /// The role root, which the operators of the cluster have.
    Root,
    /// A login to read, and the role root to change something. The session checks each request.
    RootToChange,
    /// A connection from another member of the cluster.
    Member,
}

/// The limit that counts a request while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// No limit: operators need these requests most when the node is overloaded.
    None,
    /// The limit `MAX_INFLIGHT_REQUESTS`.
    Requests,
    /// The limit of streams, of downloads, and of calls that mostly wait.
    LongCalls,
}

/// How long a request may last, from the shortest to the longest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeadlineClass {
    /// The reply must have been read within [`MAX_REQUEST_DURATION`](crate::limits::MAX_REQUEST_DURATION).
    Bounded,
    /// The request moves much data, such as a backup. It ends by itself, and lasts as long as that takes.
    Transfer,
    /// The request lasts as long as the client, or the other member, listens or waits.
    Client,
}

/// The rules that apply to a request before and while its handler runs.
#[derive(Clone, Copy, Debug)]
pub struct RequestPolicy {
    /// The access that the caller needs.
    pub right: AccessLevel,
    /// How long the request may take.
    pub life: DeadlineClass,
    pub limit: Limit,
    /// A description in a few words.
    pub about: &'static str,
}

/// A gRPC call.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// `package.Service/Method`
    pub name: &'static str,
    /// The paths of this call in the JSON gateway.
    pub json: &'static [&'static str],
    pub terms: RequestPolicy,
}

impl Call {
    /// Finds the call at a path of gRPC.
    pub fn find<'a>(calls: &'a [Call], path: &str) -> Option<&'a Call> {
        let name = path.strip_prefix('/')?;
        calls.iter().find(|call| call.name == name)
    }

    /// The labels that etcd's metrics have for this call.
    pub fn labels(&self) -> CallLabels {
        let (grpc_service, grpc_method) = self.name.split_once('/').unwrap_or_default();
        let grpc_type = match self.name {
            "etcdserverpb.Watch/Watch" | "etcdserverpb.Lease/LeaseKeepAlive" => "bidi_stream",
            "etcdserverpb.KV/RangeStream"
            | "grpc.health.v1.Health/Watch"
            | "etcdserverpb.Maintenance/Snapshot"
            | "v3electionpb.Election/Observe" => "server_stream",
            _ => "unary",
        };
        CallLabels { grpc_type, grpc_service, grpc_method }
    }

    /// The name without its package, such as `KV/Range`. Our metrics use it as a label.
    pub fn label(&self) -> &'static str {
        self.name.rsplit('.').next().unwrap_or_default()
    }
}

pub const fn call(name: &'static str, json: &'static [&'static str], terms: RequestPolicy) -> Call {
    Call { name, json, terms }
}

pub const fn policy(
    right: AccessLevel,
    life: DeadlineClass,
    limit: Limit,
    about: &'static str,
) -> RequestPolicy {
    RequestPolicy { right, life, limit, about }
}

pub const fn read(about: &'static str) -> RequestPolicy {
    policy(AccessLevel::Read, DeadlineClass::Bounded, Limit::Requests, about)
}

pub const fn write(about: &'static str) -> RequestPolicy {
    policy(AccessLevel::Write, DeadlineClass::Bounded, Limit::Requests, about)
}

pub const fn root(about: &'static str) -> RequestPolicy {
    policy(AccessLevel::Root, DeadlineClass::Bounded, Limit::Requests, about)
}

/// A request that lasts as long as its client wants.
pub const fn long(right: AccessLevel, about: &'static str) -> RequestPolicy {
    policy(right, DeadlineClass::Client, Limit::LongCalls, about)
}

/// A request that moves much data, and lasts as long as that takes.
pub const fn transfer(right: AccessLevel, about: &'static str) -> RequestPolicy {
    policy(right, DeadlineClass::Transfer, Limit::LongCalls, about)
}

/// A request that operators may send at any time, without a login and without a limit.
pub const fn open(about: &'static str) -> RequestPolicy {
    policy(AccessLevel::None, DeadlineClass::Bounded, Limit::None, about)
}
