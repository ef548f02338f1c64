//! Nodes as drop-in replacements for etcd: started under its name, with the flags and variables that kubeadm, Talos,
//! etcd-operator and Bitnami's chart write.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;

use crate::support::{Certs, Process, Reply, Request, WAIT_TIMEOUT, eventually, free_ports};

/// The members of a cluster. All addresses are on 127.0.0.1.
struct Members {
    dir: TempDir,
    names: [&'static str; 3],
    scheme: &'static str,
    clients: Vec<u16>,
    peers: Vec<u16>,
    tls: Option<TlsConnector>,
    processes: Vec<Option<Process>>,
}

impl Members {
    fn new(names: [&'static str; 3], tls: Option<TlsConnector>) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        symlink(env!("CARGO_BIN_EXE_bellwether"), dir.path().join("etcd")).expect("a link");
        let ports = free_ports(6);
        let scheme = if tls.is_some() { "https" } else { "http" };
        let (clients, peers) = (ports[..3].to_vec(), ports[3..].to_vec());
        Self { dir, names, scheme, clients, peers, tls, processes: vec![None, None, None] }
    }

    fn client_url(&self, i: usize) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.clients[i])
    }

    fn peer_url(&self, i: usize) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.peers[i])
    }

    /// The value of `--initial-cluster` for the first `count` members.
    fn initial_cluster(&self, count: usize) -> String {
        let members = (0..count).map(|i| format!("{}={}", self.names[i], self.peer_url(i)));
        members.collect::<Vec<_>>().join(",")
    }

    fn data_dir(&self, i: usize) -> PathBuf {
        self.dir.path().join(self.names[i])
    }

    fn log(&self, i: usize) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("{}.log", self.names[i]))).expect("a log")
    }

    fn start(&mut self, i: usize, flags: &[(&str, String)], variables: &[(&str, String)]) {
        let mut command = Command::new(self.dir.path().join("etcd"));
        command.args(flags.iter().map(|(name, value)| format!("--{name}={value}")));
        command
            .current_dir(self.dir.path())
            .env_clear()
            .envs(variables.iter().map(|(name, value)| (name, value)));
        let log = self.dir.path().join(format!("{}.log", self.names[i]));
        self.processes[i] = Some(Process::spawn(command, &log).expect("it starts"));
    }

    async fn stop(&mut self, i: usize) {
        let mut process = self.processes[i].take().expect("a started member");
        process.signal(Signal::TERM).expect("it runs");
        process.wait(WAIT_TIMEOUT).await;
    }

    async fn send(&self, i: usize, request: Request) -> Result<Reply, String> {
        let reply = request.send_over(self.clients[i], self.tls.as_ref()).await;
        reply.map_err(|error| format!("{}: {error}\n{}", self.names[i], self.log(i)))
    }

    /// Calls a method of etcd's gateway until it succeeds.
    async fn call(&self, i: usize, method: &str, body: Value) -> Value {
        eventually(WAIT_TIMEOUT, || async {
            let reply = self.send(i, Request::post(format!("/v3/{method}"), body.to_string())).await?;
            if reply.status == 200 {
                Ok(reply.json())
            } else {
                Err(format!("{}\n{}", reply.text(), self.log(i)))
            }
        })
        .await
    }

    /// Writes through one member, and reads through another one.
    async fn write_and_read(&self, writer: usize, reader: usize) {
        let key = BASE64.encode(format!("{writer}-{reader}"));
        self.call(writer, "kv/put", json!({"key": key, "value": BASE64.encode("1")})).await;
        assert_eq!(self.call(reader, "kv/range", json!({"key": key})).await["count"], "1");
    }

    /// Waits until this member lists the first `count` members with all their addresses.
    async fn wait_listed(&self, i: usize, count: usize) {
        eventually(WAIT_TIMEOUT, || async {
            let list = self.call(i, "cluster/member/list", json!({})).await;
            let listed = |j: usize| {
                let urls = [json!([self.peer_url(j)]), json!([self.client_url(j)])];
                let members = list["members"].as_array().into_iter().flatten();
                let named = |member: &&Value| member["name"] == self.names[j];
                members
                    .filter(named)
                    .any(|member| [&member["peerURLs"], &member["clientURLs"]] == [&urls[0], &urls[1]])
            };
            if (0..count).all(listed) { Ok(()) } else { Err(format!("{list}\n{}", self.log(i))) }
        })
        .await;
    }

    /// Adds a member as `etcdctl member add` does, and returns its id.
    async fn add(&self, i: usize, is_learner: bool) -> Value {
        let new = json!({"peerURLs": [self.peer_url(i)], "isLearner": is_learner});
        self.call(0, "cluster/member/add", new).await["member"]["ID"].clone()
    }
}

