//! The commands that move many keys or follow them: `export`, `import`, `template` and `status --watch`.

mod etcd;
mod files;
mod laws;
mod templates;

use std::path::Path;
use std::process::Stdio;

use bellwether_client::{Client, KeyRange, KeyValue, ReadOptions, Value, WriteOptions};
use rustix::process::Signal;
use tokio::process::Child;

use crate::support::child::{command, end, finish, lines, next, signal};
use crate::support::{Cluster, WAIT_TIMEOUT, client, eventually};

/// The keys of the import that goes on while a leader dies: enough for a second.
const MANY: usize = 20_000;

/// Starts a command in a directory, with all nodes as its endpoints.
fn start(cluster: &Cluster, dir: &Path, arguments: &str) -> Child {
    let mut command = command(cluster);
    command.current_dir(dir).args(arguments.split(' ')).stderr(Stdio::piped());
    command.spawn().expect("the binary under test starts")
}

/// Runs a command to its end. Returns its exit code and all that it has printed.
async fn run(cluster: &Cluster, dir: &Path, arguments: &str) -> (Option<i32>, String) {
    let output = finish(start(cluster, dir, arguments)).await;
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).expect("text"))
}

/// Runs a command that must succeed.
async fn run_ok(cluster: &Cluster, dir: &Path, arguments: &str) -> String {
    let (code, text) = run(cluster, dir, arguments).await;
    assert_eq!(code, Some(0), "{arguments}: {text}");
    text
}

async fn list(client: &Client, prefix: &str) -> Vec<KeyValue> {
    let options = ReadOptions::default();
    client.list(&KeyRange::prefix(prefix), &options).await.expect("read").entries
}

/// The names and values of the keys below a prefix.
async fn values(client: &Client, prefix: &str) -> Vec<(String, Value)> {
    let entries = list(client, prefix).await.into_iter();
    entries.map(|entry| (entry.key.to_string().split_off(prefix.len()), entry.value)).collect()
}

