//! Certificates from openssl's usual one-liners, with this program as both node and client.

use std::path::Path;
use std::process::Command;

use crate::support::{
    Cluster, WAIT_TIMEOUT, bare_command, bellwether, eventually, free_ports, output_text, skip,
};

const KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
const HOST: &str = "-addext subjectAltName=IP:127.0.0.1";

fn openssl(dir: &Path, line: &str) {
    let output =
        Command::new("openssl").args(line.split_whitespace()).current_dir(dir).output().expect("it runs");
    assert!(output.status.success(), "openssl {line}: {}", output_text(&output));
}

/// Makes a certificate that is its own CA.
fn self_signed(dir: &Path, name: &str, more: &str) {
    openssl(dir, &format!("req -x509 {KEY} -subj /CN={name} -keyout {name}.key -out {name}.crt {more}"));
}

/// Makes a certificate without extensions. It has version 1 before OpenSSL 3.2.
fn signed(dir: &Path, name: &str, ca: &str, days: i32) {
    openssl(dir, &format!("req {KEY} -subj /CN={name} -keyout {name}.key -out request"));
    openssl(
        dir,
        &format!(
            "x509 -req -in request -CA {ca}.crt -CAkey {ca}.key -set_serial 7 -days {days} -out {name}.crt"
        ),
    );
}

fn directory() -> Option<tempfile::TempDir> {
    if Command::new("openssl").arg("version").output().is_err() {
        skip("openssl is not installed");
        return None;
    }
    Some(tempfile::tempdir().expect("a directory"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_safe_ones_are_accepted_and_no_others() {
    let Some(dir) = directory() else { return };
    let (dir, file) = (dir.path(), |name: &str| dir.path().join(name).display().to_string());
    self_signed(dir, "node", HOST);
    self_signed(dir, "ca", "");
    signed(dir, "alice", "ca", 1);
    signed(dir, "expired", "ca", -1);
    signed(dir, "by-alice", "alice", 1);
    // It has the name of the trusted CA, and another key.
    openssl(dir, &format!("req -x509 {KEY} -subj /CN=ca -keyout forged-ca.key -out forged-ca.crt"));
    signed(dir, "forged", "forged-ca", 1);

    // It is trusted, but declared to be no CA. The empty configuration adds no second declaration.
    self_signed(dir, "pinned", "-config /dev/null -addext basicConstraints=CA:FALSE");
    signed(dir, "by-pinned", "pinned", 1);
    let both = ["ca.crt", "pinned.crt"].map(|name| std::fs::read(dir.join(name)).expect("it exists"));
    std::fs::write(dir.join("trusted.crt"), both.concat()).expect("written");

    let (cert, key, ca) = (file("node.crt"), file("node.key"), file("trusted.crt"));
    let node = Cluster::new(1, &[("CERT_FILE", &cert), ("KEY_FILE", &key), ("TRUSTED_CA_FILE", &ca)]);
    node.spawn(0);
    let put = |host: &str, trusts: &str, shows: &str| {
        let endpoint = format!("https://{host}:{}", node.port(0));
        let (ca, cert, key) = (file(trusts), file(&format!("{shows}.crt")), file(&format!("{shows}.key")));
        bellwether(&[
            "put",
            "a",
            "1",
            "--timeout=1s",
            "--endpoint",
            &endpoint,
            "--cacert",
            &ca,
            "--cert",
            &cert,
            "--key",
            &key,
        ])
    };
    eventually(WAIT_TIMEOUT, || async {
        let output = put("127.0.0.1", "node.crt", "alice");
        output.status.success().then_some(()).ok_or(output_text(&output))
    })
    .await;

    assert!(put("127.0.0.1", "node.crt", "pinned").status.success());
    for refused in ["expired", "by-pinned", "by-alice", "forged", "forged-ca"] {
        assert!(!put("127.0.0.1", "node.crt", refused).status.success(), "{refused}");
    }
    assert!(!put("127.0.0.1", "ca.crt", "alice").status.success(), "another CA than the node's");
    let other_name = output_text(&put("localhost", "node.crt", "alice"));
    assert!(other_name.contains("-addext subjectAltName"), "{other_name}");
}

#[test]
fn a_check_warns_of_a_certificate_that_others_will_refuse() {
    let Some(dir) = directory() else { return };
    self_signed(dir.path(), "good", HOST);
    signed(dir.path(), "nameless", "good", 1);
    self_signed(dir.path(), "server-only", &format!("{HOST} -addext extendedKeyUsage=serverAuth"));
    for (name, trusted, warning) in [
        ("good", "good", ""),
        ("nameless", "good", "names no host"),
        ("server-only", "server-only", "clientAuth"),
    ] {
        let ports = free_ports(2);
        let flags = format!(
            "etcd --dry-run --data-dir=data --listen-peer-urls=https://127.0.0.1:{0} \
             --initial-advertise-peer-urls=https://127.0.0.1:{0} --listen-client-urls=http://127.0.0.1:{1} \
             --advertise-client-urls=http://127.0.0.1:{1} --peer-cert-file={name}.crt --peer-key-file={name}.key \
             --peer-trusted-ca-file={trusted}.crt --peer-client-cert-auth",
            ports[0], ports[1]
        );
        let output =
            bare_command().args(flags.split_whitespace()).current_dir(&dir).output().expect("it runs");
        let said = output_text(&output);
        assert!(output.status.success() && said.contains(warning), "{name}: {said}");
        assert_eq!(said.contains("will refuse"), !warning.is_empty(), "{name}: {said}");
    }
}
