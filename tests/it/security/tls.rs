//! TLS on real nodes: which clients and members are accepted, and what happens when certificates change.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bellwether_base::env::net::MEMBER_PREFACE;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList, CertificateRevocationListParams, DnType,
    IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber, date_time_ymd,
};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::support::{
    Certs, Cluster, LONGER_ELECTION_TIMEOUT, Raw, Request, Session, WAIT_TIMEOUT, bare_command, bellwether,
    eventually, exclusive, wait_count,
};

/// The protocols of HTTP/1.1 clients and of etcd's clients.
const PROTOCOLS: [&str; 2] = ["http/1.1", "h2"];

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_speaks_tls_does_what_every_cluster_does() {
    let cluster = Cluster::started_with_tls(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let written = cluster.put((leader + 1) % 3, "/key/a?forward=true", "1").await.expect(200).json();
    assert_eq!(written["leaderId"], cluster.name(leader));
    let refused = cluster.put((leader + 1) % 3, "/key/a", "2").await.expect(503).json();
    assert_eq!(refused["leaderUrl"], cluster.url(leader));
    cluster.kill9(leader);
    let next = cluster.wait_leader_other_than(leader).await;
    cluster.put(next, "/key/a", "2").await.expect(200);
    cluster.start(leader).await;
    cluster.wait_leader().await;
    assert_eq!(cluster.get(leader, "/key/a?consistency=linearizable").await.json()["value"], 2);
    cluster.wait_equal_hashes().await;
    let metrics = cluster.get(leader, "/metrics").await.text();
    assert!(metrics.contains("bellwether_certificate_expiry_timestamp_seconds{file="), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn sighup_reloads_certificates_that_look_unchanged() {
    let cluster = Cluster::started_with_tls(1, &[]).await;
    cluster.wait_leader().await;
    assert!(!cluster.has_logged(0, "Certificates were reloaded"));

    cluster.signal(0, rustix::process::Signal::HUP).expect("it runs");
    cluster.wait_logged(0, "Certificates were reloaded").await;
    cluster.put(0, "/key/a", "1").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_of_a_kubernetes_secret_is_trusted_with_or_without_its_ca() {
    let cluster = Cluster::started_with_tls(1, &[]).await;
    cluster.wait_leader().await;
    let (certs, strangers) = (cluster.certs(), Certs::make());
    let is_trusted = |files: &[(&str, Vec<u8>)]| {
        let secret = tempfile::tempdir().expect("a directory");
        for (name, content) in files {
            fs::write(secret.path().join(name), content).expect("written");
        }
        let cacert = format!("--cacert={}", secret.path().display());
        bellwether(&["ls", "--count", &cacert, "--endpoint", &cluster.url(0)]).status.success()
    };

    let own = ("tls.crt", certs.read("node-1.crt"));
    assert!(is_trusted(&[("ca.crt", certs.read("ca.crt"))]));
    assert!(is_trusted(&[("ca.crt", Vec::new()), own.clone()]));
    assert!(is_trusted(std::slice::from_ref(&own)));
    assert!(!is_trusted(&[("tls.crt", certs.read("node-2.crt"))]), "another certificate of the same CA");
    assert!(!is_trusted(&[("ca.crt", strangers.read("ca.crt")), own]));
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_an_expired_certificate_through_any_node() {
    let certs = Certs::make();
    make(&certs, "node-2", Some("ca"), |terms| {
        terms.subject_alt_names = vec![rcgen::SanType::IpAddress([127, 0, 0, 1].into())];
        terms.not_after = date_time_ymd(2020, 1, 1);
    });
    let ca = format!("--cacert={}", certs.path("ca.crt").display());
    let cluster = Cluster::new(3, &[]).with_tls(certs, None);
    (0..3).for_each(|node| cluster.spawn(node));

    for node in [0, 1] {
        eventually(WAIT_TIMEOUT, || async {
            let output = bellwether(&["doctor", "--output=json", &ca, "--endpoint", &cluster.url(node)]);
            let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let first = &report["findings"][0];
            let is_named = first["title"].as_str().is_some_and(|title| title.ends_with("has expired."));
            is_named.then_some(()).ok_or(format!("{output:?}"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tls_mismatch_is_explained_to_the_client() {
    let secure = Cluster::new(1, &[]).with_tls(Certs::make(), None);
    secure.start_all().await;
    let response = Request::get("/status").send(secure.port(0)).await.expect("an answer in plaintext");
    assert!(response.expect(400).text().contains("https://"));

    let plain = Cluster::started(1, &[]).await;
    let mut client = Raw::connect(plain.port(0)).await.expect("it listens");
    // The beginning of a TLS handshake.
    client.send(&[22, 3, 1, 2, 0, 1, 0, 1]).await;
    let response = client.read_until_closed().await;
    assert_eq!((response.status(), response.closed), (Some(400), true));
    assert!(response.text().contains("http://"), "{}", response.text());

    let endpoint = format!("https://127.0.0.1:{}", plain.port(0));
    for command in [&["get", "a"][..], &["put", "a", "1"], &["status"], &["member", "list"]] {
        let flags = ["--endpoint", &endpoint, "--insecure-skip-tls-verify"];
        let said = crate::support::output_text(&bellwether(&[command, &flags].concat()));
        assert!(said.contains("hint: the node does not use TLS"), "{command:?}: {said}");
    }
}

/// Sends a request with this certificate. An error means that the connection was refused.
async fn ask(cluster: &Cluster, shows: Option<&str>, protocol: &str) -> Result<(), String> {
    let connector = cluster.certs().connector("ca.crt", shows, &[protocol]);
    let stream = TcpStream::connect(("127.0.0.1", cluster.port(0))).await.expect("it listens");
    let host = "localhost".try_into().expect("a name");
    let mut stream = connector.connect(host, stream).await.map_err(|error| error.to_string())?;
    // With TLS 1.3, a client learns only after its handshake that it was refused.
    let hello: &[u8] = match protocol {
        "h2" => b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
        _ => b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n",
    };
    stream.write_all(hello).await.map_err(|error| error.to_string())?;
    stream.read_u8().await.map(drop).map_err(|error| error.to_string())
}

/// Creates a certificate for `name`, signed by this CA or by itself. The test may make its parameters invalid.
fn make(certs: &Certs, file: &str, by: Option<&str>, spoil: impl FnOnce(&mut CertificateParams)) {
    let mut terms = CertificateParams::new(Vec::new()).expect("no names are fine");
    terms.distinguished_name.push(DnType::CommonName, file);
    spoil(&mut terms);
    let key = KeyPair::generate().expect("a key");
    let certificate = match by {
        Some(authority) => terms.signed_by(&key, &issuer(certs, authority)),
        None => terms.self_signed(&key),
    };
    fs::write(certs.path(&format!("{file}.crt")), certificate.expect("signed").pem()).expect("written");
    fs::write(certs.path(&format!("{file}.key")), key.serialize_pem()).expect("written");
}

/// Makes a certificate that is also a CA, as `openssl req -x509` does.
fn as_ca(terms: &mut CertificateParams) {
    terms.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

/// Appends a file to another one.
fn append(certs: &Certs, file: &str, more: &str) {
    let parts = [file, more].map(|file| fs::read_to_string(certs.path(file)).expect("a certificate"));
    fs::write(certs.path(file), parts.concat()).expect("written");
}

fn issuer(certs: &Certs, authority: &str) -> Issuer<'static, KeyPair> {
    let read = |ending: &str| fs::read_to_string(certs.path(&format!("{authority}.{ending}"))).expect("a CA");
    let key = KeyPair::from_pem(&read("key")).expect("its key");
    Issuer::from_ca_cert_pem(&read("crt"), key).expect("its certificate")
}

/// The list of certificates that the clients' CA has revoked. It is valid up to this year.
fn revocations(certs: &Certs, serials: &[u64], next_update: i32) -> CertificateRevocationList {
    let revoked = serials.iter().map(|serial| RevokedCertParams {
        serial_number: SerialNumber::from(*serial),
        revocation_time: date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    });
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(next_update, 1, 1),
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: revoked.collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(&issuer(certs, "ca")).expect("signed")
}

fn revoke(certs: &Certs, serials: &[u64]) {
    certs.replace("revoked.crl", revocations(certs, serials, 2126).pem().expect("a list"));
}

/// Certificates for a node that requires certificates from clients.
fn certs_for_clients() -> Certs {
    let certs = Certs::make().with("TRUSTED_CA_FILE", "ca.crt").with("CLIENT_CRL_FILE", "revoked.crl");
    make(&certs, "revoked", Some("ca"), |terms| terms.serial_number = Some(SerialNumber::from(77)));
    make(&certs, "good", Some("ca"), |terms| terms.serial_number = Some(SerialNumber::from(78)));
    revoke(&certs, &[77]);
    certs
}

/// GHSA-3wh4-j44w-pg92: revoked certificates were accepted on one of two listeners.
#[tokio::test(flavor = "multi_thread")]
async fn only_valid_certificates_are_accepted_in_every_protocol() {
    let certs = certs_for_clients();
    make(&certs, "expired", Some("ca"), |terms| terms.not_after = date_time_ymd(2020, 1, 1));
    make(&certs, "not-yet", Some("ca"), |terms| terms.not_before = date_time_ymd(2100, 1, 1));
    make(&certs, "self-signed", None, |_| {});
    make(&certs, "of-members", Some("peer-ca"), |_| {});
    let cluster = Cluster::new(1, &[]).with_tls(certs, Some("good"));
    cluster.start_all().await;
    for protocol in PROTOCOLS {
        ask(&cluster, Some("good"), protocol).await.expect("a good certificate");
        for bad in ["revoked", "expired", "not-yet", "self-signed", "of-members"] {
            let answer = ask(&cluster, Some(bad), protocol).await;
            assert!(answer.is_err(), "{bad} is taken over {protocol}");
        }
        assert!(ask(&cluster, None, protocol).await.is_err(), "none is taken over {protocol}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_may_be_a_ca_if_a_trusted_one_has_signed_it() {
    let certs = certs_for_clients();
    make(&certs, "signed", Some("ca"), as_ca);
    make(&certs, "trusted", None, as_ca);
    make(&certs, "unknown", None, as_ca);
    make(&certs, "of-members", Some("peer-ca"), as_ca);
    make(&certs, "expired", Some("ca"), |terms| {
        as_ca(terms);
        terms.not_after = date_time_ymd(2020, 1, 1);
    });
    make(&certs, "revoked", Some("ca"), |terms| {
        as_ca(terms);
        terms.serial_number = Some(SerialNumber::from(77));
    });
    append(&certs, "ca.crt", "trusted.crt");
    let cluster = Cluster::new(1, &[]).with_tls(certs, Some("good"));
    cluster.start_all().await;
    for good in ["signed", "trusted"] {
        ask(&cluster, Some(good), "h2").await.expect(good);
    }
    for bad in ["unknown", "of-members", "expired", "revoked"] {
        assert!(ask(&cluster, Some(bad), "h2").await.is_err(), "{bad} is taken");
    }
}

/// The list is in DER, the only form that etcd reads.
#[tokio::test(flavor = "multi_thread")]
async fn an_expired_crl_still_revokes_and_covers_intermediate_cas() {
    let certs = certs_for_clients();
    make(&certs, "between", Some("ca"), |terms| {
        as_ca(terms);
        terms.serial_number = Some(SerialNumber::from(80));
    });
    make(&certs, "client", Some("between"), |_| {});
    append(&certs, "client.crt", "between.crt");
    certs.replace("revoked.crl", revocations(&certs, &[77], 2021).der());
    let cluster = Cluster::new(1, &[]).with_tls(certs, Some("good"));
    cluster.start_all().await;
    ask(&cluster, Some("client"), "h2").await.expect("not revoked yet");
    assert!(ask(&cluster, Some("revoked"), "h2").await.is_err());
    cluster.wait_logged(0, "revoked.crl is out of date").await;
    cluster.certs().replace("revoked.crl", revocations(cluster.certs(), &[77, 80], 2021).der());
    eventually(WAIT_TIMEOUT, || async {
        match ask(&cluster, Some("client"), "h2").await {
            Ok(()) => Err("it is still accepted".to_owned()),
            Err(_) => Ok(()),
        }
    })
    .await;
    ask(&cluster, Some("good"), "h2").await.expect("another certificate");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_ends_when_its_certificate_is_revoked_and_others_stay() {
    let certs = certs_for_clients();
    make(&certs, "other", Some("ca"), |terms| terms.serial_number = Some(SerialNumber::from(79)));
    let (first, second) = (certs.client(Some("good")), certs.client(Some("other")));
    let cluster = Cluster::new(1, &[]).with_tls(certs, Some("other"));
    cluster.start_all().await;
    let open = async |tls| Session::open(cluster.port(0), Some(tls)).await.expect("it listens");
    let (mut revoked, mut stays) = (open(&first).await, open(&second).await);
    revoked.send(Request::get("/livez")).await.expect("not revoked yet");
    stays.send(Request::get("/livez")).await.expect("answered");
    revoke(cluster.certs(), &[77, 78]);
    let until_ended = async { while revoked.send(Request::get("/livez")).await.is_ok() {} };
    tokio::time::timeout(WAIT_TIMEOUT, until_ended).await.expect("the connection ends");
    assert!(ask(&cluster, Some("good"), "h2").await.is_err());
    stays.send(Request::get("/livez")).await.expect("the same connection");
}

/// Waits until every node has reloaded its certificates this many times since its start.
async fn wait_reloaded(cluster: &Cluster, times: usize) {
    eventually(WAIT_TIMEOUT, || async {
        let logs = cluster.logs().into_iter();
        let behind = logs.filter(|log| log.matches("Certificates were reloaded").count() < times).count();
        if behind == 0 { Ok(()) } else { Err(format!("{behind} nodes have not read them")) }
    })
    .await;
}

/// Clients on new and on existing connections must not notice the change.
#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_renewed_under_load() {
    let cluster = Arc::new(Cluster::started_with_tls(3, &[]).await);
    let (done, asked) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let clients: Vec<_> = (0..6)
        .map(|client| {
            let (cluster, done, asked) = (cluster.clone(), done.clone(), asked.clone());
            tokio::spawn(async move {
                let (node, connector) = (client % 3, cluster.certs().client(None));
                let mut kept = Session::open(cluster.port(node), Some(&connector)).await.expect("it listens");
                while !done.load(Ordering::Relaxed) {
                    let put = || Request::put(format!("/key/{client}?forward=true"), "1");
                    kept.send(put()).await.expect("the same connection").expect(200);
                    cluster.ask(node, put()).await.expect(200);
                    asked.fetch_add(2, Ordering::Relaxed);
                }
            })
        })
        .collect();
    for round in 0..3 {
        for node in ["node-1", "node-2", "node-3"] {
            for name in [node.to_owned(), format!("{node}.peer")] {
                // Between the two steps, the node has a certificate and no key for it.
                fs::remove_file(cluster.certs().path(&format!("{name}.crt"))).expect("it was there");
            }
        }
        cluster.certs().issue(&[]);
        wait_reloaded(&cluster, round + 1).await;
        let goal = asked.load(Ordering::Relaxed) + 40;
        wait_count(WAIT_TIMEOUT, goal, || asked.load(Ordering::Relaxed)).await;
    }
    done.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.expect("no request failed");
    }
}

/// Clients that write without a pause, each on its own connection, and through all nodes.
struct Writers {
    /// The number of responses that each client has got.
    answered: Arc<[AtomicUsize; 6]>,
    clients: Vec<JoinHandle<()>>,
}

impl Writers {
    fn start(cluster: &Arc<Cluster>) -> Self {
        let answered = Arc::<[AtomicUsize; 6]>::default();
        let write = |client| tokio::spawn(write_on(cluster.clone(), client, answered.clone()));
        let clients = (0..answered.len()).map(write).collect();
        Self { answered, clients }
    }

    /// Waits until all writes that are under way now, and others after them, are answered.
    async fn wait_answers(&self) {
        let count = || self.answered.iter().map(|answered| answered.load(Ordering::Relaxed));
        let goals: Vec<usize> = count().map(|answered| answered + 2).collect();
        eventually(WAIT_TIMEOUT, || async {
            assert!(!self.clients.iter().any(JoinHandle::is_finished), "the outcome of a write is unknown");
            let waiting = count().zip(&goals).filter(|(answered, goal)| answered < goal).count();
            if waiting == 0 { Ok(()) } else { Err(format!("{waiting} clients wait for answers")) }
        })
        .await;
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.clients.iter().for_each(JoinHandle::abort);
    }
}

async fn write_on(cluster: Arc<Cluster>, client: usize, answered: Arc<[AtomicUsize; 6]>) {
    let (port, connector) = (cluster.port(client % 3), cluster.certs().client(None));
    let mut session = Session::open(port, Some(&connector)).await.expect("it listens");
    loop {
        let put = Request::put(format!("/key/{client}?forward=true&timeout=60s"), "1").timeout(WAIT_TIMEOUT);
        let reply = session.send(put).await.expect("an answer");
        let is_known = reply.status == 200 || reply.json()["outcome"] == "not_applied";
        assert!(is_known, "{}: {}", reply.status, reply.text());
        answered[client].fetch_add(1, Ordering::Relaxed);
    }
}

/// The operator makes all nodes trust both CAs, then gives them new certificates, and then removes the old
/// CA. From then on, the nodes close connections that began with an old certificate.
#[tokio::test(flavor = "multi_thread")]
async fn no_write_has_an_unknown_outcome_when_members_get_a_new_ca() {
    let _exclusive = exclusive().await;
    let cluster = Arc::new(Cluster::started_with_tls(3, &[LONGER_ELECTION_TIMEOUT]).await);
    let writers = Writers::start(&cluster);
    let read = |certs: &Certs, file: &str| fs::read_to_string(certs.path(file)).expect("a certificate");
    for round in 0..3 {
        let (certs, new) = (cluster.certs(), Certs::make());
        let (old_ca, new_ca) = (read(certs, "peer-ca.crt"), read(&new, "peer-ca.crt"));
        certs.replace("peer-ca.crt", format!("{old_ca}\n{new_ca}"));
        wait_reloaded(&cluster, 3 * round + 1).await;
        for node in ["node-1", "node-2", "node-3"] {
            for file in [format!("{node}.peer.key"), format!("{node}.peer.crt")] {
                certs.replace(&file, read(&new, &file));
            }
        }
        wait_reloaded(&cluster, 3 * round + 2).await;
        writers.wait_answers().await;
        certs.replace("peer-ca.crt", &new_ca);
        wait_reloaded(&cluster, 3 * round + 3).await;
        writers.wait_answers().await;
    }
}

/// Sends the greeting of a member over a client's connection, and the greeting of a client over a member's
/// connection.
#[tokio::test(flavor = "multi_thread")]
async fn clients_do_not_pass_for_members_nor_members_for_clients() {
    let certs = Certs::make().with("TRUSTED_CA_FILE", "ca.crt");
    let cluster = Cluster::new(1, &[]).with_tls(certs, Some("root"));
    cluster.start_all().await;
    let http = b"GET /key/a HTTP/1.1\r\nHost: a\r\n\r\n";
    let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let member = [MEMBER_PREFACE, http2].concat();
    for (description, trusts, shows, protocol, says) in [
        ("a client that goes on as a member", "ca.crt", Some("root"), "h2", &member[..]),
        ("a member that goes on as a client", "peer-ca.crt", Some("node-1.peer"), "bellwether/1", &http[..]),
        ("a client's certificate", "peer-ca.crt", Some("root"), "bellwether/1", &member[..]),
        ("no certificate", "peer-ca.crt", None, "bellwether/1", &member[..]),
    ] {
        let connector = cluster.certs().connector(trusts, shows, &[protocol]);
        let stream = TcpStream::connect(("127.0.0.1", cluster.port(0))).await.expect("it listens");
        let host = "localhost".try_into().expect("a name");
        let Ok(mut stream) = connector.connect(host, stream).await else { continue };
        let mut heard = Vec::new();
        // The connection may already be refused.
        let _ = stream.write_all(says).await;
        let _ = tokio::time::timeout(WAIT_TIMEOUT, stream.read_to_end(&mut heard)).await.expect("an end");
        assert!(heard.is_empty(), "{description}: {}", String::from_utf8_lossy(&heard));
    }
    let mut plain = Raw::connect(cluster.port(0)).await.expect("it listens");
    plain.send(&member).await;
    assert!(plain.read_until_closed().await.bytes.is_empty(), "a member in plaintext");
    cluster.wait_logged(0, "members must use TLS").await;
}

async fn change(cluster: &Cluster, path: &str, body: Value) {
    cluster.ask(0, Request::post(format!("/v3/auth/{path}"), body.to_string())).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_authenticates_a_user_but_not_through_the_gateway() {
    let certs = Certs::make().with("TRUSTED_CA_FILE", "ca.crt");
    certs.issue(&["--client", "alice", "--client", "stranger"]);
    let clients = ["alice", "stranger", "root"].map(|name| certs.client(Some(name)));
    let cluster = Cluster::new(1, &[("CLIENT_CERT_AUTH", "true")]).with_tls(certs, Some("root"));
    cluster.start_all().await;
    cluster.wait_leader().await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    for name in ["root", "alice"] {
        change(&cluster, "user/add", json!({"name": name, "options": {"no_password": true}})).await;
        change(&cluster, "role/add", json!({"name": name})).await;
        change(&cluster, "user/grant", json!({"user": name, "role": name})).await;
    }
    let permission = json!({"permType": "READ", "key": "YQ=="});
    change(&cluster, "role/grant", json!({"name": "alice", "perm": permission})).await;
    change(&cluster, "enable", json!({})).await;
    let [alice, stranger, root] = clients;
    let status = async |tls, request: Request| {
        let reply = request.send_over(cluster.port(0), Some(tls)).await;
        reply.expect("an answer").status.as_u16()
    };
    assert_eq!(status(&alice, Request::get("/key/a")).await, 200);
    assert_eq!(status(&alice, Request::put("/key/a", "2")).await, 403);
    assert_eq!(status(&stranger, Request::get("/key/a")).await, 403);
    assert_eq!(status(&root, Request::put("/key/a", "2")).await, 200);
    let range = || Request::post("/v3/kv/range", json!({"key": "YQ=="}).to_string());
    let refused = range().send_over(cluster.port(0), Some(&root)).await.expect("an answer");
    assert!(refused.expect(400).text().contains("user name is empty"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_the_login_of_commands_that_call_the_gateway() {
    let certs = Certs::make().with("TRUSTED_CA_FILE", "ca.crt");
    certs.issue(&["--client", "alice"]);
    let dir = certs.dir().to_owned();
    let cluster = Cluster::new(1, &[("CLIENT_CERT_AUTH", "true")]).with_tls(certs, Some("root"));
    cluster.start_all().await;
    cluster.wait_leader().await;
    let run_as = |user: &str, line: &str| {
        let login =
            format!("--cacert ca.crt --cert {user}.crt --key {user}.key --endpoint {}", cluster.url(0));
        let words = line.split(' ').chain(login.split(' '));
        bare_command().current_dir(&dir).args(words).output().expect("it runs")
    };
    let as_root = |line: &str| {
        let output = run_as("root", line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    change(&cluster, "user/add", json!({"name": "root", "options": {"no_password": true}})).await;
    change(&cluster, "user/grant", json!({"user": "root", "role": "root"})).await;
    change(&cluster, "enable", json!({})).await;

    as_root("user add alice --no-password");
    as_root("role add readers");
    as_root("role grant-permission readers read app/ --prefix");
    as_root("user grant-role alice readers");
    assert!(as_root("user get alice").contains("readers"));
    as_root("auth status");
    as_root("alarm list");

    as_root("put app/a 1");
    as_root("snapshot save backup.db");
    as_root("del --prefix app/ --compact --yes");
    as_root("revert --prefix app/ --from backup.db --yes");
    assert_eq!(as_root("get app/a"), "1\n");

    // The certificate gives no more than its user's permissions.
    for line in ["user add mallory --no-password", "del --prefix app/ --compact --yes"] {
        let refusal = String::from_utf8(run_as("alice", line).stderr).expect("text");
        assert!(refusal.to_lowercase().contains("permission"), "{line}: {refusal}");
    }
    assert_eq!(as_root("get app/a"), "1\n");
    assert!(!as_root("user list").contains("mallory"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_makes_a_certificate_itself() {
    let cluster = Cluster::new(1, &[]);
    let mut env = cluster.env_of(0);
    env.push(("AUTO_TLS".to_owned(), "true".to_owned()));
    let certs = Certs::make();
    cluster.spawn_with(0, &env);
    let own = cluster.data_dir(0).join("auto-tls.crt");
    eventually(WAIT_TIMEOUT, || async {
        fs::copy(&own, certs.path("auto.crt")).map_err(|error| error.to_string())
    })
    .await;
    let connector = certs.connector("auto.crt", None, &[]);
    eventually(WAIT_TIMEOUT, || async {
        let reply = Request::get("/livez").send_over(cluster.port(0), Some(&connector)).await;
        reply.map(|reply| drop(reply.expect(200))).map_err(|error| error.to_string())
    })
    .await;
}
