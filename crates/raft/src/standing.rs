//! Publishes this node's *standing*: its vote, its role, its leader and the membership.
//!
//! Several tasks sleep until one of these changes. openraft has a channel for them, but it also carries the time of the
//! leader's last message. On a follower, it would thus wake all those tasks twice for each write, which costs as much
//! as the write itself. So only one task listens to it, and passes on the real changes.

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::watch;

use super::types::TypeConfig;

pub(crate) type Standing = RaftServerMetrics<TypeConfig>;

/// The channel closes when the engine has stopped.
pub(crate) fn follow(mut metrics: WatchReceiverOf<TypeConfig, Standing>) -> watch::Receiver<Standing> {
    let (sender, receiver) = watch::channel(without_contact(&metrics.borrow_and_update()));
    tokio::spawn(async move {
        while metrics.changed().await.is_ok() {
            let new = without_contact(&metrics.borrow_and_update());
            if *sender.borrow() != new {
                sender.send_replace(new);
            }
        }
    });
    receiver
}

fn without_contact(metrics: &Standing) -> Standing {
    Standing { last_leader_contact: None, ..metrics.clone() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::ServerState;
    use openraft::async_runtime::watch::WatchSender;
    use openraft::metrics::SerdeInstant;
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use crate::types::RaftVote;

    #[tokio::test]
    async fn a_message_of_the_leader_is_no_change() {
        let first = Standing {
            id: 1,
            vote: RaftVote::new_committed(1, 2),
            state: ServerState::Follower,
            current_leader: Some(2),
            last_leader_contact: None,
            membership_config: Arc::default(),
            committed_membership_config: Arc::default(),
        };
        let (engine, metrics) = TypeConfig::watch_channel(first.clone());
        let mut standing = follow(metrics);

        let last_leader_contact = Some(SerdeInstant::new(TypeConfig::now()));
        engine.send(Standing { last_leader_contact, ..first.clone() }).expect("it listens");
        tokio::task::yield_now().await;
        assert!(!standing.has_changed().expect("it runs"));

        engine.send(Standing { current_leader: None, ..first }).expect("it listens");
        tokio::task::yield_now().await;
        assert!(standing.has_changed().expect("it runs"));
        assert_eq!(standing.borrow_and_update().current_leader, None);

        drop(engine);
        assert!(standing.changed().await.is_err());
    }
}
