//! The recent changes of a prefix, from a node and from a backup.

use serde_json::{Value, json};

use super::user::User;

/// Revisions 2 to 6 write `c/0` to `c/4`, 7 changes a field, 8 is outside the prefix, and 9 deletes all five.
async fn after_a_mistake() -> User {
    let user = User::new().await;
    for number in 0..5 {
        user.put(&format!("c/{number}"), r#"{"port":1}"#).await;
    }
    user.put("c/2", r#"{"port":2}"#).await;
    user.put("d", "null").await;
    user.run_ok("bellwether del --prefix c/ --yes").await;
    user
}

async fn changes(user: &User, flags: &str) -> Vec<Value> {
    let printed = user.run_ok(&format!("bellwether history --prefix --output json {flags}")).await;
    serde_json::from_str(&printed.out).expect("a list")
}

fn revisions(changes: &[Value]) -> Vec<u64> {
    changes.iter().map(|change| change["revision"].as_u64().expect("a revision")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_notes_lead_through_all_changes_of_a_prefix() {
    let user = after_a_mistake().await;
    user.run_ok("bellwether snapshot save b.db").await;

    for source in ["", "--from b.db"] {
        let mut lines = Vec::new();
        let mut before = String::new();
        loop {
            let page =
                user.run_ok(&format!("bellwether history --prefix c/ --limit 2 {source} {before}")).await;
            for line in page.out.lines().skip(1) {
                let cells: Vec<_> = line.split_whitespace().collect();
                lines.push(format!("{} {}", cells[0], cells[2..].join(" ")));
            }
            let Some((_, advice)) = page.stderr.split_once("add ") else {
                assert!(page.stderr.contains("beginning of the history"), "{}", page.stderr);
                break;
            };
            before = advice.split(';').next().expect("a flag").to_owned();
        }

        let deleted = (0..5).rev().map(|n| format!("9 c/{n} deleted"));
        let created = (0..5).rev().map(|n| format!(r#"{} c/{n} {{"port":1}}"#, n + 2));
        let expected: Vec<_> = deleted.chain(["7 c/2 port 1 → 2".to_owned()]).chain(created).collect();
        assert_eq!(lines, expected, "{source}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_same_changes_as_its_node() {
    let user = after_a_mistake().await;
    // The lock has the revisions 10 and 11. Revision 12 gives a permanent key a lease, and 13 only replaces that.
    user.run_ok("bellwether lock job -- true; bellwether put d 1 --ttl 1h; bellwether put d 2 --ttl 1h")
        .await;
    user.run_ok("bellwether snapshot save b.db").await;

    for (flags, expected) in [
        ("'' --limit 5", &[13, 12, 11, 10, 9][..]),
        ("'' --limit 2 --skip-leased", &[12, 9]),
        ("c/ --at 8 --limit 2", &[7, 6]),
        ("c/ --at 8 --before 3", &[2]),
        ("nothing/", &[]),
    ] {
        let listed = changes(&user, flags).await;
        assert_eq!(revisions(&listed), expected, "{flags}");
        assert_eq!(listed, changes(&user, &format!("{flags} --from b.db")).await, "{flags}");
    }
    assert_eq!(changes(&user, "d").await[1]["previous"], json!({"value": null}));
    user.terminal("bellwether history --prefix d").until("1 (was null) (expires with its lease)").await;

    user.run_ok("bellwether compact --at 8 --yes").await;
    assert_eq!(revisions(&changes(&user, "c/2").await), [9, 7]);
    assert!(user.run_ok("bellwether history --prefix c/").await.stderr.contains("compacted at revision 8"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_counts_the_rest_of_its_revision() {
    let user = after_a_mistake().await;
    let page = user.node.get(0, "/v1/history/c/?prefix&group&excerpts&limit=2").await.expect(200).json();
    let rows = page["versions"].as_array().expect("rows");
    assert_eq!(revisions(rows), [9, 9, 9, 7]);
    assert_eq!(rows[2]["omitted"], json!({"changes": 2, "deletions": 2}));
    assert_eq!((&rows[3]["excerpt"], rows[3].get("value")), (&json!("port 1 → 2"), None));
    assert_eq!(page["cursor"], "7");

    for query in ["c/1?group", "c/?prefix&cursor=9.x", "?prefix=c/"] {
        user.node.get(0, &format!("/v1/history/{query}")).await.expect(400);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_only_the_changes_of_readable_keys() {
    let user = after_a_mistake().await;
    user.run_ok(
        "echo secret > password; bellwether user add bob < password; bellwether role add reader
         bellwether role grant-permission reader read c/ --prefix; bellwether role grant-permission reader read d
         bellwether user grant-role bob reader; bellwether auth enable < password",
    )
    .await;

    let login = "--user bob --password-file password";
    assert_eq!(changes(&user, &format!("c/ {login}")).await.len(), 11);
    for prefix in ["''", "c", "d"] {
        let refused = user.run(&format!("bellwether history --prefix {prefix} {login}")).await;
        assert!(refused.out.is_empty() && refused.stderr.contains("permission denied"), "{}", refused.stderr);
    }
}
