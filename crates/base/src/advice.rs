//! All advice that a node or a command gives an operator about a data directory.
//!
//! A directory that looks useless may be the last copy of the data, and operators follow advice in a hurry. So all
//! advice is kept here, where one test checks it: none destroys a directory, and advice that takes a directory out of
//! service says where else the data is. Messages elsewhere state the cause, and end with one of these strings.

use std::sync::OnceLock;

/// Defines the constants, and lists them for the test.
macro_rules! advice {
    ($($(#[$about:meta])+ $name:ident = $text:literal;)+) => {
        $($(#[$about])+ pub const $name: &str = $text;)+

        #[cfg(test)]
        const ALL: &[&str] = &[$($name),+];
    };
}

advice! {
    /// For a member whose directory cannot be used any more.
    MOVE_ASIDE = "If `bellwether status` shows a leader and a healthy majority without this node, move its DATA_DIR \
        aside and start it again: it rejoins and receives the data from the other nodes. Otherwise keep DATA_DIR as \
        it is, because `bellwether recover` needs it";

    /// For such a directory if no other node can have the data.
    SALVAGE = "This node is the only voter of its cluster, so keep DATA_DIR as it is. Put the right files back, or \
        make a new directory with `bellwether recover`, which salvages the remaining data, or from a backup";

    /// For a node whose database is corrupt, and that knows other members.
    START_A_HEALTHY_MEMBER = "The repair needs a running member that has an intact database and this version: start or \
        upgrade one, and then start this node again";

    /// For a node that has repaired its database.
    AFTER_REPAIR = "Check that machine's disk and memory. The node no longer needs state.redb.damaged, so you can \
        move that one file elsewhere";

    /// For a directory in which only the identity is missing.
    PUT_IDENTITY_BACK = "Put that file back if you have it";

    /// For nodes that have come back without their data, if the remaining ones are no majority.
    RECOVER = "If a disk is only not mounted, or DATA_DIR is wrong, correct that and restart the node. If the disks \
        are lost, keep the remaining directories, because they have the only copy of the data: stop all nodes, and \
        make a new cluster from those directories with `bellwether recover`, or from a backup with \
        `bellwether snapshot restore`";

    /// For a node that refuses clients because the nodes have different histories.
    CHOOSE_A_HISTORY = "`bellwether doctor` shows the command for each choice, none of which loses any files";

    /// For a node whose history is being discarded, if the operator cannot log in to it.
    WITHOUT_ITS_PASSWORD = "If you lack that password, stop the node, move its DATA_DIR aside, and start it again. \
        Keep what you move: no other node may have its writes";

    /// For a restored node that none of its peers has joined.
    AWAIT_PEERS = "it serves alone since its restore: start the other nodes, with --join and the URL of this node";

    /// The beginning of the reason why a read replica is not ready as a voter.
    IS_LEARNER = "this node is a learner";

    /// For nodes without a cluster, if the only data is that which a former member has left in a subdirectory.
    RESTORE_KEPT_DATA = "Start a node that still has the cluster. If there is none, make a backup of that \
        subdirectory with `bellwether snapshot save FILE --data-dir SUBDIRECTORY`, and restore it. To begin without \
        data instead, move the subdirectory out of DATA_DIR";

    /// For a node whose files were deleted or moved while it ran.
    DIRECTORY_DISPLACED = "If DATA_DIR was moved or unmounted, put it back before you start this node again. \
        Otherwise a member of a cluster rejoins and receives the data from the other nodes, but a single node has \
        lost its data: restore a backup with `bellwether snapshot restore`";

    /// For a full disk.
    FREE_SPACE = "Free some space outside of DATA_DIR, or enlarge the disk, and start the node again: it has all \
        acknowledged writes";

    /// For a node in alarm that has entries which the cluster has lost.
    COPY_FIRST = "Stop this node and copy its DATA_DIR before anything else: perhaps no other node has these entries";

    /// For a node in alarm that may be the one with the right data.
    AWAIT_MAJORITY = "Start the nodes that are down: the next comparison with a majority decides. Keep every \
        DATA_DIR as it is until then. In a cluster of two there is no majority: see docs/guides/recovery.md";

    /// For a directory whose restore was interrupted.
    RESTORE_AGAIN = "run `bellwether snapshot restore` or `bellwether recover` again, or choose another DATA_DIR to \
        start without the backup";

    /// For the directory of a member that was removed.
    JOIN_AGAIN = "To add it as a new member, start it with another DATA_DIR and --join";

    /// For a directory of `bellwether up` in which a file is missing.
    PUT_BACK_OR_SALVAGE = "put that file back, or salvage the data with `bellwether recover`";

    /// For a node whose etcd has run again after the takeover.
    ETCD_RAN_AGAIN = "To continue with this node's data, move etcd's directory `member` aside. To take over etcd's \
        newer data, stop all nodes, and move DATA_DIR aside on each. Keep what you move: etcd's has the writes that \
        it got since the takeover, and DATA_DIR has those of this cluster";

    /// For a node that has data of its own beside that of etcd, which may be a restore.
    ETCD_DATA_IGNORED = "If the node serves the data that you want, move `member` elsewhere, which ends this warning. \
        To go back to a backup that you have just restored there, stop all nodes, move DATA_DIR aside on each, start \
        them again, and then move `member` elsewhere. Keep what you move, because it has the later writes";

    /// For a node whose etcd has writes that the cluster did not take over.
    ETCD_HAS_MORE = "To keep those writes, stop all nodes, move their DATA_DIR aside, and start them again. To give \
        them up, move etcd's directory `member` aside, and start this node with --join. Keep what you move, because \
        it has writes that the other side lacks";

    /// For a node that waits for the member of etcd with the newest data.
    ETCD_MEMBER_LOST = "If it is lost for good, move DATA_DIR of this node aside, and start it again. Keep etcd's \
        own files, from which the node takes the data";
}

/// The data directory of a process that was started with the flags of etcd.
pub static ETCD_FLAGS_DATA_DIR: OnceLock<String> = OnceLock::new();

/// Rewrites the settings in a message of a node as the flags that its command takes.
pub fn for_this_command(message: String) -> String {
    ETCD_FLAGS_DATA_DIR.get().map(|dir| with_etcd_flags(&message, dir)).unwrap_or(message)
}

fn with_etcd_flags(message: &str, data_dir: &str) -> String {
    // The first match counts.
    let phrases = [
        ("another DATA_DIR", "another --data-dir"),
        ("own DATA_DIR", "own --data-dir"),
        ("DATA_DIR", data_dir),
        ("NODE_ID", "--name"),
        ("ADVERTISE_URL", "--initial-advertise-peer-urls"),
        ("--join http", "--initial-cluster-state=existing and an --initial-cluster that has http"),
        ("--join", "--initial-cluster-state=existing"),
        ("instead of PEERS", "among its members"),
        ("list only the other nodes in PEERS", "check --name and --initial-cluster"),
        ("PEERS or BELLWETHER_JOIN", "--initial-cluster"),
        ("PEERS", "--initial-cluster"),
    ];

    let (mut rewritten, mut rest) = (String::new(), message);
    while let Some(next) = rest.chars().next() {
        // A path or a quotation may contain the same letters.
        let begins_word = rewritten.is_empty() || rewritten.ends_with([' ', '(']);
        let phrase = phrases.into_iter().find(|(ours, _)| begins_word && rest.starts_with(ours));
        let unchanged = &rest[..next.len_utf8()];
        let (ours, theirs) = phrase.unwrap_or((unchanged, unchanged));
        rewritten.push_str(theirs);
        rest = &rest[ours.len()..];
    }
    rewritten
}

#[cfg(test)]
mod tests {
    use super::{ALL, with_etcd_flags};

    #[test]
    fn advice_for_etcd_names_only_its_flags() {
        for advice in ALL.iter().map(|advice| with_etcd_flags(advice, "a.etcd/bellwether")) {
            assert!(
                !["DATA_DIR", "NODE_ID", "PEERS", "--join"].iter().any(|it| advice.contains(it)),
                "{advice}"
            );
        }
        let rewritten = with_etcd_flags("ETCD_DATA_DIR: set NODE_ID=ä (DATA_DIR/log)", "x PEERS");
        assert_eq!(rewritten, "ETCD_DATA_DIR: set --name=ä (x PEERS/log)");
    }

    #[test]
    fn no_advice_destroys_the_last_copy() {
        for advice in ALL.iter().map(|advice| advice.to_lowercase()) {
            let words: Vec<&str> = advice.split(|c: char| !c.is_alphabetic()).collect();
            for destroys in ["delete", "remove", "empty", "erase", "wipe", "clear", "rm", "overwrite"] {
                assert!(!words.contains(&destroys), "{destroys}: {advice}");
            }
            assert!(
                !words.contains(&"aside") || words.contains(&"keep"),
                "it does not say what to keep: {advice}"
            );
            assert!(!advice.contains("data_dir from a backup"), "a node must not start on a copy: {advice}");
        }
    }
}
