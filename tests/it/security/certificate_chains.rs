//! Chains that webpki accepts and Go refuses.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
    date_time_ymd,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::support::{Cluster, Request, WAIT_TIMEOUT, bare_command, eventually, output_text};

type Edit = fn(&mut CertificateParams);

struct Issued {
    params: CertificateParams,
    key: KeyPair,
    certificate: rcgen::Certificate,
}

impl Issued {
    fn new(name: &str, by: Option<&Self>, edits: &[Edit]) -> Self {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(name.as_bytes().to_vec().into());
        edits.iter().for_each(|edit| edit(&mut params));
        let key = KeyPair::generate().expect("a key");
        let certificate =
            by.map_or_else(|| params.self_signed(&key), |by| params.signed_by(&key, &by.issuer()));
        Self { certificate: certificate.expect("signed"), params, key }
    }

    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }

    fn revoke(&self, other: &Self) -> String {
        let serial_number = other.params.serial_number.clone().expect("a number");
        let revocation_time = date_time_ymd(2020, 1, 1);
        let list = CertificateRevocationListParams {
            this_update: revocation_time,
            next_update: date_time_ymd(3000, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number,
                revocation_time,
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer()).and_then(|list| list.pem()).expect("signed")
    }
}

const CA: Edit = |it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
const EXPIRED: Edit = |it| it.not_after = date_time_ymd(2020, 1, 1);
const NO_CERT_SIGN: Edit = |it| it.key_usages = vec![KeyUsagePurpose::DigitalSignature];

/// A node that requires client certificates.
struct Node {
    cluster: Cluster,
    ca: Issued,
    _files: tempfile::TempDir,
}

impl Node {
    async fn start(ca: Issued, trusted: &str, revoked: &str) -> Self {
        let files = tempfile::tempdir().expect("a directory");
        let own = Issued::new("node", Some(&ca), &[]);
        let contents = [
            ("CERT_FILE", own.certificate.pem()),
            ("KEY_FILE", own.key.serialize_pem()),
            ("TRUSTED_CA_FILE", format!("{trusted}{}", ca.certificate.pem())),
            ("CLIENT_CRL_FILE", ca.revoke(&Issued::new("nobody", None, &[])) + revoked),
        ];
        let paths = contents.map(|(name, content)| {
            fs::write(files.path().join(name), content).expect("written");
            (name, files.path().join(name).display().to_string())
        });
        let mut env = Vec::from_iter(paths.iter().map(|(name, path)| (*name, path.as_str())));
        env.push(("CLIENT_CERT_AUTH", "true"));

        let node = Self { cluster: Cluster::new(1, &env), ca, _files: files };
        node.cluster.spawn(0);
        node.wait_for(&node.client(&[&own]), Some(200)).await;
        node
    }

