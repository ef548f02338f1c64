//! Commands that only say what they would do change nothing, whichever way their settings arrive.

use std::fs;
use std::process::Command;

use crate::backups::restores::state_of;
use crate::support::{Cluster, Up, bellwether, output_text};

#[tokio::test(flavor = "multi_thread")]
async fn a_check_says_what_a_start_would_do() {
    let cluster = Cluster::new(1, &[]);
    let dir = cluster.data_dir(0);
    let place = dir.parent().expect("the directory of the cluster");
    let (config, secret) = (place.join("node.toml"), place.join("secret"));
    let settings =
        format!("node_id = 'node-1'\ndata_dir = {dir:?}\ncluster_secret_file = {secret:?}\nauto_tls = true");
    fs::write(&config, settings).expect("written");
    let check = |flags: &[&str], code: i32, says: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_bellwether"));
        command.args(["serve", "--check"]).args(flags).env_clear().env("BELLWETHER_CONFIG", &config);
        let output = command.output().expect("it runs");
        assert!(
            output.status.code() == Some(code) && output_text(&output).contains(says),
            "{flags:?}: {output:?}"
        );
    };

    let before = state_of(place);
    check(&[], 0, "node-1 would found a cluster of one member");
    check(&["--port=none"], 2, "--port");
    check(&["--auto-tls=false", "--cert-file=none.crt", "--key-file=none.key"], 1, "none.");
    assert_eq!(state_of(place), before);

    cluster.start(0).await;
    cluster.wait_leader().await;
    check(&[], 0, "is in use, so its data was not checked");
    cluster.kill9(0);
    let before = state_of(place);
    check(&[], 0, "node-1 would continue with its data");
    check(&["--node-id=node-2"], 1, "belongs to node-1");
    assert_eq!(state_of(place), before);

    fs::remove_file(dir.join("state.redb")).expect("removed");
    check(&[], 1, "state.redb");
    let (before, new) = (state_of(place), place.join("new").display().to_string());
    let planned = bellwether(&["recover", &dir.display().to_string(), "--data-dir", &new]);
    assert!(output_text(&planned).contains("With --apply"), "{planned:?}");
    assert_eq!(state_of(place), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_import_writes_nothing() {
    let up = Up::start(&[]).await;
    up.run("bellwether put a/old 1 && echo '{\"new\": 2}' > a.json").expect("written");
    let revision = || up.run("bellwether get a/old --json --linearizable").expect("read");
    let before = revision();
    for source in ["a.json", "- --format json < a.json"] {
        let said =
            up.run(&format!("bellwether import {source} --prefix a/ --delete --dry-run")).expect(source);
        assert!(said.contains("a/new") && said.contains("a/old"), "{said}");
    }
    assert_eq!(revision(), before);
    up.run("bellwether get a/new --linearizable; test $? = 3").expect("it does not exist");
}

#[test]
fn a_dry_run_refuses_the_transactions_that_a_node_refuses() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("txn.json").display().to_string();
    let unused = format!("--endpoint=127.0.0.1:{}", crate::support::free_ports(1)[0]);
    for (operation, why) in [
        (r#"{"put":"a","value":1,"tll":"5s"}"#, "unknown field `tll`"),
        (r#"{"put":"a","value":1,"ttl":"soon"}"#, "ttl"),
        (r#"],"than":["#, "is invalid: unknown field `than`"),
        (r#"{"deletePrefix":""}"#, "deletePrefix is empty"),
        (r#"{"put":"a","value":1},{"delete":"a"}"#, "only once"),
        (&" ".repeat(9 << 20), "the maximum is"),
    ] {
        std::fs::write(&file, format!(r#"{{"else":[{operation}]}}"#)).expect("written");
        let output = crate::support::bellwether(&["txn", "--dry-run", &file, &unused]);
        assert!(
            output.status.code() == Some(2) && crate::support::output_text(&output).contains(why),
            "{output:?}"
        );
    }
}