async fn put(client: &Client, key: &str, value: Value) -> u64 {
    let written = client.put(key, value, &WriteOptions::default()).await.expect("written");
    written.revision.expect("applied")
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_round_trips() {
    let (cluster, dir) = (Cluster::started(3, &[]).await, tempfile::tempdir().expect("a directory"));
    let (dir, client) = (dir.path(), client(&cluster));
    let json = |json: &str| Value::Json(json.to_owned());
    for (key, value) in
        [("c/db/host", json("\"a \\u00e9\"")), ("c/db/port", json("1.00")), ("c/on", json("true"))]
    {
        put(&client, key, value).await;
    }
    let before = values(&client, "c/").await;
    for file in ["keys.json", "keys.yaml", "keys.jsonl"] {
        let printed = run_ok(&cluster, dir, &format!("export c/ --file {file}")).await;
        assert!(printed.starts_with(&format!("{file}: 3 keys at revision ")), "{printed}");
        assert!(printed.ends_with(", to import with --into c/\n"), "{printed}");
        let printed = run_ok(&cluster, dir, &format!("import {file} --prefix {file}/")).await;
        assert!(
            printed.starts_with("3 added, 0 changed, 0 removed, 0 unchanged\nnote: this run wrote"),
            "{printed}"
        );
        let texts = |keys: Vec<(String, Value)>| -> Vec<_> {
            keys.into_iter().map(|(key, value)| (key, value.plain().into_owned())).collect()
        };
        assert_eq!(texts(values(&client, &format!("{file}/")).await), texts(before.clone()));
    }
    let printed = run_ok(&cluster, dir, "export c/ --output env").await;
    assert!(printed.starts_with("DB_HOST='a é'\nDB_PORT=1.00\nON=true\nnote: "), "{printed}");
    assert!(
        run_ok(&cluster, dir, "export c/db --full-keys").await.starts_with("{\n  \"c\": {\n    \"db\": {\n")
    );

    put(&client, "c/on/below", Value::string("x")).await;
    let (code, printed) = run(&cluster, dir, "export c/").await;
    assert!(code == Some(1) && printed.contains("\"on\"") && printed.contains("--output jsonl"), "{printed}");
    put(&client, "c/bytes", Value::bytes(&b"\xff\0"[..])).await;
    run_ok(&cluster, dir, "export c/ --file keys.jsonl").await;
    run_ok(&cluster, dir, "import keys.jsonl --prefix exact/").await;
    assert_eq!(values(&client, "exact/").await, values(&client, "c/").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_shows_the_difference_and_leaves_the_changes_of_others() {
    let (cluster, dir) = (Cluster::started(3, &[]).await, tempfile::tempdir().expect("a directory"));
    let (dir, client) = (dir.path(), client(&cluster));
    for key in ["a/changed", "a/extra", "a/same"] {
        put(&client, key, Value::string("old")).await;
    }
    let since = put(&client, "a/theirs", Value::string("old")).await;
    let yaml = "# as people write it\r\nsame: old\r\nchanged: new\r\nadded: {deep: 1}\r\ntheirs: new\r\n";
    std::fs::write(dir.join("a.yaml"), yaml).expect("written");
    let printed = run_ok(&cluster, dir, "import a.yaml --prefix a/ --delete --dry-run").await;
    for line in
        ["+ a/added/deep  1", "~ a/changed  \"old\" -> \"new\"", "- a/extra", "1 added, 2 changed, 1 removed"]
    {
        assert!(printed.contains(line), "{line:?} is not in {printed}");
    }
    assert_eq!(list(&client, "a/").await.len(), 4, "nothing was written");

    put(&client, "a/theirs", Value::string("theirs")).await;
    let command = format!("import a.yaml --prefix a/ --delete --since {since}");
    let (code, printed) = run(&cluster, dir, &command).await;
    assert!(code == Some(4) && printed.contains("conflict: a/theirs"), "{printed}");
    let text = |text: &str| Value::string(text);
    let expected = [("added/deep", Value::Json("1".into())), ("changed", text("new")), ("same", text("old"))];
    let expected = expected.into_iter().chain([("theirs", text("theirs"))]);
    let expected: Vec<_> = expected.map(|(key, value)| (key.to_owned(), value)).collect();
    assert_eq!(values(&client, "a/").await, expected);

    // A mistake in the last line is found before the first key is written.
    std::fs::write(dir.join("b.jsonl"), "{\"key\":\"b\",\"value\":1}\n{\"key\":\"c\"}\n").expect("written");
    let (code, printed) = run(&cluster, dir, "import b.jsonl --prefix b/").await;
    assert!(code == Some(2) && printed.contains("b.jsonl: line 2"), "{printed}");
    assert!(list(&client, "b/").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_completes_while_the_leader_dies() {
    let (cluster, dir) = (Cluster::started(3, &[]).await, tempfile::tempdir().expect("a directory"));
    let (dir, client) = (dir.path(), client(&cluster));
    let lines = (0..MANY).map(|key| format!("{{\"key\":\"{key:06}\",\"value\":{key}}}\n"));
    std::fs::write(dir.join("many.jsonl"), lines.collect::<String>()).expect("written");
    let leader = cluster.wait_leader().await;
    let import = start(&cluster, dir, "import many.jsonl --prefix many/");
    eventually(WAIT_TIMEOUT, || async {
        if list(&client, "many/0000").await.is_empty() {
            Err("nothing is written yet".to_owned())
        } else {
            Ok(())
        }
    })
    .await;
    cluster.kill9(leader);
    let output = finish(import).await;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let keys = values(&client, "many/").await;
    assert_eq!(keys.len(), MANY);
    let is_right = |(index, (key, value)): (usize, &(String, Value))| {
        *key == format!("{index:06}") && *value == Value::Json(index.to_string())
    };
    assert!(keys.iter().enumerate().all(is_right), "a value is wrong");
    let printed = run_ok(&cluster, dir, "import many.jsonl --prefix many/").await;
    assert_eq!(printed, format!("0 added, 0 changed, 0 removed, {MANY} unchanged\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_template_follows_its_keys() {
    let (cluster, dir) = (Cluster::started(3, &[]).await, tempfile::tempdir().expect("a directory"));
    let (dir, client) = (dir.path(), client(&cluster));
    let template =
        "port={{ get('t/port') }}\n{% for s in list('t/s/') %}\n{{ s.name }}={{ s.value }}\n{% endfor %}\n";
    std::fs::write(dir.join("a.tmpl"), template).expect("written");
    let (code, printed) = run(&cluster, dir, "template a.tmpl").await;
    assert!(code == Some(3) && printed.contains("a.tmpl:1: ") && printed.contains("\"t/port\""), "{printed}");

    put(&client, "t/port", Value::Json("1".into())).await;
    assert_eq!(run_ok(&cluster, dir, "template a.tmpl").await, "port=1\n");
    let mut follower = start(&cluster, dir, "template a.tmpl --file a.conf --watch -- cp a.conf copy");
    let copy_is = |text: &'static str| {
        let copy = dir.join("copy");
        eventually(WAIT_TIMEOUT, move || {
            let found = std::fs::read_to_string(&copy).unwrap_or_default();
            async move { if found == text { Ok(()) } else { Err(found) } }
        })
    };
    copy_is("port=1\n").await;
    put(&client, "t/s/x", Value::string("é")).await;
    copy_is("port=1\nx=é\n").await;
    // The last version stays as long as a key is missing.
    client.delete("t/port", &WriteOptions::default()).await.expect("deleted");
    put(&client, "t/port", Value::Json("2".into())).await;
    copy_is("port=2\nx=é\n").await;
    signal(&follower, Signal::INT);
    assert_eq!(end(&mut follower).await.code(), Some(130));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_is_shown_again_and_again() {
    let (cluster, dir) = (Cluster::started(3, &[]).await, tempfile::tempdir().expect("a directory"));
    let mut status = start(&cluster, dir.path(), "status --watch");
    let mut lines = lines(&mut status);
    let mut shown: Vec<String> = Vec::new();
    // An empty line ends each table.
    while shown.iter().filter(|line| line.is_empty()).count() < 2 {
        shown.push(next(&mut lines).await);
    }
    assert!(shown[0].starts_with("NODE") && !shown.concat().contains('\x1b'), "{shown:#?}");
    assert_eq!(shown.iter().filter(|line| line.contains("leader")).count(), 2, "{shown:#?}");
}
