//! Users find the right command, and a hint works when it is pasted.

use super::user::User;
use crate::support::{Cluster, Up, bellwether, output_text};

/// The command between the backquotes of a hint.
fn quoted(printed: &str) -> &str {
    printed.split('`').nth(1).unwrap_or_else(|| panic!("no command in {printed:?}"))
}

#[test]
fn the_words_of_other_tools_lead_to_a_command() {
    for (word, command) in
        [("set", "put"), ("rm", "del"), ("backup", "snapshot save"), ("version", "--version")]
    {
        let output = bellwether(&[word, "a"]);
        assert_eq!(output.status.code(), Some(2));
        assert!(quoted(&output_text(&output)).starts_with(&format!("bellwether {command}")), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hints_name_what_the_command_and_the_user_can_do() {
    let user = User::new().await;
    user.put("config/a", "1").await;
    let printed = user.run("bellwether history config/").await.stderr;
    assert!(user.run_ok(quoted(&printed)).await.out.contains("config/a"));

    user.run_ok(
        "echo secret > password; bellwether user add bob < password; bellwether auth enable < password",
    )
    .await;
    let printed = user.run("bellwether get config/a --user bob --password-file password").await.stderr;
    assert!(!printed.contains("log in"), "{printed}");
    user.run_ok(&format!("{} --help", quoted(&printed))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_and_the_list_name_the_holder() {
    let user = User::new().await;
    let _holder = user.start("exec bellwether lock job -- sh -c 'echo $BELLWETHER_LEASE > lease; sleep 600'");
    let lease = user.wait_for("lease").await;
    let _waiter = user.start("exec bellwether lock job -- true 2> note");
    assert!(user.wait_for("note").await.contains(lease.trim()));

    let listed = user.run_ok("bellwether lock --list").await.out;
    let row: Vec<&str> = listed.lines().nth(1).expect("a row").split_whitespace().collect();
    assert_eq!([row[0], row[1], row[3]], ["job", lease.trim(), "1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_command_starts_a_new_member_with_tls() {
    let up = Up::start_with(&["--tls"], &[]).await;
    let port = crate::support::free_ports(1)[0];
    let printed =
        up.run(&format!("bellwether member replace node-3 https://localhost:{port}")).expect("accepted");
    let (_, command) = printed.trim().split_once("Start it there with: ").expect("a command");

    let script = format!(
        "cluster=$PWD/bellwether-data/cluster; tls=$cluster/tls; bellwether certs $tls --node new
        printf '%s = \"%s\"\\n' node_id new cluster_secret_file $cluster/secret peer_trusted_ca_file $tls/peer-ca.crt \
            cert_file $tls/new.crt key_file $tls/new.key peer_cert_file $tls/new.peer.crt peer_key_file $tls/new.peer.key > new.toml
        CONFIG=new.toml; {command} & trap 'kill $!' EXIT; tries=0
        until bellwether member list | grep -q 'yes.*:{port}'; do kill -0 $! && [ $((tries += 1)) -lt 600 ] || exit 1; sleep 0.1; done"
    );
    up.run(&script).expect("the new member votes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_is_not_sent_to_the_member_that_it_replaces() {
    let cluster = crate::support::Cluster::started(3, &[]).await;
    let listed = cluster.get(0, "/v1/members").await.json();
    let field = |name: &str| listed["members"][0][name].as_str().expect("a string");
    let new = format!("http://127.0.0.1:{}", crate::support::free_ports(1)[0]);

    let output = crate::support::bellwether(&[
        "member",
        "replace",
        field("nodeId"),
        &new,
        "--endpoint",
        &cluster.url(0),
    ]);
    let printed = crate::support::output_text(&output);
    assert!(printed.contains("--join") && !printed.contains(field("url")), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_other_tools_are_read_as_they_are_meant() {
    let user = User::new().await;
    user.write("consul.json", r#"[{"key": "db/port", "flags": 0, "value": "NTQzMg=="}]"#);
    user.write("app.properties", "# Spring\r\nserver.port = 80\\\r\n  80\r\n");
    user.run_ok("bellwether import consul.json && bellwether import app.properties --prefix app/").await;
    assert_eq!(user.run_ok("bellwether get db/port").await.out, "5432\n");
    assert!(user.run_ok("bellwether get app/ --prefix").await.out.contains("8080"));

    let values = serde_json::json!({"pod": {"annotations": {"prometheus.io/scrape": "true"}, "size": 1}});
    user.write("values.json", values.to_string());
    assert!(
        user.run_ok("bellwether import values.json --prefix split/").await.stderr.contains("--keep-names")
    );
    let back =
        user.run_ok("bellwether import values.json --prefix v/ --keep-names >&2; bellwether export v/").await;
    assert_eq!(serde_json::from_str::<serde_json::Value>(&back.out).expect("JSON"), values);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_endpoint_of_a_tls_node_gets_a_hint_to_use_https() {
    let cluster = Cluster::started_with_tls(1, &[]).await;
    let endpoint = format!("--endpoint=http://127.0.0.1:{}", cluster.port(0));
    for command in [&["get", "a"][..], &["put", "a", "1"], &["member", "list"]] {
        let text = output_text(&bellwether(&[command, &[&endpoint]].concat()));
        assert!(text.contains("https://") && !text.contains("bellwether up"), "{command:?}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_passwords_may_both_have_colons() {
    let user = User::new().await;
    let logins = [("system:master", "a:b"), ("system", "master:c")];
    for (name, password) in logins {
        user.run_ok(&format!(
            "echo {password} | bellwether user add {name} && bellwether user grant-role {name} root"
        ))
        .await;
    }
    user.run_ok("echo secret | bellwether auth enable").await;
    for (name, password) in logins {
        let put = format!("bellwether put a 1 --user {name} --password-file -");
        user.run_ok(&format!("echo {password} | {put}")).await;
        assert_eq!(user.run(&format!("echo c:d | {put}")).await.code, Some(7));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hint_for_set_stores_a_string() {
    let user = User::new().await;
    user.run_ok(quoted(&user.run("bellwether set color red").await.stderr)).await;
    let stored = user.node.get(0, "/key/KEY").await.expect(200).json();
    assert!(stored["value"] == "TEXT" && stored["encoding"].is_null(), "{stored}");
}

#[test]
fn a_broken_object_is_to_be_corrected_rather_than_stored_as_a_string() {
    for (value, advice) in
        [("{x:1}", "correct the JSON"), (" [1,]", "correct the JSON"), ("red", "to store a string")]
    {
        let printed = output_text(&bellwether(&["put", "a", value]));
        assert!(printed.contains(&format!("hint: {advice}")), "{printed}");
    }
    assert!(output_text(&bellwether(&["txn", "--put", "a={x:1}"])).contains("hint: correct the JSON"));
}