fn flag(name: &'static str, value: impl ToString) -> (&'static str, String) {
    (name, value.to_string())
}

/// kubeadm starts one member. For each further one it adds a learner, starts it, and promotes it.
#[tokio::test(flavor = "multi_thread")]
async fn kubeadm_s_manifests_start_a_cluster() {
    let certs = Certs::make();
    let mut members = Members::new(["node-1", "node-2", "node-3"], Some(certs.client(Some("root"))));
    let (local, metrics) = (free_ports(3), free_ports(3));
    let manifest = |members: &Members, i: usize| {
        let (client, peer, name) = (members.client_url(i), members.peer_url(i), members.names[i]);
        let file = |file: String| certs.path(&file).display().to_string();
        let mut flags = vec![
            flag("name", name),
            flag("feature-gates", "InitialCorruptCheck=true"),
            flag("listen-client-urls", format!("https://127.0.0.1:{},{client}", local[i])),
            flag("advertise-client-urls", client),
            flag("listen-peer-urls", &peer),
            flag("initial-advertise-peer-urls", peer),
            flag("data-dir", members.data_dir(i).display()),
            flag("cert-file", file(format!("{name}.crt"))),
            flag("key-file", file(format!("{name}.key"))),
            flag("trusted-ca-file", file("ca.crt".to_owned())),
            flag("client-cert-auth", true),
            flag("peer-cert-file", file(format!("{name}.peer.crt"))),
            flag("peer-key-file", file(format!("{name}.peer.key"))),
            flag("peer-trusted-ca-file", file("peer-ca.crt".to_owned())),
            flag("peer-client-cert-auth", true),
            flag("snapshot-count", 10000),
            flag("listen-metrics-urls", format!("http://127.0.0.1:{}", metrics[i])),
            flag("watch-progress-notify-interval", "5s"),
            flag("initial-cluster", members.initial_cluster(i + 1)),
        ];
        flags.extend((i > 0).then(|| flag("initial-cluster-state", "existing")));
        flags
    };
    members.start(0, &manifest(&members, 0), &[]);
    for i in 1..3 {
        let learner = members.add(i, true).await;
        members.start(i, &manifest(&members, i), &[]);
        members.call(0, "cluster/member/promote", json!({"ID": learner})).await;
    }
    members.write_and_read(1, 2).await;
    for i in 0..3 {
        members.wait_listed(i, 3).await;
        // The probes of the manifest have no certificate.
        eventually(WAIT_TIMEOUT, || async {
            let ready = Request::get("/readyz").send(metrics[i]).await.map_err(|error| error.to_string())?;
            if ready.status == 200 { Ok(()) } else { Err(ready.text()) }
        })
        .await;
        let health = Request::get("/health").send_over(local[i], members.tls.as_ref()).await;
        health.expect("it listens").expect(200);
    }
    assert!(members.log(0).contains("--feature-gates has no effect"), "{}", members.log(0));
    assert!(members.data_dir(0).join("bellwether/identity").exists(), "etcd's own files stay beside it");
}

