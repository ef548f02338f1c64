//! Released clients recognise some errors by their words, which a node must therefore keep.

use bellwether_base::error::Error;
use bellwether_base::proto::log::Unauthorized;
use bellwether_base::types::Role;
use bellwether_client::Cause;
use bellwether_client::internal::{is_leaderless, is_refusal, reason_of};

#[test]
fn clients_recognise_the_errors_of_a_node() {
    let why = "a reason".to_owned();
    for (error, expected) in [
        (Error::NotLeader { role: Role::Follower, leader: None }, [true, false, false]),
        (Error::NoQuorum { role: Role::Leader, why: why.clone() }, [true, false, false]),
        (Error::NotReady { why: why.clone() }, [false, true, false]),
        (Error::Stopping, [false, true, false]),
        (Error::from(Unauthorized::PermissionDenied), [false, false, true]),
        (Error::from(Unauthorized::AuthenticationFailed), [false; 3]),
        (Error::Unknown { why }, [false; 3]),
    ] {
        let text = error.to_string();
        assert_eq!(
            [
                is_leaderless(&text),
                is_refusal(&text),
                reason_of(text.clone()).cause() == Some(Cause::PermissionDenied)
            ],
            expected,
            "{text}"
        );
    }
}
