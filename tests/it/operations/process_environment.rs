//! A node beside the things that real hosts do: supervisors, unread logs and sockets as standard output.

use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::net::UnixDatagram;

use crate::support::{
    Cluster, Lab, Request, WAIT_TIMEOUT, bellwether, eventually, output_text, slow, socket_dir,
};

/// Ends the process also if its test fails.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A blocking read with a timeout would fail whenever the signal of an ended child reaches its thread.
async fn next_notification(supervisor: &UnixDatagram) -> String {
    let mut message = [0; 1024];
    let received = tokio::time::timeout(WAIT_TIMEOUT, supervisor.recv(&mut message)).await;
    let length = received.expect("a notification in time").expect("a notification");
    String::from_utf8_lossy(&message[..length]).into_owned()
}

fn serve(cluster: &Cluster) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bellwether"));
    command
        .arg("serve")
        .env_clear()
        .envs(cluster.env_of(0).into_iter().map(|(name, value)| (format!("BELLWETHER_{name}"), value)));
    command
}

async fn put(cluster: &Cluster) {
    eventually(WAIT_TIMEOUT, || async {
        match Request::put("/key/a", "1").send(cluster.port(0)).await {
            Ok(reply) if reply.status == 200 => Ok(()),
            _ => Err("no write was acknowledged".to_owned()),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_and_stops_although_nobody_reads_its_log() {
    let (_unread, full) = UnixStream::pair().expect("sockets");
    full.set_nonblocking(true).expect("set");
    while (&full).write(&[b'.'; 64]).is_ok() {}
    full.set_nonblocking(false).expect("set");

    let cluster = Cluster::new(1, &[]);
    let node = Node(serve(&cluster).stderr(OwnedFd::from(full)).spawn().expect("it starts"));
    put(&cluster).await;
    kill_process(Pid::from_child(&node.0), Signal::TERM).expect("it runs");
    let node = std::sync::Mutex::new(node);
    let ended = eventually(WAIT_TIMEOUT, || async {
        node.lock().expect("not poisoned").0.try_wait().expect("a child").ok_or("it still runs".to_owned())
    });
    assert!(ended.await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn systemd_is_notified_when_the_node_serves_and_gets_the_audit_log() {
    let dir = socket_dir();
    let path = dir.path().join("notify");
    let (supervisor, (journal, stdout)) =
        (UnixDatagram::bind(&path).expect("bound"), UnixStream::pair().expect("sockets"));
    journal.set_read_timeout(Some(WAIT_TIMEOUT)).expect("set");

    let cluster = Cluster::new(1, &[]);
    let mut command = serve(&cluster);
    command.arg("--audit-log-file=-").env("NOTIFY_SOCKET", &path).stdout(OwnedFd::from(stdout));
    let _node = Node(command.stderr(Stdio::null()).spawn().expect("it starts"));
    while !next_notification(&supervisor).await.starts_with("READY=1") {}

    // No retry is needed, because the node notifies systemd only once it serves.
    Request::put("/key/a", "1").send(cluster.port(0)).await.expect("an answer").expect(200);
    assert!(
        BufReader::new(journal).lines().any(|line| line.expect("a record").contains(r#""operation":"put""#))
    );
    assert!(bellwether(&["healthcheck", "--url", &cluster.url(0)]).status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn catching_up_extends_the_systemd_timeout_and_a_stuck_start_does_not() {
    let dir = socket_dir();
    let path = dir.path().join("notify");
    let supervisor = UnixDatagram::bind(&path).expect("bound");
    let extensions_until = async |end: &str| {
        let mut count = 0;
        loop {
            let text = next_notification(&supervisor).await;
            if text.starts_with(end) {
                return count;
            }
            count +=
                usize::from(text.starts_with("EXTEND_TIMEOUT_USEC=") && !text.contains("reading the data"));
        }
    };

    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    cluster.wait_leader().await;
    cluster.put(0, "/key/a?forward=true", "1").await.expect(200);
    cluster.wait_equal_hashes().await;
    cluster.kill9(0);
    cluster.wipe(0);
    for node in 1..3 {
        // A node that catches up between two of its own checks needs no extension.
        lab.set_faults(node, 0, slow(250)).await;
        cluster.pause(node);
    }

    let _node =
        Node(serve(cluster).env("NOTIFY_SOCKET", &path).stderr(Stdio::null()).spawn().expect("it starts"));
    assert_eq!(extensions_until("STATUS=").await, 0);
    // The pause is the test's input: the node has nobody to catch up with meanwhile.
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    UnixDatagram::unbound().expect("a socket").send_to(b"MARK", &path).await.expect("sent");
    assert_eq!(extensions_until("MARK").await, 0);

    (1..3).for_each(|node| cluster.resume(node));
    assert!(extensions_until("READY=1").await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_for_other_machines_says_that_it_advertises_loopback() {
    for (advertised, warns) in [("", true), ("http://kv.invalid:4000", false)] {
        let cluster = Cluster::started(1, &[("LISTEN", "0.0.0.0"), ("ADVERTISE_URL", advertised)]).await;
        assert_eq!(
            cluster.has_logged(0, "tells clients that it is at http://127.0.0.1:"),
            warns,
            "{}",
            cluster.log(0)
        );
    }
}

#[test]
fn a_check_fails_where_the_start_would() {
    let dir = socket_dir();
    let [data, audit, file, link, socket] = ["data", "missing/audit.log", "file", "link", "socket"]
        .map(|name| dir.path().join(name).display().to_string());
    std::fs::write(&file, "").expect("written");
    std::os::unix::fs::symlink(&audit, &link).expect("a link");
    let _socket = std::os::unix::net::UnixDatagram::bind(&socket).expect("a socket");
    let check = |flags: &[&str]| bellwether(&[&["serve", "--check", "--port=0"], flags].concat());

    assert!(check(&["--data-dir", &data, "--audit-log-file", &format!("{data}/audit.log")]).status.success());
    for (flags, says) in [
        (&["--data-dir", &data, "--audit-log-file", &audit][..], "AUDIT_LOG_FILE"),
        (&["--data-dir", &format!("{file}/data")], "DATA_DIR"),
        (&["--data-dir", &data, "--listen", "192.0.2.1"], "cannot listen"),
        (&["--data-dir", &data, "--audit-log-file", &format!("{data}-logs/")], "AUDIT_LOG_FILE"),
        (&["--data-dir", &data, "--audit-log-file", &link], "AUDIT_LOG_FILE"),
        (&["--data-dir", &data, "--audit-log-file", &socket], "AUDIT_LOG_FILE"),
        (&["--data-dir", &data, "--listen-client-urls", &format!("unix://{file}")], "LISTEN_CLIENT_URLS"),
        (&["--data-dir", &data, "--listen-client-urls=http://0.0.0.0:2379,http://[::]:2379"], "overlaps"),
        (&["--listen-client-urls=http://[::1]:2379", "--listen-metrics-urls=http://[::1]:2379"], "overlaps"),
    ] {
        let output = check(flags);
        assert!(!output.status.success() && output_text(&output).contains(says), "{output:?}");
    }
    assert_eq!(dir.path().read_dir().expect("listed").count(), 3, "a check changes nothing");
}

/// Many hosts give them to every process, and each thread would then hold megabytes.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_takes_no_transparent_huge_pages() {
    let cluster = Cluster::started(1, &[]).await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(0))).expect("it runs");
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}

/// Under a small memory limit, a node executes itself again. Its mount namespace only pretends that limit.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_little_memory_starts_through_a_link_or_the_loader() {
    use std::fs;
    use std::os::unix::fs::symlink;

    let dir = tempfile::tempdir().expect("a directory");
    let (script, link) = (dir.path().join("start"), dir.path().join("linked"));
    symlink(env!("CARGO_BIN_EXE_bellwether"), &link).expect("linked");
    let maps = fs::read_to_string("/proc/self/maps").expect("readable");
    let loader = maps.split_whitespace().find(|word| word.contains("/ld-")).unwrap_or_default();
    let limit = "mount -t tmpfs none /sys/fs/cgroup && echo 200000000 >/sys/fs/cgroup/memory.max";

    for loader in ["", loader] {
        let program = format!(r#"{loader} "{}""#, link.display());
        if !crate::support::write_start_with_mounts(&script, limit, &program) {
            return crate::support::skip("this user cannot create a mount namespace");
        }

        let cluster = Cluster::new(1, &[]);
        cluster.start_version(0, &script).await;
        cluster.wait_leader().await;
        if loader.is_empty() {
            let read =
                |file| fs::read_to_string(format!("/proc/{}/{file}", cluster.pid(0))).expect("readable");
            assert!(read("environ").contains("MIMALLOC_PURGE_DELAY=0"));
            assert_eq!(read("comm"), "linked\n");
        }
    }
}