/// Talos names the members only to a node without data.
#[tokio::test(flavor = "multi_thread")]
async fn talos_s_flags_start_a_cluster_and_restart_it() {
    let certs = Certs::make();
    let mut members = Members::new(["node-1", "node-2", "node-3"], Some(certs.client(Some("root"))));
    let flags = |members: &Members, i: usize, has_data: bool| {
        let (client, peer, name) = (members.client_url(i), members.peer_url(i), members.names[i]);
        let file = |file: &str| certs.path(file).display().to_string();
        let mut flags = vec![
            flag("name", name),
            flag("data-dir", members.data_dir(i).display()),
            flag("listen-peer-urls", &peer),
            flag("listen-client-urls", &client),
            flag("client-cert-auth", true),
            flag("cert-file", file(&format!("{name}.crt"))),
            flag("key-file", file(&format!("{name}.key"))),
            flag("trusted-ca-file", file("ca.crt")),
            flag("peer-client-cert-auth", true),
            flag("peer-cert-file", file(&format!("{name}.peer.crt"))),
            flag("peer-key-file", file(&format!("{name}.peer.key"))),
            flag("peer-trusted-ca-file", file("peer-ca.crt")),
            flag("advertise-client-urls", client),
            flag("initial-cluster-state", if i > 0 || has_data { "existing" } else { "new" }),
        ];
        if !has_data {
            flags.push(flag("initial-cluster", members.initial_cluster(i + 1)));
            flags.push(flag("initial-advertise-peer-urls", peer));
        }
        flags
    };
    members.start(0, &flags(&members, 0, false), &[]);
    for i in 1..3 {
        members.add(i, false).await;
        members.start(i, &flags(&members, i, false), &[]);
        members.wait_listed(0, i + 1).await;
    }
    members.write_and_read(0, 2).await;
    members.stop(0).await;
    members.start(0, &flags(&members, 0, true), &[]);
    members.write_and_read(0, 1).await;
    members.wait_listed(0, 3).await;
}

/// etcd-operator has flags for the addresses, and variables for the cluster. It adds one member after another.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_operator_s_flags_start_a_cluster() {
    let mut members = Members::new(["test-0", "test-1", "test-2"], None);
    for i in 0..3 {
        if i > 0 {
            members.add(i, false).await;
        }
        let flags = [
            flag("name", members.names[i]),
            flag("listen-peer-urls", members.peer_url(i)),
            flag("listen-client-urls", members.client_url(i)),
            flag("initial-advertise-peer-urls", members.peer_url(i)),
            flag("advertise-client-urls", members.client_url(i)),
        ];
        let variables = [
            flag("ETCD_INITIAL_CLUSTER_STATE", if i > 0 { "existing" } else { "new" }),
            flag("ETCD_INITIAL_CLUSTER", members.initial_cluster(i + 1)),
            flag("ETCD_DATA_DIR", members.data_dir(i).display()),
        ];
        members.start(i, &flags, &variables);
        members.write_and_read(i, 0).await;
        members.wait_listed(0, i + 1).await;
    }
}

/// Bitnami's chart has only variables. Clients are told the addresses for clients, and the others serve none.
#[tokio::test(flavor = "multi_thread")]
async fn the_variables_of_bitnami_s_chart_start_a_cluster() {
    let mut members = Members::new(["etcd-0", "etcd-1", "etcd-2"], None);
    for i in 0..3 {
        let variables = [
            flag("ETCD_NAME", members.names[i]),
            flag("ETCD_DATA_DIR", members.data_dir(i).display()),
            flag("ETCD_ADVERTISE_CLIENT_URLS", members.client_url(i)),
            flag("ETCD_LISTEN_CLIENT_URLS", members.client_url(i)),
            flag("ETCD_INITIAL_ADVERTISE_PEER_URLS", members.peer_url(i)),
            flag("ETCD_LISTEN_PEER_URLS", members.peer_url(i)),
            flag("ETCD_INITIAL_CLUSTER_TOKEN", "etcd-cluster-k8s"),
            flag("ETCD_INITIAL_CLUSTER_STATE", "new"),
            // The chart's list ends with a comma.
            flag("ETCD_INITIAL_CLUSTER", members.initial_cluster(3) + ","),
            flag("ETCD_ON_K8S", "yes"),
            flag("ALLOW_NONE_AUTHENTICATION", "yes"),
        ];
        members.start(i, &[], &variables);
    }
    members.write_and_read(0, 1).await;
    for i in 0..3 {
        members.wait_listed(i, 3).await;
    }
    let leader = eventually(WAIT_TIMEOUT, || async {
        let status = members.send(0, Request::get("/status")).await?.json();
        let leads = |i: &usize| status["leaderUrl"] == members.client_url(*i);
        (0..3).find(leads).ok_or(status.to_string())
    })
    .await;
    let follower = (leader + 1) % 3;
    let moved = members.send(follower, Request::put("/key/a?redirect=true", "1")).await.expect("it answers");
    let target = format!("{}/key/a?redirect=true", members.client_url(leader));
    assert_eq!(moved.expect(307).header("location"), Some(target.as_str()));
    for (path, status) in [("/health", 200), ("/version", 200), ("/metrics", 404), ("/key/a", 404)] {
        Request::get(path).send(members.peers[follower]).await.expect("it listens").expect(status);
    }
    // The others know the addresses of a member that is down.
    members.processes[leader] = None;
    members.write_and_read(follower, follower).await;
    members.wait_listed(follower, 3).await;
}

