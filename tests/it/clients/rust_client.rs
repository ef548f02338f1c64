//! The handles of the Rust client, and the commands that are built on them.

use std::process::Stdio;
use std::time::Duration;

use bellwether_client::{
    Compare, Error, KeyRange, LockOptions, Op, ReadOptions, Ttl, Txn, Value, WriteOptions,
};
use bellwether_testkit::{built, free_ports};
use futures::StreamExt;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use crate::support::{Cluster, Etcd, Lab, Request, WAIT_TIMEOUT, child, client, eventually, run_ok};

#[tokio::test(flavor = "multi_thread")]
async fn a_local_read_does_not_wait_behind_writes_that_lack_a_quorum() {
    let cluster = Cluster::started(3, &[]).await;
    let client = client(&cluster);
    client.put("color", Value::string("red"), &WriteOptions::default()).await.expect("written");
    let leader = cluster.wait_leader().await;
    cluster.wait_equal_hashes().await;
    cluster.kill9(leader);
    cluster.kill9((leader + 1) % 3);

    // One poll lets each write take its turn, or its place in the queue.
    let patient = WriteOptions { timeout: 10 * WAIT_TIMEOUT, ..WriteOptions::default() };
    let mut writes = Vec::from_iter((0..300).map(|_| Box::pin(client.increment("visits", 1, &patient))));
    for write in &mut writes {
        assert!(futures::poll!(tokio::task::unconstrained(write)).is_pending());
    }

    let local = ReadOptions { linearizable: false, timeout: WAIT_TIMEOUT, ..ReadOptions::default() };
    tokio::select! {
        read = client.get("color", &local) => assert!(matches!(read, Ok(Some(_))), "{read:?}"),
        _ = futures::future::select_all(writes) => panic!("a write has ended without a quorum"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_under_a_lock_is_refused_once_the_lock_is_gone() {
    let cluster = Cluster::started(1, &[]).await;
    let client = client(&cluster);
    let held = client.lock("job", &LockOptions::default()).await.expect("acquired");
    held.put("a", Value::string("kept")).await.expect("written");

    let unmet = Txn::new().when(Compare::missing("a")).then(Op::delete("a"));
    let reply = held.txn(&unmet).await.expect("still held");
    assert!(!reply.succeeded && reply.results.is_empty(), "{reply:?}");
    assert!(matches!(held.txn(&unmet.otherwise(Op::delete("a"))).await, Err(Error::Invalid { .. })));

    assert_eq!(client.release_lock("job", held.fencing_token()).await, Ok(true));
    assert!(matches!(held.put("a", Value::string("late")).await, Err(Error::Lost { .. })));
    assert!(matches!(held.delete("a").await, Err(Error::Lost { .. })));
    assert_eq!(cluster.get(0, "/key/a").await.json()["value"], "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_is_released_in_an_outage_is_free_after_it() {
    let cluster = Cluster::started(1, &[]).await;
    let options = LockOptions { ttl: Duration::from_secs(600), wait: None };
    let held = client(&cluster).lock("job", &options).await.expect("acquired");
    cluster.stop(0).await;
    held.release().await.expect_err("nobody answers");
    cluster.start(0).await;
    cluster.wait_text(0, "/v1/locks/job", r#""held":false"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_without_a_lease_holds_a_lock_until_it_is_released() {
    let cluster = Cluster::started(1, &[]).await;
    let url = cluster.url(0);
    for key in ["7fa", "copied"] {
        cluster.put(0, &format!("/key/locks/job/{key}"), "1").await.expect(200);
        assert!(
            run_ok(&["lock", "job", "--show", "--endpoint", &url])
                .starts_with("held by a key without a lease")
        );
        run_ok(&["lock", "job", "--release", "--endpoint", &url]);
        assert_eq!(run_ok(&["lock", "job", "--show", "--endpoint", &url]), "free\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keep_alive_is_answered_although_the_disk_is_slower_than_the_request_timeout() {
    let cluster = Cluster::started(1, &[("LAB", "true"), ("REQUEST_TIMEOUT_MS", "1000")]).await;
    let lease = client(&cluster).grant_lease(Duration::from_secs(60)).await.expect("granted").id;
    cluster.put(0, "/v1/lab/disk", r#"{"fail":"slow","delayMs":1100}"#).await.expect(200);
    assert_eq!(Etcd::at(&cluster, 0).keep_alive(lease.number()).await.expect("renewed"), 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registration_keeps_its_new_value_and_still_ends() {
    let cluster = Cluster::started(1, &[]).await;
    let client = client(&cluster);
    let registration =
        client.register("me", Value::string("first"), Duration::from_secs(60)).await.expect("registered");
    registration.update(Value::string("second")).await.expect("updated");
    cluster.delete(0, "/key/me").await.expect(200);
    cluster.wait_text(0, "/key/me", "second").await;

    // The conflict shows that the registration follows its key, so it cannot miss the next two changes.
    let lease = client.get("me", &Default::default()).await.expect("read").and_then(|entry| entry.lease);
    cluster.put(0, "/key/me", "0").await.expect(200);
    eventually(WAIT_TIMEOUT, || async {
        registration
            .error()
            .filter(|error| error.to_string().contains("outlive"))
            .ok_or("no conflict".to_owned())
    })
    .await;
    let with_lease = WriteOptions { ttl: Ttl::Lease(lease.expect("a lease")), ..WriteOptions::default() };
    client.put("me", Value::string("third"), &with_lease).await.expect("written");
    cluster.delete(0, "/key/me").await.expect(200);
    cluster.wait_text(0, "/key/me", "third").await;

    registration.end().await;
    cluster.get(0, "/key/me").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_can_open_without_a_quorum_and_says_so_until_it_is_current() {
    let cluster = Cluster::started(3, &[]).await;
    cluster.ask_until(0, Request::put("/key/a?forward=true&ack=all", "1"), 200).await;
    cluster.get(0, "/key/a").await.expect(200);
    cluster.kill9(1);
    cluster.kill9(2);

    let local = ReadOptions { linearizable: false, ..ReadOptions::default() };
    let mut view = client(&cluster).shared_view_with(&KeyRange::All, &local).await.expect("a view");
    assert!(view.get("a").is_some());
    timeout(WAIT_TIMEOUT, view.changed()).await.expect("in time").expect_err("stale");

    cluster.start(1).await;
    cluster.ask_until(0, Request::put("/key/b?forward=true", "1"), 200).await;
    eventually(WAIT_TIMEOUT, || async { view.get("b").ok_or(format!("{view:?}")) }).await;
    assert_eq!(view.error(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_view_and_a_stream_go_on_after_an_outage() {
    let cluster = Cluster::started(1, &[]).await;
    let client = client(&cluster);
    let mut view = client.shared_view(&KeyRange::All).await.expect("a view");
    let before = view.snapshot();
    let mut watch = client.watch(&KeyRange::All, None).await.expect("a watch");
    watch.set_reconnect_timeout(Duration::ZERO);
    let mut stream = watch.into_stream();

    cluster.stop(0).await;
    let error = timeout(WAIT_TIMEOUT, view.changed()).await.expect("in time").expect_err("stale");
    assert!(error.is_safe_to_retry() && view.error().is_some(), "{error:?}");
    assert!(matches!(stream.next().await, Some(Err(_))));

    cluster.start(0).await;
    cluster.ask_until(0, Request::put("/key/a", "1"), 200).await;
    let entry = eventually(WAIT_TIMEOUT, || async { view.get("a").ok_or(format!("{view:?}")) }).await;
    assert_eq!((view.error(), before.get("a")), (None, None));
    assert_eq!(stream.next().await.map(|it| it.map(|changes| changes.revision)), Some(Ok(entry.revision)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the examples of the client: .ci/full queue"]
async fn the_example_service_follows_its_configuration_and_runs_one_job() {
    let cluster = Cluster::started(1, &[]).await;
    let ports = free_ports(2);
    let mut services = Vec::new();
    for port in &ports {
        let mut service = tokio::process::Command::new(built("examples/service").expect("a path"));
        service.arg(format!("127.0.0.1:{port}")).env("BELLWETHER_ENDPOINT", cluster.url(0));
        services.push(service.kill_on_drop(true).spawn().expect(".ci/full queue has built it"));
        cluster.wait_text(0, "/v1/keys?prefix=elections/", &format!(":{port}\"")).await;
    }

    cluster.put(0, "/key/config/greeting", r#""ahoy""#).await.expect(200);
    for port in ports {
        eventually(WAIT_TIMEOUT, || async {
            let text = Request::get("/").send(port).await.map_err(|error| error.to_string())?.text();
            if text == "ahoy" { Ok(()) } else { Err(text) }
        })
        .await;
        cluster.wait_text(0, "/key/reports/author", &format!(":{port}\"")).await;
        let lease = cluster.get(0, "/v1/elections/reports").await.json()["lease"].clone();
        cluster.delete(0, &format!("/v1/leases/{}", lease.as_str().expect("a leader"))).await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_running_commands_can_wait_for_their_cluster() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.put(0, "/key/a", r#""runs""#).await.expect(200);
    cluster.stop(0).await;
    std::fs::write(cluster.data_dir(0).with_file_name("template"), "{{ get('a') }}\n").expect("written");
    let start = |arguments: &str| {
        let mut command = child::command(&cluster);
        command.args(arguments.split(' ')).args(["--wait-for-cluster", "--", "echo", "runs"]);
        command.current_dir(cluster.data_dir(0).join("..")).stderr(Stdio::piped()).spawn().expect("it starts")
    };
    assert_eq!(child::end(&mut start("lock job --timeout=100ms")).await.code(), Some(1));

    let mut waiting =
        ["lock job", "elect job", "register me 1", "lease run", "watch a --initial", "template template"]
            .map(start);
    for command in &mut waiting {
        let mut notes = BufReader::new(command.stderr.as_mut().expect("piped")).lines();
        let note = timeout(WAIT_TIMEOUT, notes.next_line()).await.expect("in time").expect("text");
        assert!(note.as_ref().is_some_and(|note| note.ends_with("waiting for the cluster")), "{note:?}");
    }
    cluster.start(0).await;
    for command in &mut waiting {
        assert_eq!(child::next(&mut child::lines(command)).await, "runs");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keep_alive_is_answered_although_a_message_to_the_leader_is_lost() {
    let lab = Lab::started_with(&[("REQUEST_TIMEOUT_MS", "60000")]).await;
    let lease = client(&lab.cluster).grant_lease(Duration::from_secs(600)).await.expect("granted").id;
    let leader = lab.cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    let etcd = Etcd::at(&lab.cluster, follower);
    etcd.keep_alive(lease.number()).await.expect("connected");

    lab.set_faults(follower, leader, serde_json::json!({"send": {"cut": true}})).await;
    let heal = async {
        tokio::time::sleep(Duration::from_millis(150)).await;
        lab.heal().await;
    };
    let (renewed, ()) = tokio::join!(timeout(WAIT_TIMEOUT, etcd.keep_alive(lease.number())), heal);
    assert!(matches!(renewed, Ok(Ok(600))), "{renewed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_that_ends_in_an_outage_has_timed_out() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.put(0, "/key/locks/job/gate", "1").await.expect(200);
    let mut waiter = child::command(&cluster)
        .args(["lock", "job", "--timeout=5s", "--", "true"])
        .spawn()
        .expect("it starts");
    cluster.wait_text(0, "/v1/locks/job", r#""waiting":1"#).await;
    cluster.kill9(0);
    assert_eq!(child::end(&mut waiter).await.code(), Some(6));
}
