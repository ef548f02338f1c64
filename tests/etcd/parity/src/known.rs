//! The intended differences between Bellwether and etcd, each with its reason.
//!
//! This is the only list of them. Comparisons rewrite the outputs that it names, and
//! `docs/reference/etcd-compatibility.md` shows it (a test checks that).

use regex_lite::Regex;

/// An intended difference.
pub struct Known {
    /// The difference, in the words of the page.
    pub what: &'static str,
    /// The reason, in the words of the page.
    pub why: &'static str,
    /// The rules that make outputs with this difference equal. Empty if no comparison shows the difference.
    rewrites: &'static [Rewrite],
}

/// A rule that is applied to the outputs of both sides.
struct Rewrite {
    /// The rule applies only to the outputs of lines, or of kinds of request, that contain this text.
    of: &'static str,
    pattern: &'static str,
    with: &'static str,
}

/// A rule that excludes these outputs from the comparison.
const fn all(of: &'static str) -> Rewrite {
    Rewrite { of, pattern: r"(?s).*", with: "" }
}

pub const KNOWN: &[Known] = &[
    Known {
        what: "If a user without a password tries to log in with one, the error is the same as for a wrong \
               password.",
        why: "etcd's error reveals that the user exists, and has no password.",
        rewrites: &[all("--user card:x")],
    },
    Known {
        what: "A node without a leader accepts a login, by the users that it knows.",
        why: "Operators need to log in during an outage. etcd refuses.",
        rewrites: &[],
    },
    Known {
        what: "If a client has not logged in, it gets this error first, whatever else is wrong with its \
               request.",
        why: "Each request begins with the check of its login. etcd may report another error, and answers a \
              transaction without operations.",
        rewrites: &[],
    },
    Known {
        what: "To read a range that ends before it starts, and so has no keys, a user needs the permission to \
               read its first key.",
        why: "In etcd, it depends on the user's other permissions, too.",
        rewrites: &[],
    },
    Known {
        what: "A role's permissions that begin at the same key are listed by the end of their range, and a grant \
               always replaces the one with the same range.",
        why: "etcd lists them in the order of their grants, and may keep the old one beside the new.",
        rewrites: &[],
    },
    Known {
        what: "A watch ends with `permission denied` when its user may no longer read its keys.",
        why: "etcd checks the permission only when the watch is created.",
        rewrites: &[],
    },
    Known {
        what: "The JSON gateway serves clients that show a certificate, but does not use its common name as \
               the user. Log in with a token.",
        why: "etcd does not use the common name there either, and answers all such requests with 400.",
        rewrites: &[],
    },
    Known {
        what: "A new member begins to vote when it has all data. Until then, no majority needs it.",
        why: "So you can add it before it starts, and while other members are down. In etcd, it counts at \
              once.",
        rewrites: &[],
    },
    Known {
        what: "Over JSON, a learner also answers the calls for users, roles and alarms, and lists and revokes \
               leases.",
        why: "The command line and the web console make these calls on every node. A learner refuses all other \
              calls that it refuses in etcd.",
        rewrites: &[],
    },
    Known {
        what: "`RangeStream` with a field to sort by, but without an order, sorts all keys by that field.",
        why: "etcd sorts each part of the stream alone. So it sends some keys twice and others not at all.",
        rewrites: &[],
    },
    Known {
        what: "No request can clear an alarm that a node raised itself: `NOSPACE` on a full disk, `CORRUPT` \
               when its data differs.",
        why: "The alarm ends with its cause. Alarms that an operator raised work as in etcd.",
        rewrites: &[],
    },
    Known {
        what: "After a change of the leader, a lease keeps the time that it had left.",
        why: "The clock of the leases is replicated. In etcd, each lease gets its whole time again, so a lock \
              whose owner is gone is held longer.",
        rewrites: &[],
    },
    Known {
        what: "`HashKV` returns another hash for the same keys.",
        why: "The hash is for comparing the members of one cluster. It is computed like the state hash, which \
              the nodes compare by themselves.",
        rewrites: &[Rewrite { of: "hashkv", pattern: r"ADDRESS, \d+", with: "ADDRESS, HASH" }],
    },
    Known {
        what: "With `keys_only`, the reply has the lease of each key.",
        why: "etcd returns the lease if it sorts by value, and 0 otherwise.",
        rewrites: &[],
    },
    Known {
        what: "A WebSocket takes no token from a cookie.",
        why: "Browsers send cookies with the requests of any page.",
        rewrites: &[],
    },
    Known {
        what: "An error over JSON also has the fields of etcd 3.5: `error`, and in a stream `grpc_code`, \
               `http_code` and `http_status`.",
        why: "Clients such as Patroni read them.",
        rewrites: &[Rewrite { of: "/v3/", pattern: r#""error":"[^"]*","#, with: "" }],
    },
    Known {
        what: "`/version` also has the field `bellwether`.",
        why: "It is the version of Bellwether.",
        rewrites: &[Rewrite { of: "/version", pattern: r#","bellwether":"[^"]*""#, with: "" }],
    },
    Known {
        what: "A transaction can delete all keys from a certain one on, and then put one of them with \
               `ignore_value` or `ignore_lease`. The key then has an empty value, or no lease.",
        why: "etcd ends with a panic, and again at each start.",
        rewrites: &[],
    },
    Known {
        what: "A watch from the compacted revision also gets the deletions of that revision. If a watch \
               begins before it, the response that cancels the watch has the reason, and the revision of the \
               store.",
        why: "These deletions are kept until the next compaction, so a client that resumes there misses \
              nothing. etcd may have removed them. It sends no reason, and the revision 0.",
        rewrites: &[Rewrite {
            of: "watched events",
            pattern: r#"(?s)(ended: Some\(.*?revision: )\d+(,.*?compact_revision: )\d+(,\s+cancel_reason: )"[^"]*""#,
            with: "${1}0${2}0${3}",
        }],
    },
    Known {
        what: "When the server has cancelled a watch, a request to cancel it gets no response, and its id can \
               be used again.",
        why: "etcd keeps the watch, and sends `canceled` a second time.",
        rewrites: &[],
    },
    Known {
        what: "`Downgrade` refuses every version.",
        why: "In etcd, it prepares the files for an older version of etcd. Bellwether has no such files.",
        rewrites: &[],
    },
    Known {
        what: "If a backup of ours is restored in etcd, authentication stays on, but the passwords that Bellwether has set do not work.",
        why: "etcd cannot check our password hashes. \
              [Give root a password](../guides/migrating-from-etcd.md#keep-the-writes) when you save the backup.",
        rewrites: &[],
    },
];

/// Whether Bellwether refused a client without a login, where etcd checked the request first.
pub fn asks_earlier(bellwether: &str, etcd: &str, is_user_get_of_nobody: bool) -> bool {
    let refusals = [
        "InvalidArgument: etcdserver: user name is empty",
        "Unauthenticated: etcdserver: invalid auth token",
    ];
    let is_answer_to_nothing = etcd.starts_with("Txn(") && etcd.contains("\n        responses: [],");
    // etcd lets users ask for themselves, and takes a client without a login for the user with the empty name.
    let is_nameless_user =
        is_user_get_of_nobody && etcd == "FailedPrecondition: etcdserver: user name not found";
    refusals.iter().any(|refusal| bellwether.starts_with(refusal))
        && (etcd.starts_with("InvalidArgument: ") || is_answer_to_nothing || is_nameless_user)
}

/// Rewrites known differences, so that the outputs become equal.
pub fn rewrite(of: &str, output: &str) -> String {
    let mut output = output.to_owned();
    let rewrites = KNOWN.iter().flat_map(|known| known.rewrites);
    for rewrite in rewrites.filter(|rewrite| of.contains(rewrite.of)) {
        if let Ok(pattern) = Regex::new(rewrite.pattern) {
            output = pattern.replace_all(&output, rewrite.with).into_owned();
        }
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = include_str!("../../../../docs/reference/etcd-compatibility.md");

    #[test]
    fn the_page_has_every_difference() {
        for Known { what, why, .. } in KNOWN {
            assert!(PAGE.contains(&format!("| {what} | {why} |")), "the page lacks: | {what} | {why} |");
        }
    }

    #[test]
    fn the_page_has_no_other_differences() {
        let rows = PAGE.split("## Differences from etcd").nth(1).and_then(|rest| rest.split("\n## ").next());
        let rows = rows.unwrap_or_default().lines().filter(|line| line.starts_with("| ")).count();
        assert_eq!(rows, KNOWN.len() + 1, "a row for each, and the head");
    }

    #[test]
    fn only_a_transaction_without_operations_may_pass_without_a_login() {
        use bellwether_etcd_api::etcdserverpb::{ResponseOp, TxnResponse, response_op::Response};

        let empty = TxnResponse::default();
        let nested = ResponseOp { response: Some(Response::ResponseTxn(empty.clone())) };
        let full = TxnResponse { responses: vec![nested], ..TxnResponse::default() };
        for (reply, is_known) in [(empty, true), (full, false)] {
            let shown = format!("{:#?}", Some(reply)).replacen("Some", "Txn", 1);
            let refusal = "InvalidArgument: etcdserver: user name is empty";
            assert_eq!(asks_earlier(refusal, &shown, false), is_known, "{shown}");
        }
    }

    #[test]
    fn every_pattern_is_one() {
        for rewrite in KNOWN.iter().flat_map(|known| known.rewrites) {
            assert!(Regex::new(rewrite.pattern).is_ok(), "{}", rewrite.pattern);
        }
    }
}
