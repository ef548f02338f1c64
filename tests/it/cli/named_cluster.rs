//! A command reaches the cluster that it names, and takes no other cluster's password there.

use super::conventions::user::User;
use crate::support::{Cluster, Up};

/// A user whose variable and default context name production, and a second cluster. The key `name` tells them apart.
async fn two_clusters() -> (User, Cluster) {
    let (user, staging) = (User::new().await, Cluster::started(1, &[]).await);
    user.put("name", r#""production""#).await;
    staging.put(0, "/key/name", r#""staging""#).await.expect(200);
    let (one, other) = (user.node.url(0), staging.url(0));
    let contexts = format!("[production]\nendpoints = ['{one}']\n[staging]\nendpoints = ['{other}']");
    user.write("bellwether.toml", format!("context = 'production'\n{contexts}"));
    (user, staging)
}

const GET: &str = "bellwether get name --output raw";

#[tokio::test(flavor = "multi_thread")]
async fn a_flag_beats_a_variable() {
    let (user, staging) = two_clusters().await;
    let reached = async |script: String| user.run_ok(&script).await.out.trim().to_owned();
    assert_eq!(reached(GET.to_owned()).await, "production");
    assert_eq!(reached(format!("{GET} --context staging")).await, "staging");
    assert_eq!(reached(GET.replace(" get", " --context staging get")).await, "staging");
    assert_eq!(
        reached(format!("BELLWETHER_CONTEXT=production {GET} --endpoint {}", staging.url(0))).await,
        "staging"
    );

    let both = user.run(&format!("BELLWETHER_CONTEXT=staging {GET}")).await;
    assert!(both.code == Some(2) && both.stderr.contains("different clusters"), "{both:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_inherits_its_parents_cluster() {
    let (user, staging) = two_clusters().await;
    user.write("a.tmpl", "text");
    for flag in ["--context staging".to_owned(), format!("--endpoint {}", staging.url(0))] {
        for parent in ["lock a", "elect a", "register a 1", "lease run", "template a.tmpl --file $RANDOM"] {
            let ran = user.run_ok(&format!("bellwether {parent} {flag} -- sh -c 'cd /; {GET}'")).await;
            assert!(ran.out.contains("staging"), "{parent} {flag}: {ran:?}");
        }
    }
    let _watch = user.start(&format!(
        "exec bellwether watch name --initial --context staging -- sh -c '({GET}; echo) > seen'"
    ));
    assert_eq!(user.wait_for("seen").await.trim(), "staging");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_keeps_the_variables_that_name_its_parents_cluster() {
    let (user, staging) = two_clusters().await;
    let address = staging.url(0).replace("http://", "");
    let show = r#"echo "[$BELLWETHER_ENDPOINT|$BELLWETHER_CONTEXT]""#;
    for (variables, flag, seen, reached) in [
        ("", "", "[|]", "production"),
        ("", "--context production", "[|]", "production"),
        ("BELLWETHER_CONTEXT=staging", "", "[|staging]", "staging"),
        (&format!("BELLWETHER_ENDPOINT={address}"), "", &format!("[{address}|]"), "staging"),
        (
            "BELLWETHER_ENDPOINT=127.0.0.1:1",
            &format!("--endpoint 127.0.0.1:1,{address}"),
            "[127.0.0.1:1|]",
            "staging",
        ),
        ("BELLWETHER_CONTEXT=production", "--context staging", &format!("[http://{address}|]"), "staging"),
    ] {
        // No file of contexts can be found in the child's directory.
        let child = format!("sh -c 'cd /; {show}; {GET}; bellwether lock b -- {GET}'");
        let script = format!("unset BELLWETHER_ENDPOINT; {variables} bellwether lock a {flag} -- {child}");
        let printed: String = user.run_ok(&script).await.out.split_whitespace().collect();
        assert_eq!(printed, [seen, reached, reached].concat(), "{script}");
    }

    let other =
        format!("unset BELLWETHER_ENDPOINT; bellwether lock a -- env BELLWETHER_CONTEXT=staging {GET}");
    assert_eq!(user.run_ok(&other).await.out.trim(), "staging");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_childs_hint_leads_to_its_cluster() {
    let (user, staging) = two_clusters().await;
    user.write("a.json", r#"{"a":1}"#);
    let hint = user
        .run_ok("bellwether lock a --context staging -- bellwether import a.json --into new/")
        .await
        .stderr;
    user.run_ok(hint.split('`').nth(1).expect("the command that undoes it")).await;
    staging.get(0, "/key/new/a").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_stays_with_its_cluster() {
    let (user, staging) = two_clusters().await;
    // With the same password on both clusters, a login shows that it was sent.
    user.run_ok("echo secret > password; bellwether auth enable < password").await;
    user.run_ok("bellwether auth enable --context staging < password").await;
    let run = async |script: &str| {
        user.run(&format!("export BELLWETHER_USER=root BELLWETHER_PASSWORD_FILE=password; {script}")).await
    };

    let contexts = user.read("bellwether.toml").replace("[production]", "[production]\nuser = 'nobody'");
    user.write("bellwether.toml", contexts);

    let other = staging.url(0);
    for script in [
        format!("{GET} --context staging"),
        format!("{GET} --endpoint {other}"),
        format!("unset BELLWETHER_ENDPOINT; {GET} --context staging"),
        format!("bellwether import --etcd {other} --until-caught-up"),
        format!(
            "unset BELLWETHER_ENDPOINT; BELLWETHER_PASSWORD_FILE=$PWD/password \
             bellwether lock a -- sh -c 'cd /; bellwether import --etcd {other} --until-caught-up'"
        ),
    ] {
        let ran = run(&script).await;
        assert!(ran.code != Some(0) && ran.stderr.contains("add --user"), "{script}: {ran:?}");
    }

    let same = user.node.url(0).replace("127.0.0.1", "localhost");
    let login = "--context staging --user root --password-file password";
    for script in [
        format!("{GET} --endpoint {same}"),
        format!("{GET} --context production"),
        format!(
            "unset BELLWETHER_ENDPOINT; mkdir a; cd a; BELLWETHER_PASSWORD_FILE=../password {GET} --endpoint {other}"
        ),
        format!("bellwether lock a {login} -- sh -c 'cd /; {GET}'"),
    ] {
        assert_eq!(run(&script).await.code, Some(0), "{script}");
    }
    let moved = format!("bellwether lock a {login} -- env BELLWETHER_ENDPOINT={same} {GET}");
    assert_eq!(run(&moved).await.code, Some(7), "a child took its parent's password to another cluster");

    let typed = user.run_ok("bellwether lock a --context staging --user root:secret -- env").await;
    assert!(!typed.out.contains("secret"), "{typed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_up_beats_the_default_context() {
    let (production, up) = (Cluster::started(1, &[]).await, Up::start(&[]).await);
    let context = format!("context = 'production'\n[production]\nendpoints = ['{}']", production.url(0));
    let script =
        format!("unset BELLWETHER_ENDPOINT; echo \"{context}\" > bellwether.toml; bellwether put a 1");
    up.run(&script).expect("a write");
    production.get(0, "/key/a").await.expect(404);
    up.run("curl -f localhost:4001/key/a").expect("the key");
}
