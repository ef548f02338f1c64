use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::config::{Certificates, TlsConfig};
use super::issue::{self, Authority, Issued};
use super::{Certificate, Tls};

/// A directory with the files `a.crt`, `a.key`, `b.crt` and `b.key`.
fn directory() -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    for name in ["a", "b"] {
        let issued = issue::self_signed(name, &[]).expect("a certificate");
        store(&issued, directory.path(), name);
    }
    directory
}

fn store(issued: &Issued, directory: &Path, name: &str) {
    let file = |ending| directory.join(format!("{name}.{ending}"));
    issued.store(&file("crt"), &file("key")).expect("written");
}

fn config(cert: PathBuf, key: PathBuf) -> TlsConfig {
    let certificates = Certificates { cert, key, trusted_ca: None, crl: None };
    TlsConfig { clients: Some(certificates.clone()), members: Some(certificates), ..TlsConfig::default() }
}

fn problem(config: &TlsConfig) -> String {
    Tls::load(config).err().expect("it cannot be used")
}

#[test]
fn a_new_certificate_never_changes_a_file_that_somebody_reads() {
    let directory = directory();
    let files = ["a.crt", "a.key"].map(|name| directory.path().join(name));
    let read = |file: &PathBuf| std::fs::read_to_string(file).expect("read");
    let old = files.each_ref().map(read);
    let opened = files.each_ref().map(|file| std::fs::File::open(file).expect("opened"));

    let issued = issue::self_signed("a", &[]).expect("a certificate");
    store(&issued, directory.path(), "a");

    assert_eq!(opened.map(|file| std::io::read_to_string(file).expect("read")), old);
    assert_eq!(files.each_ref().map(read), [issued.certificate, issued.key]);
    assert_eq!(files[1].metadata().expect("it exists").mode() & 0o777, 0o600);
    assert_eq!(directory.path().read_dir().expect("listed").count(), 4);
}

#[test]
fn a_failed_write_names_only_the_file_that_was_asked_for() {
    let directory = directory();
    let [certificate, key] = ["c.crt", "missing/c.key"].map(|name| directory.path().join(name));
    let issued = issue::self_signed("c", &[]).expect("a certificate");
    let error = issued.store(&certificate, &key).expect_err("no such directory").to_string();
    assert_eq!(
        error,
        format!(
            "cannot write {}: there is no directory {}/missing",
            key.display(),
            directory.path().display()
        )
    );
    assert!(!certificate.exists());
}

#[test]
fn an_unusable_file_or_cipher_suite_is_named() {
    let directory = directory();
    let file = |name| directory.path().join(name);
    assert!(Tls::load(&config(file("a.crt"), file("a.key"))).is_ok());
    let others = problem(&config(file("a.crt"), file("b.key")));
    assert!(others.contains("a.crt") && others.contains("b.key"), "{others}");
    let absent = problem(&config(file("c.crt"), file("a.key")));
    assert!(absent.contains("c.crt"), "{absent}");
    let swapped = problem(&config(file("a.key"), file("a.crt")));
    assert!(swapped.contains("a.key: found no certificate"), "{swapped}");
    let suites = vec!["TLS_RSA_WITH_RC4_128_SHA".to_owned()];
    let weak = problem(&TlsConfig { cipher_suites: suites, ..config(file("a.crt"), file("a.key")) });
    assert!(weak.contains("RC4") && weak.contains("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"), "{weak}");
}

#[test]
fn cipher_suites_may_have_the_names_that_go_uses() {
    let directory = directory();
    let opens = |suite: &str| {
        let config = config(directory.path().join("a.crt"), directory.path().join("a.key"));
        Tls::load(&TlsConfig { cipher_suites: vec![suite.to_owned()], ..config }).is_ok()
    };
    assert!(opens("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"));
    assert!(opens("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"));
    assert!(!opens("TLS_ECDHE_RSA_WITH"));
}

#[test]
fn a_certificate_is_valid_only_for_the_members_that_it_names() {
    let (authority, _) = Authority::create("members").expect("a CA");
    let issued =
        authority.issue("node1", &["one.example".to_owned(), "10.0.0.1".to_owned()]).expect("a certificate");
    let directory = tempfile::tempdir().expect("a directory");
    store(&issued, directory.path(), "node1");
    let chain = super::setup::all_in(&directory.path().join("node1.crt")).expect("a chain");
    let certificate = Certificate::new(&chain, true).expect("it can be read");
    assert!(certificate.names("node1") && certificate.names("one.example"));
    assert!(!certificate.names("node2") && !certificate.names("node") && !certificate.names(""));
}
