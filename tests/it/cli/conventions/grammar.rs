//! One grammar for all commands, and pointers for the habits of other tools. The unit tests of `ui/grammar.rs` walk
//! the whole tree.

use serde_json::{Value, json};

use super::user::User;
use crate::security::users::enable_auth;

async fn as_json(user: &User, command: &str) -> Value {
    let ran = user.run_ok(&format!("bellwether -o json {command}")).await;
    serde_json::from_str(&ran.out).unwrap_or_else(|error| panic!("{command}: {error}: {ran:?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_result_is_one_json_value() {
    let user = User::new().await;
    user.write("keys.toml", "a = 1\nb = 2\n");
    for (command, field, expected) in [
        ("put k/a 0", "/revision", json!(2)),
        ("incr k/n", "/value", json!(1)),
        (
            "import keys.toml --into k/ --dry-run",
            "/0",
            json!({"action": "change", "key": "k/a", "from": "0", "to": "1"}),
        ),
        ("import keys.toml --into k/", "/added", json!(1)),
        ("export --prefix k/", "/b", json!(2)),
        ("revert --prefix k/ --at 3 --dry-run", "/1/action", json!("delete")),
        ("revert --prefix k/ --at 3", "/deleted", json!(1)),
        ("revert k/a", "/key", json!("k/a")),
        ("del --prefix k/", "/deleted", json!(2)),
        ("compact --yes --at 2", "/revision", json!(2)),
        ("status", "/0/role", json!("leader")),
        ("lease grant", "/ttl", json!(30)),
        ("snapshot save backup.db", "/file", json!("backup.db")),
        ("alarm disarm", "/cleared", json!(0)),
        ("upgrade finish", "/rollbackPossible", json!(false)),
        ("auth status", "/enabled", json!(false)),
        ("user add bob --no-password", "/message", json!("User bob added")),
        ("user list", "", json!(["bob"])),
        ("role list", "", json!([])),
    ] {
        let printed = as_json(&user, command).await;
        assert_eq!(printed.pointer(field), Some(&expected), "{command}: {printed}");
    }
    assert!(
        user.run_ok("bellwether status --json").await.out.starts_with('{'),
        "it keeps one object in each line"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_lists_the_keys_and_changes_nothing() {
    let user = User::new().await;
    let lease = user.run_ok("bellwether lease grant --ttl 1h").await.out;
    user.run_ok(&format!("bellwether put k/a 1 && bellwether put k/b 2 --lease {lease}")).await;
    user.write(
        "txn.json",
        r#"{"then": [{"deletePrefix": "k/"}, {"put": "n", "value": "x", "encoding": "text"}]}"#,
    );
    let other = User::new().await;
    other.run_ok("bellwether put k/a --raw one && bellwether put k/c 3").await;

    for (command, code, expected) in [
        ("del --prefix k/", 0, "- k/a\n- k/b\n2 keys would be deleted\n"),
        ("del k/a", 0, "- k/a\n1 key would be deleted\n"),
        ("txn --put a=1 --delete a", 2, ""),
        ("txn --else-put a=1 --else-put a=2 --if-absent a", 2, ""),
        (&format!("lease revoke {}", lease.trim()), 0, "- k/b\n1 key would be deleted\n"),
        ("compact", 0, "the history before revision 3 would be deleted\n"),
        ("txn txn.json", 0, "- k/a\n- k/b\n+ n  x (plain text)\n3 keys would be written or deleted\n"),
        (
            "txn --if-absent k/a --delete k/b --else-put k/a=5",
            4,
            "~ k/a  1 -> 5\n1 key would be written or deleted\n",
        ),
        (
            &format!("import --etcd {} k/ --delete", other.node.url(0)),
            0,
            "~ k/a  1 -> one (plain text)\n- k/b\n+ k/c  3\n1 added, 1 changed, 1 removed, 0 unchanged\n",
        ),
    ] {
        let ran = user.run(&format!("bellwether {command} --dry-run")).await;
        assert_eq!((ran.code, ran.out.as_str()), (Some(code), expected), "{command}: {ran:?}");
    }
    assert_eq!(as_json(&user, "status").await[0]["revision"], 3);
    assert_eq!(user.run_ok("bellwether get k/a --revision 2").await.out, "1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_likely_mistake_gets_a_pointer() {
    let user = User::new().await;
    user.put("app/a", "1").await;
    for (command, code, pointer) in [
        ("lock list", 2, "lock --list"),
        ("ls 'app/*'", 0, "--prefix app/"),
        ("del --prefix 'app/*'", 0, "--prefix app/"),
        ("get 'app/*'", 3, "--prefix app/"),
        ("get app/ --keys-only", 2, "bellwether ls"),
        ("user add bob:secret", 2, "NAME:PASSWORD"),
        ("snapshot save --every 30M /dev/null/dir", 2, "such as 30m"),
    ] {
        let ran = user.run(&format!("bellwether {command}")).await;
        assert!(ran.code == Some(code) && ran.stderr.contains(pointer), "{command}: {ran:?}");
        assert!(!ran.stderr.contains("secret"), "{ran:?}");
    }
    for (path, pointer) in
        [("/ui", "console is at /"), ("/ui/", "console is at /"), ("/v1/kv/x", "/key/NAME")]
    {
        let reply = user.node.get(0, path).await.expect(404).text();
        assert!(reply.contains(pointer), "{path}: {reply}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_names_the_permission_and_no_password() {
    let user = User::new().await;
    user.run_ok("echo other | bellwether user add a:b").await;
    let lease = user.run_ok("bellwether lease grant --ttl 1h").await.out;
    user.run_ok(&format!("bellwether put secret-name 1 --lease {lease}")).await;
    enable_auth(&user.node, &[("alice", "READ", "app/", "app0")]).await;
    user.run_ok("echo other | bellwether login --user a:b --password-file -").await;
    let mut terminal = user.terminal("bellwether login --user a:b");
    terminal.until("type the password").await;
    terminal.press("other\n").await;
    assert_eq!(terminal.exit_code().await, Some(0));

    for (command, needs) in [
        ("get db/x", r#"the permission to read the key "db/x""#),
        ("put app/x 1", r#"the permission to write the key "app/x""#),
        ("ls db/", r#"the permission to read all keys with the prefix "db/""#),
        ("txn --get app/a --delete app/b", r#"the permission to write the key "app/b""#),
        ("snapshot save backup.db", "the role root"),
        ("lease list", "read every key of the lease"),
        (&format!("lease show {lease}"), "read every key of the lease"),
        (&format!("lease revoke {lease}"), "write every key of the lease"),
    ] {
        let ran = user.run(&format!("bellwether --user alice:alice {command}")).await;
        assert!(ran.code == Some(7) && ran.stderr.contains(needs), "{command}: {ran:?}");
        assert!(!ran.stderr.contains(":alice") && !ran.stderr.contains("secret-name"), "{ran:?}");
    }
    let wrong = user.run("bellwether --user root:hunter2 get a").await;
    assert!(wrong.code == Some(7) && !wrong.stderr.contains("hunter2"), "{wrong:?}");
}