    fn client(&self, chain: &[&Issued]) -> TlsConnector {
        let mut roots = RootCertStore::empty();
        roots.add(self.ca.certificate.der().clone()).expect("a CA");
        let key = PrivateKeyDer::try_from(chain[0].key.serialize_der()).expect("a key");
        let chain = chain.iter().map(|it| it.certificate.der().clone()).collect();
        let config =
            ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
        let config = config
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key);
        Arc::new(config.expect("a certificate with its key")).into()
    }

    /// `None` if the connection is refused.
    async fn status(&self, client: &TlsConnector, request: Request) -> Option<u16> {
        Some(request.send_over(self.cluster.port(0), Some(client)).await.ok()?.status.as_u16())
    }

    async fn wait_for(&self, client: &TlsConnector, expected: Option<u16>) {
        eventually(WAIT_TIMEOUT, || async {
            let status = self.status(client, Request::get("/readyz")).await;
            if status == expected { Ok(()) } else { Err(format!("{status:?}")) }
        })
        .await;
    }

    async fn accepts(&self, chain: &[&Issued]) -> bool {
        self.status(&self.client(chain), Request::get("/livez")).await.is_some()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trusted_certificate_is_checked_like_the_rest_of_its_chain() {
    let flawed: [(&str, &[Edit]); 7] = [
        ("revoked", &[CA]),
        ("leaf", &[]),
        ("expired", &[CA, EXPIRED]),
        ("future", &[CA, |it| it.not_before = date_time_ymd(2999, 1, 1)]),
        ("no-cert-sign", &[CA, NO_CERT_SIGN]),
        ("for-servers", &[CA, |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]]),
        (
            "critical",
            &[CA, |it| {
                it.custom_extensions.push(CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0]));
                it.custom_extensions[0].set_criticality(true);
            }],
        ),
    ];
    let ca = Issued::new("ca", None, &[CA]);
    let flawed = flawed.map(|(name, edits)| (name, Issued::new(name, Some(&ca), edits)));
    let shallow = Issued::new("shallow", None, &[|it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))]);
    let in_a_later_list = Issued::new("alice", Some(&ca), &[]);

    // The expired copy of the CA comes first, and must not hide the renewed one.
    let mut before_renewal = ca.params.clone();
    EXPIRED(&mut before_renewal);
    let mut trusted = before_renewal.self_signed(&ca.key).expect("signed").pem() + &shallow.certificate.pem();
    trusted.extend(flawed.iter().map(|(_, it)| it.certificate.pem()));
    let revoked = ca.revoke(&flawed[0].1) + &ca.revoke(&in_a_later_list);
    let node = Node::start(ca, &trusted, &revoked).await;

    let env = node.cluster.env_of(0).into_iter().map(|(name, value)| (format!("BELLWETHER_{name}"), value));
    let check = output_text(&bare_command().envs(env).args(["serve", "--check"]).output().expect("it runs"));
    for (name, issuer) in &flawed {
        // A certificate that is a CA takes another path through the verifier.
        for edits in [&[][..], &[CA]] {
            assert!(!node.accepts(&[&Issued::new("bob", Some(issuer), edits)]).await, "below {name}");
        }
        assert!(check.contains(&format!("\"CN={name}\"")), "{name}: {check}");
    }
    assert!(!check.contains("CN=shallow") && !check.contains("CN=ca"), "{check}");
    assert!(node.accepts(&[&flawed[1].1]).await, "a trusted leaf vouches for itself");
    assert!(!node.accepts(&[&in_a_later_list]).await);

    for (root, edits, is_accepted) in
        [(&node.ca, &[CA][..], true), (&node.ca, &[CA, NO_CERT_SIGN], false), (&shallow, &[CA], false)]
    {
        let intermediate = Issued::new("intermediate", Some(root), edits);
        let bob = Issued::new("bob", Some(&intermediate), &[]);
        assert_eq!(node.accepts(&[&bob, &intermediate]).await, is_accepted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_common_name_is_the_user() {
    let node = Node::start(Issued::new("ca", None, &[CA]), "", "").await;
    let then_root: Edit = |it| it.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "root");
    let then_alice: Edit = |it| it.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "alice");
    let root = node.client(&[&Issued::new("alice", Some(&node.ca), &[then_root])]);
    let alice = node.client(&[&Issued::new("root", Some(&node.ca), &[then_alice])]);
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"root"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        assert_eq!(node.status(&root, Request::post(format!("/v3/auth/{path}"), body)).await, Some(200));
    }
    assert_eq!(node.status(&root, Request::get("/v1/top")).await, Some(200));
    assert_eq!(node.status(&alice, Request::get("/v1/top")).await, Some(403));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_session_does_not_outlive_its_certificate() {
    let node = Node::start(Issued::new("ca", None, &[CA]), "", "").await;
    let short: Edit = |it| it.not_after = (SystemTime::now() + Duration::from_secs(5)).into();
    let client = node.client(&[&Issued::new("alice", Some(&node.ca), &[short])]);
    node.wait_for(&client, Some(200)).await;
    node.wait_for(&client, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_extensions_are_read_as_go_reads_them() {
    fn extend(params: &mut CertificateParams, last: u64, content: &[u8]) {
        params.custom_extensions.push(CustomExtension::from_oid_content(&[2, 5, 29, last], content.to_vec()));
    }
    const POLICY: Edit = |it| extend(it, 32, &[0x30, 6, 0x30, 4, 6, 2, 42, 3]);
    const REQUIRES_POLICY: Edit = |it| extend(it, 36, &[0x30, 3, 0x80, 1, 0]);

    let ca = Issued::new("ca", None, &[CA]);
    let revoked = Issued::new("revoked", Some(&ca), &[]);
    let in_another_encoding = Issued::new(
        "ca",
        None,
        &[CA, |it| {
            let name = rcgen::DnValue::PrintableString("ca".try_into().expect("printable"));
            it.distinguished_name.push(DnType::CommonName, name);
        }],
    );
    let node = Node::start(ca, "", &in_another_encoding.revoke(&revoked)).await;
    assert!(!node.accepts(&[&revoked]).await);

    let bad_uri = Issued::new(
        "a",
        Some(&node.ca),
        &[|it| {
            it.subject_alt_names.push(rcgen::SanType::URI("spiffe://a..b/x".try_into().expect("ASCII")));
        }],
    );
    let bad_issuer_alt_name = Issued::new("b", Some(&node.ca), &[|it| extend(it, 18, &[5, 0])]);
    assert!(!node.accepts(&[&bad_uri]).await && node.accepts(&[&bad_issuer_alt_name]).await);
    assert!(!node.accepts(&[&bad_issuer_alt_name, &bad_uri]).await, "an unused certificate is read, too");

    let strict = Issued::new("strict", Some(&node.ca), &[CA, POLICY, REQUIRES_POLICY]);
    assert!(node.accepts(&[&Issued::new("c", Some(&strict), &[POLICY]), &strict]).await);
    assert!(!node.accepts(&[&Issued::new("d", Some(&strict), &[]), &strict]).await);
}
