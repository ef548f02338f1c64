//! Keeps authentication and members apart where any client could pose as a member.
//!
//! A member receives all keys, without a login. So if members prove nothing, and use the port of the clients
//! ([`Config::lets_clients_pose_as_members`]), a node has either authentication or other members:
//!
//! - With authentication, it serves no call for members, and adds no member.
//! - With other members, it does not turn authentication on.
//! - If its data has both, it does not start.

use prost::Message;

use crate::config::Config;
use bellwether_base::proto::log::Membership;
use bellwether_store::AppliedState;

/// The refusal of a member, or of a call for members.
pub const ACCEPTS_NO_MEMBERS: &str = "authentication is on, and without a cluster secret, this cluster cannot tell \
    members from clients, so it accepts no members. Copy one secret to all nodes, name its file in \
    BELLWETHER_CLUSTER_SECRET_FILE, then restart them together";

/// The refusal to turn authentication on.
pub(crate) const CANNOT_AUTHENTICATE: &str = "without a cluster secret, anybody could join this cluster and receive all \
    keys, so authentication stays off. Copy one secret to all nodes, name its file in \
    BELLWETHER_CLUSTER_SECRET_FILE, then restart them together";

const CANNOT_START: &str = "authentication is on, but without a cluster secret, anybody could join this cluster and \
    receive all keys. Copy one secret to all nodes, such as the output of `openssl rand -base64 32`, name its file \
    in BELLWETHER_CLUSTER_SECRET_FILE, then restart them together";

/// Fails if a node with these settings must not start with this state.
pub(crate) fn check_start(config: &Config, state: &AppliedState) -> Result<(), &'static str> {
    let has_others = || Membership::decode(&*state.membership.bytes).is_ok_and(|all| all.members.len() > 1);
    match config.lets_clients_pose_as_members() && state.users.auth_enabled() && has_others() {
        true => Err(CANNOT_START),
        false => Ok(()),
    }
}