/// The file is one that an editor on Windows has saved.
#[tokio::test(flavor = "multi_thread")]
async fn a_yaml_file_starts_a_node_with_a_socket() {
    let mut members = Members::new(["alone", "", ""], None);
    let socket_dir = crate::support::socket_dir();
    let socket = socket_dir.path().join("etcd.sock");
    let file = members.dir.path().join("etcd.conf.yml");
    let lines = [
        "\u{feff}# This is the configuration file for the etcd server.".to_owned(),
        "name: 'alone'".to_owned(),
        "data-dir:".to_owned(),
        format!("listen-peer-urls: {}", members.peer_url(0)),
        format!("listen-client-urls: {},unix://{}", members.client_url(0), socket.display()),
        format!("advertise-client-urls: {}", members.client_url(0)),
        "peer-transport-security:".to_owned(),
        "  client-cert-auth: false".to_owned(),
        String::new(),
    ];
    std::fs::write(&file, lines.join("\r\n")).expect("written");
    members.start(0, &[flag("config-file", file.display()), flag("name", "ignored")], &[]);
    members.write_and_read(0, 0).await;
    members.wait_listed(0, 1).await;
    let mut stream = UnixStream::connect(&socket).await.expect("it listens");
    stream.write_all(b"GET /health HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await.expect("sent");
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.expect("a reply");
    assert!(reply.starts_with("HTTP/1.1 200"), "{reply}");
    assert!(members.dir.path().join("alone.etcd/bellwether").is_dir(), "the default directory");
}

/// etcd allows both, and its own tests do so.
#[tokio::test(flavor = "multi_thread")]
async fn members_share_a_certificate_and_an_address_serves_http_and_https() {
    let certs = Certs::for_nodes(1);
    let file = |name: &str| certs.path(name).display().to_string();
    let mut members = Members::new(["a", "b", "c"], Some(certs.client(Some("root"))));
    for i in 0..3 {
        let (client, peer) = (members.client_url(i), members.peer_url(i));
        let flags = [
            flag("name", members.names[i]),
            flag("listen-client-urls", format!("{client},{}", client.replace("https", "http"))),
            flag("advertise-client-urls", client),
            flag("listen-peer-urls", &peer),
            flag("initial-advertise-peer-urls", peer),
            flag("initial-cluster", members.initial_cluster(3)),
            flag("cert-file", file("node-1.crt")),
            flag("key-file", file("node-1.key")),
            flag("peer-cert-file", file("node-1.peer.crt")),
            flag("peer-key-file", file("node-1.peer.key")),
            flag("peer-trusted-ca-file", file("peer-ca.crt")),
            flag("peer-client-cert-auth", true),
        ];
        members.start(i, &flags, &[]);
    }
    members.write_and_read(0, 1).await;
    members.wait_listed(2, 3).await;
    Request::get("/health").send(members.clients[0]).await.expect("it listens").expect(200);
    let ready = r#""msg":"This node is ready to serve client requests""#;
    eventually(WAIT_TIMEOUT, || async {
        if members.log(0).contains(ready) { Ok(()) } else { Err(members.log(0)) }
    })
    .await;
}
