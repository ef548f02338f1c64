//! Messages show other people's text as text, and say what to do next.

use super::user::User;
use crate::support::{Cluster, NO_SECRET, Up, WAIT_TIMEOUT, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn no_command_passes_an_escape_sequence_to_the_terminal() {
    let user = User::new().await;
    // The first sets the window's title, and the second is the short form of a sequence that clears the screen.
    let (name, json) = ("x\u{1b}]0;title\u{7}\u{9b}2J", "\"x\\u001b]0;title\\u0007\u{9b}2J\"");
    user.write("name", name);
    user.write("a.tmpl", "{% for key in list('x') %}{{ key.key }} {{ key.value }}{% endfor %}");
    user.write("a.json", format!("{{{json}: 1}}"));
    user.put(name, json).await;
    user.put(&format!("{name}/below"), json).await;
    let prepare = "N=$(cat name); L=$(bellwether lease grant --ttl 1h); echo $L > lease; bellwether put \"$N-2\" 1 --lease $L
        bellwether user add \"$N\" --no-password; bellwether role add \"$N\"; bellwether user grant-role \"$N\" \"$N\"
        bellwether role grant-permission \"$N\" read \"$N\"";
    user.run_ok(&format!("set -e; {prepare}")).await;

    for command in [
        "get \"$N\" -o raw",
        "get \"$N\"",
        "get \"$N\" --json",
        "get x --prefix",
        "get \"$N-none\"",
        "ls",
        "ls --output raw",
        "du",
        "history \"$N\"",
        "txn --if-absent \"$N\" --else-get \"$N\"",
        "export --flat",
        "export --output jsonl",
        "import a.json --dry-run",
        "import a.json --prefix \"$N\"",
        "template a.tmpl",
        "lease show $(cat lease)",
        "lock \"$N\" --show --json",
        "elect \"$N\" --show",
        "user list",
        "user get \"$N\"",
        "role list",
        "role get \"$N\"",
        "role delete \"$N\"",
        "put \"$N-2\" 2 --json",
        "revert \"$N-2\"",
        "revert --prefix x --at 1 --dry-run",
    ] {
        let mut terminal = user.terminal(&format!("N=$(cat name); bellwether {command}; echo the-end"));
        let screen = terminal.until("the-end").await;
        assert!(
            !screen.contains(['\u{7}', '\u{9b}']) && !screen.contains("\u{1b}]"),
            "{command}: {screen:?}"
        );
        assert!(screen.contains("title"), "{command}: {screen:?}");
    }
    let screen = user.terminal("exec bellwether watch x --prefix --initial").until("waiting").await;
    assert!(screen.contains("title") && !screen.contains(['\u{7}', '\u{9b}']), "{screen:?}");
    assert_eq!(user.run_ok("bellwether get \"$(cat name)\" -o raw").await.out, name, "a pipe gets the bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watched_status_is_redrawn_in_its_place() {
    let user = User::new().await;
    for colour in ["", "NO_COLOR=1"] {
        let mut terminal = user.terminal(&format!("{colour} exec bellwether status --watch"));
        // The cursor goes up, past the heading and the only node.
        let screen = terminal.until("\u{1b}[2A").await;
        assert!(screen.contains("leader") && !screen.contains("u001b"), "{screen:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_of_several_requests_reads_its_password_once() {
    let user = User::new().await;
    user.run_ok("echo secret | bellwether auth enable").await;
    let again = user.run_ok("echo secret | bellwether auth enable --user root --password-file -").await;
    assert!(again.stderr.contains("keeps its password"), "{again:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_auth_enable_leaves_no_password_behind() {
    let user = User::of(Cluster::started(3, &[NO_SECRET]).await);
    let refused = user.run("echo first | bellwether auth enable").await;
    assert!(refused.stderr.contains("Copy one secret to all nodes"), "{refused:?}");
    assert_eq!(user.run_ok("bellwether user list").await.out, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_says_when_a_value_comes_back_without_its_ttl() {
    let user = User::new().await;
    let revoke = "lease revoke $(bellwether get k --json | sed 's/.*\"lease\":\"\\([0-9a-f]*\\).*/\\1/')";
    for (second, is_told) in
        [(revoke, true), ("put k 2", false), ("del k", false), ("put k 2 --ttl keep", false)]
    {
        user.run_ok(&format!("bellwether put k 1 --ttl 100s && bellwether {second}")).await;
        let reverted = user.run_ok("bellwether revert k").await;
        assert_eq!(reverted.stderr.contains("had a time to live"), is_told, "{second}: {reverted:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn suggested_flags_can_be_pasted() {
    let user = User::new().await;
    for name in ["a b;touch ran", "it's $(touch ran)x", "-a", "a\u{1b}b"] {
        user.write("name", name);
        user.put(&format!("{name}/key"), "1").await;
        let after = |text: &str, start: &str| text.split_once(start).expect(text).1.trim_end().to_owned();

        let exported = user.run_ok("bellwether export --file a.json -- \"$(cat name)/\"").await;
        let refused = user.run("bellwether import a.json --prefix=\"$(cat name)\"").await;
        for flag in [after(&exported.out, "to import with "), after(&refused.stderr, "hint: write ")] {
            let ran = user.run_ok(&format!("bellwether import a.json {flag}")).await;
            assert_eq!(ran.out, "0 added, 0 changed, 0 removed, 1 unchanged\n", "{flag}");
        }

        if !name.starts_with('-') {
            let _watch = user.start("exec bellwether watch \"$(cat name)\" 2> told");
            let hint = after(&user.wait_for("told").await, "for the 1 key below it, watch ");
            assert_eq!(user.run_ok(&format!("rm told; printf %s {hint}")).await.out, format!("{name}/"));
        }
        assert!(!user.path("ran").exists(), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_to_live_is_shown_and_so_is_its_removal() {
    let user = User::new().await;
    user.write("a.json", "{\"job\": 2}");
    let lease = "bellwether put job 1 --ttl 1h";
    user.run_ok(lease).await;
    for (read, out) in
        [("get job", "1\n"), ("get j --prefix", "job  1\n"), ("ls", "job  1\n"), ("ls --keys-only", "job\n")]
    {
        let ran = user.run_ok(&format!("bellwether {read}")).await;
        assert!(ran.out == out && ran.stderr.contains("\"job\" expires in 35"), "{read}: {ran:?}");
    }
    assert_eq!(user.run_ok("bellwether put job 2 --ttl keep; bellwether get job --json").await.stderr, "");

    for write in ["put job 2", "txn --put job=2", "import a.json"] {
        user.run_ok(lease).await;
        assert!(user.run_ok(&format!("bellwether {write}")).await.stderr.contains("time to live"), "{write}");
        assert_eq!(
            user.run_ok(&format!("bellwether {write}; bellwether get job")).await.stderr,
            "",
            "{write}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_transaction_names_its_conditions() {
    let user = User::new().await;
    user.put("a", "1").await;
    // The other branch changes the key, so it must be read as it was before.
    let flags = "--if-exists a --if-value a=2 --if-absent a --if-match a=99 --if-exists b --else-put a=2";
    let ran = user.run(&format!("bellwether txn {flags}")).await;
    let expected = "\
condition 2 does not hold: \"a\" has the value 1, but the condition needs 2
condition 3 does not hold: \"a\" exists
condition 4 does not hold: \"a\" has revision 2, but the condition needs 99
condition 5 does not hold: \"b\" does not exist
error: the conditions do not hold
";
    assert_eq!((ran.code, &*ran.out, &*ran.stderr), (Some(4), "", expected));

    let conditions =
        r#"{"key":"a","lease":null}, {"key":"a","is":">","version":5}, {"key":"b","is":"!=","value":null}"#;
    user.write("txn.json", format!("{{\"if\":[{conditions}]}}"));
    let expected = "\
condition 2 does not hold: \"a\" has version 2, but the condition needs more than 5
condition 3 does not hold: \"b\" does not exist
error: the conditions do not hold
";
    assert_eq!(user.run("bellwether txn txn.json").await.stderr, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn revert_names_a_revision_of_the_history() {
    let user = User::new().await;
    for (key, value) in [("a", "1"), ("other", "1"), ("a", "2"), ("other", "2"), ("new", "1")] {
        user.put(key, value).await;
    }
    assert_eq!(user.run_ok("bellwether revert a").await.out, "a has its value of revision 2 again\n");
    assert!(user.run_ok("bellwether history a").await.out.contains("\n2  "));
    assert_eq!(
        user.run_ok("bellwether revert new").await.out,
        "new was deleted, because it did not exist before revision 6\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn logging_out_needs_no_password() {
    let user = User::new().await;
    let ran = user.run_ok("BELLWETHER_USER=alice BELLWETHER_PASSWORD_FILE=gone bellwether login --out").await;
    assert!(ran.out.starts_with("Logged out"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_find_the_cluster_of_their_directory() {
    let up = Up::start(&[]).await;
    eventually(WAIT_TIMEOUT, || async {
        let table = up.run("env -u BELLWETHER_ENDPOINT bellwether status")?;
        let has_all = (1..=3).all(|node| table.contains(&format!("127.0.0.1:{}", up.port(node))));
        if has_all { Ok(()) } else { Err(table) }
    })
    .await;
}
