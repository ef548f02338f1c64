//! Values that are not JSON, as etcd's applications store them, keep their bytes.

use super::user::User;
use crate::support::{Request, WAIT_TIMEOUT, eventually};

async fn stored(user: &User, key: &str) -> String {
    let read = Request::get(format!("/key/{key}")).header("accept", "application/octet-stream");
    user.node.ask(0, read).await.expect(200).text()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_of_an_export_changes_only_the_edited_value() {
    let user = User::new().await;
    // These names are the same in every format.
    let values = [
        ("NAME", "\"shop\""),
        ("PORT", "\"80\""),
        ("RULE", "Host(`a`) && 'b'"),
        ("VERSION", "3.10"),
        ("ZONE", "007"),
    ];
    for (name, value) in values {
        user.write("value", value);
        user.run_ok(&format!("bellwether put t/{name} --raw - < value")).await;
    }

    for format in ["json", "jsonl", "yaml", "env", "docker-env", "properties"] {
        user.run_ok("bellwether put t/URL --raw http://app:8000").await;
        user.run_ok(&format!("bellwether export t/ -o {format} | sed s/8000/8001/ > edited")).await;
        let import = format!("bellwether import edited --format {format} --into t/");
        let preview = user.run_ok(&format!("{import} --dry-run")).await.out;
        let change = "~ t/URL  http://app:8000 (plain text) -> http://app:8001 (plain text)\n";
        assert_eq!(preview, format!("{change}0 added, 1 changed, 0 removed, 5 unchanged\n"), "{format}");

        user.run_ok(&import).await;
        for (name, value) in values.into_iter().chain([("URL", "http://app:8001")]) {
            assert_eq!(stored(&user, &format!("t/{name}")).await, value, "{format}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_in_offers_plain_text() {
    let user = User::new().await;
    user.write("keys.toml", "[db]\nhost = 'db1'\n");
    user.run_ok("bellwether import keys.toml").await;
    assert_eq!(stored(&user, "db/host").await, "\"db1\"");
    assert_eq!(user.run_ok("bellwether get db/host").await.stderr, "");
    let preview = user.run_ok("bellwether import keys.toml --raw --dry-run").await.out;
    assert!(preview.contains("\"db1\" -> db1 (plain text)"), "{preview}");

    user.run_ok("bellwether import keys.toml --raw && bellwether txn --put db/user=bob --raw").await;
    assert_eq!([stored(&user, "db/host").await, stored(&user, "db/user").await], ["db1", "bob"]);
    let shown = user.run_ok("bellwether get db/host").await;
    assert!(shown.out == "\"db1\"\n" && shown.stderr.contains("plain text"), "{shown:?}");
    assert!(user.run("bellwether put db/host db2").await.stderr.contains("add --raw"));

    let quoted = user.run_ok("bellwether get db/host | bellwether put db/host -").await;
    assert!(quoted.stderr.contains("had plain text"), "{quoted:?}");

    let registered =
        user.run_ok("bellwether register web/a --raw 10.0.0.1 -- bellwether history web/a").await;
    assert!(registered.out.ends_with("  \"10.0.0.1\"\n"), "scripts read JSON: {registered:?}");
    let mut terminal = user.terminal("bellwether history db/user");
    terminal.until("bob (plain text)").await;
    assert_eq!(terminal.exit_code().await, Some(0));
    let mut terminal = user.terminal("bellwether elect boss --value me --raw -- bellwether ls -r elections/");
    terminal.until("me (plain text)").await;
    assert_eq!(terminal.exit_code().await, Some(0));
    assert_eq!(user.run_ok("bellwether ls db/u").await.out, "db/user  \"bob\"\n", "scripts read JSON");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_names_a_number_that_gets_quotes() {
    let user = User::new().await;
    user.put("timeout", "30").await;
    user.write("keys.yaml", "timeout: 30s\n");
    let quoted = user.run_ok("bellwether import keys.yaml").await;
    assert!(quoted.stderr.contains("\"timeout\"") && quoted.stderr.contains("--raw"), "{quoted:?}");
    user.run_ok("bellwether import keys.yaml --raw").await;
    assert_eq!(stored(&user, "timeout").await, "30s");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_may_look_like_a_shared_flag() {
    let user = User::new().await;
    for value in ["-o", "-os", "-ojson", "--output=json", "--endpoints=http://etcd:2379"] {
        user.run_ok(&format!("bellwether put k --raw {value} --ttl 1h")).await;
        assert_eq!(stored(&user, "k").await, value);
    }
    assert_eq!(user.run("bellwether put k --raw -o json").await.code, Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_that_cannot_judge_ends_a_template() {
    let user = User::new().await;
    user.write("app.tmpl", "text\n");
    let template = "bellwether template app.tmpl --watch --keep-going --check";
    assert_eq!(user.run(&format!("{template} ''")).await.code, Some(2));
    assert_eq!(user.run(&format!("{template} 'ngnix -t'")).await.code, Some(1));
    assert_eq!(user.run_ok("bellwether template app.tmpl --check 'echo fine'").await.out, "text\n");
}

async fn wait_content(user: &User, name: &str, part: &str) {
    eventually(WAIT_TIMEOUT, || async {
        Some(user.read(name)).filter(|it| it.contains(part)).ok_or(user.read("notes"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_template_outlives_a_missing_key_a_rejected_value_and_a_failed_command() {
    let user = User::new().await;
    user.write("app.tmpl", "listen {{ get('port') }};\n");
    let template = r#"bellwether template app.tmpl --file app.conf --check 'grep -q "listen [0-9]*;" "$BELLWETHER_NEW_FILE"'"#;
    let reload = "sh -c 'cat app.conf >> reloads; ! grep -q 81 app.conf'";
    let mut watch = user.start(&format!("exec {template} --watch --keep-going -- {reload} 2> notes"));

    wait_content(&user, "notes", "does not exist").await;
    user.put("port", "80").await;
    wait_content(&user, "reloads", "80").await;
    user.put("port", "\"8o\"").await;
    wait_content(&user, "notes", "rejected").await;
    assert_eq!(user.run(template).await.code, Some(1));
    assert_eq!(user.read("app.conf"), "listen 80;\n");

    user.put("port", "81").await;
    wait_content(&user, "notes", "runs again").await;
    user.put("port", "82").await;
    wait_content(&user, "reloads", "82").await;
    assert_eq!(user.read("reloads"), "listen 80;\nlisten 81;\nlisten 82;\n");
    assert!(watch.try_wait().expect("it ran").is_none());
    assert_eq!(user.run_ok("ls -A | grep -c bellwether-check || true").await.out, "0\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_of_the_endpoint_is_ignored_in_silence() {
    let user = User::new().await;
    user.run_ok("BELLWETHER_ENDPOINTS=$BELLWETHER_ENDPOINT env -u BELLWETHER_ENDPOINT bellwether put a 1")
        .await;
    assert_eq!(user.run_ok("bellwether get a").await.out, "1\n");
    assert!(
        user.run_ok("bellwether put b --raw --endpoints=other:1")
            .await
            .stderr
            .contains("stored as the value")
    );
    assert_eq!(user.run_ok("bellwether put b --raw -- --endpoints=other:1").await.stderr, "");
}
