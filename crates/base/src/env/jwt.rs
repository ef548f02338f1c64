//! JSON Web Tokens (RFC 7519) with the same claims as in etcd: `username`, `revision` and `exp`.

use std::fmt::Display;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation, decode, encode,
};
use rcgen::KeyPair;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use super::from_files::{FromFiles, cannot_use};

/// The validated setting `AUTH_TOKEN=jwt,...`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtConfig {
    pub method: Algorithm,
    pub public_key: Option<PathBuf>,
    pub private_key: Option<PathBuf>,
    pub ttl: Duration,
}

/// The content of a token.
#[derive(Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Claims {
    pub username: String,
    /// The revision of the users when the token was made.
    pub revision: u64,
    /// The time at which the token expires, in seconds since 1970.
    pub exp: u64,
    /// The time from which the token is valid. Only tokens of other systems have it.
    #[serde(default, skip_serializing)]
    pub nbf: u64,
}

/// Issues and verifies tokens. All clones share the keys.
#[derive(Clone)]
pub struct Jwt {
    ttl: Duration,
    keys: Arc<FromFiles<Keys>>,
}

/// The keys, as they were in the files at one time.
pub struct Keys {
    method: Algorithm,
    /// `None` if another system issues the tokens.
    private: Option<EncodingKey>,
    public: DecodingKey,
}

impl Jwt {
    pub fn load(config: &JwtConfig) -> std::result::Result<Self, String> {
        let files = config.private_key.iter().chain(&config.public_key).cloned().collect();
        let read = {
            let config = config.clone();
            move || Keys::read(&config)
        };
        Ok(Self { ttl: config.ttl, keys: FromFiles::load("Token keys", files, Box::new(read))? })
    }

    pub fn keys(&self) -> &Arc<FromFiles<Keys>> {
        &self.keys
    }

    /// Issues a token. Returns `None` if this node has no private key.
    pub fn sign(&self, username: String, revision: u64, now_ms: u64) -> Option<String> {
        let exp = (now_ms / 1000).saturating_add(self.ttl.as_secs());
        // Signing cannot fail: a key that cannot sign was refused when it was read.
        self.keys.now().sign(&Claims { username, revision, exp, nbf: 0 })?.ok()
    }
}

impl Keys {
    fn read(config: &JwtConfig) -> std::result::Result<Self, String> {
        let read = |file: &Option<PathBuf>| {
            let content = file.as_ref().map(|file| fs::read(file).map_err(|error| cannot_use(file, error)));
            content.transpose()
        };
        let (private, public) = (read(&config.private_key)?, read(&config.public_key)?);
        let method = config.method;
        let public = match (&public, &private) {
            (Some(pem), _) if method.family() != AlgorithmFamily::Hmac => {
                public_key(method, pem).map_err(|error| invalid_key("pub-key", method, error))?
            }
            (_, Some(pem)) => {
                public_key_of(method, pem).map_err(|error| invalid_key("priv-key", method, error))?
            }
            (_, None) => return Err("BELLWETHER_AUTH_TOKEN: priv-key=FILE is missing".to_owned()),
        };
        if let Some(why) = private.as_ref().and_then(|secret| weakness(method, secret)) {
            tracing::warn!("BELLWETHER_AUTH_TOKEN: {why}");
        }
        let private = private.map(|pem| private_key(method, &pem)).transpose();
        let private = private.map_err(|error| invalid_key("priv-key", method, error))?;
        let keys = Self { method, private, public };
        let claims = Claims { username: String::new(), revision: 0, exp: u64::MAX, nbf: 0 };
        let probe = keys.sign(&claims).transpose();
        let probe = probe.map_err(|error| invalid_key("priv-key", method, error))?;
        if probe.is_some_and(|token| keys.verify(&token, 0).is_none()) {
            return Err("BELLWETHER_AUTH_TOKEN: pub-key and priv-key do not belong together".to_owned());
        }
        Ok(keys)
    }

    /// Returns `None` without a private key.
    fn sign(&self, claims: &Claims) -> Option<Result<String>> {
        Some(encode(&Header::new(self.method), claims, self.private.as_ref()?))
    }

    /// The content of a token that is valid at this time.
    pub fn verify(&self, token: &str, now_ms: u64) -> Option<Claims> {
        let mut rules = Validation::new(self.method);
        // The library would read the system's clock, and not the node's.
        rules.validate_exp = false;
        let claims: Claims = decode(token, &self.public, &rules).ok()?.claims;
        (claims.nbf..claims.exp).contains(&(now_ms / 1000)).then_some(claims)
    }
}

fn invalid_key(key: &str, method: Algorithm, error: impl Display) -> String {
    format!(
        "BELLWETHER_AUTH_TOKEN: {key} is not a valid key for {method:?} (use PEM, and PKCS #8 for a private key): {error}"
    )
}

/// Says why a shared secret is too short, if it is. RFC 7518, section 3.2, wants as many bytes as the hash
/// has. A node still takes a shorter secret, because earlier versions did.
fn weakness(method: Algorithm, secret: &[u8]) -> Option<String> {
    let least = match method {
        Algorithm::HS256 => 32,
        Algorithm::HS384 => 48,
        Algorithm::HS512 => 64,
        _ => return None,
    };
    let bytes = secret.len();
    (bytes < least).then(|| {
        format!(
            "the secret in priv-key has {bytes} bytes, and {method:?} needs at least {least} (RFC 7518). An attacker can guess a short secret, and log in as any user: use a longer one, such as the output of openssl rand -hex {least}"
        )
    })
}

fn public_key(method: Algorithm, pem: &[u8]) -> Result<DecodingKey> {
    match method.family() {
        AlgorithmFamily::Hmac => DecodingKey::from_secret(pem),
        AlgorithmFamily::Rsa => DecodingKey::from_rsa_pem(pem),
        AlgorithmFamily::Ec => DecodingKey::from_ec_pem(pem),
        AlgorithmFamily::Ed => DecodingKey::from_ed_pem(pem),
    }
}

fn private_key(method: Algorithm, pem: &[u8]) -> Result<EncodingKey> {
    match method.family() {
        AlgorithmFamily::Hmac => EncodingKey::from_secret(pem),
        AlgorithmFamily::Rsa => EncodingKey::from_rsa_pem(pem),
        AlgorithmFamily::Ec => ec_private_key(method, pem),
        AlgorithmFamily::Ed => EncodingKey::from_ed_pem(pem),
    }
}

/// Converts a private key to PKCS #8, the only form in which it can sign. `openssl ecparam -genkey` writes
/// another form (SEC 1), after a block that names the curve.
fn ec_private_key(method: Algorithm, pem: &[u8]) -> Result<EncodingKey> {
    let curve = match method {
        Algorithm::ES384 => &ECDSA_P384_SHA384_FIXED_SIGNING,
        _ => &ECDSA_P256_SHA256_FIXED_SIGNING,
    };
    let pair = EcdsaKeyPair::from_private_key_der(curve, private_der(pem)?.secret_der());
    let pkcs8 = pair.map_err(|_| ErrorKind::InvalidEcdsaKey)?.to_pkcs8v1();
    Ok(EncodingKey::from_ec_der(pkcs8.map_err(|_| ErrorKind::InvalidEcdsaKey)?.as_ref()))
}

fn private_der(pem: &[u8]) -> Result<PrivateKeyDer<'static>> {
    Ok(PrivateKeyDer::from_pem_slice(pem).map_err(|_| ErrorKind::InvalidKeyFormat)?)
}

/// The public key that belongs to a private key.
fn public_key_of(method: Algorithm, pem: &[u8]) -> Result<DecodingKey> {
    if method.family() == AlgorithmFamily::Hmac {
        return public_key(method, pem);
    }
    let pair = KeyPair::try_from(&private_der(pem)?).map_err(|_| ErrorKind::InvalidKeyFormat)?;
    public_key(method, pair.public_key_pem().as_bytes())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rcgen::{PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PKCS_RSA_SHA256};

    use super::*;

    const NOW_MS: u64 = 4_000_000_000_000;
    /// The output of `openssl ecparam -genkey -name prime256v1`. The key is used nowhere else.
    const FROM_OPENSSL: &str = "\
-----BEGIN EC PARAMETERS-----
BggqhkjOPQMBBw==
-----END EC PARAMETERS-----
-----BEGIN EC PRIVATE KEY-----
MHcCAQEEIEF+ATjj4g47o0O4BLPSmphj3ChtZHH59QYSz1EPbUxHoAoGCCqGSM49
AwEHoUQDQgAESJnlxacsU6VmdN5T0R8U5uO8EHdYajSBwbyAHjggeQ2unqTfon8+
H98H6npcV+8cOyj7/pJ0zjQYQQ3UqsaOYw==
-----END EC PRIVATE KEY-----
";

    fn open(
        method: Algorithm,
        private_key: Option<&Path>,
        public_key: Option<&Path>,
    ) -> std::result::Result<Jwt, String> {
        let (private_key, public_key) = (private_key.map(Path::to_owned), public_key.map(Path::to_owned));
        Jwt::load(&JwtConfig { method, private_key, public_key, ttl: Duration::from_secs(300) })
    }

    #[test]
    fn each_kind_of_key_signs_and_verifies() {
        let dir = tempfile::tempdir().expect("a directory");
        let (private, public) = (dir.path().join("private"), dir.path().join("public"));
        for (method, kind) in [
            (Algorithm::ES256, &PKCS_ECDSA_P256_SHA256),
            (Algorithm::EdDSA, &PKCS_ED25519),
            (Algorithm::RS256, &PKCS_RSA_SHA256),
            (Algorithm::PS512, &PKCS_RSA_SHA256),
        ] {
            let pair = KeyPair::generate_for(kind).expect("a key");
            fs::write(&private, pair.serialize_pem()).expect("written");
            fs::write(&public, pair.public_key_pem()).expect("written");
            let signs = open(method, Some(&private), None).expect("one file is enough");
            open(method, Some(&private), Some(&public)).expect("a pair");
            let reads = open(method, None, Some(&public)).expect("to read tokens from elsewhere");
            let token = signs.sign("alice".to_owned(), 7, NOW_MS).expect("signed");
            let claims = reads.keys.now().verify(&token, NOW_MS).expect("verified");
            let exp = NOW_MS / 1000 + 300;
            assert_eq!(claims, Claims { username: "alice".to_owned(), revision: 7, exp, nbf: 0 });
            assert_eq!(reads.sign("alice".to_owned(), 7, NOW_MS), None);
            assert_eq!(reads.keys.now().verify(&token, exp * 1000), None, "it has expired");
            // An attacker who knows the public key must not be able to use it as a shared secret.
            let forged = open(Algorithm::HS256, Some(&public), None).expect("a secret");
            let forged = forged.sign("root".to_owned(), 7, NOW_MS).expect("signed");
            assert_eq!(reads.keys.now().verify(&forged, NOW_MS), None);
        }
    }

    #[test]
    fn a_key_from_openssl_signs() {
        let dir = tempfile::tempdir().expect("a directory");
        let private = dir.path().join("private");
        fs::write(&private, FROM_OPENSSL).expect("written");
        let signs = open(Algorithm::ES256, Some(&private), None).expect("a key");
        let token = signs.sign("alice".to_owned(), 7, NOW_MS).expect("signed");
        assert!(signs.keys.now().verify(&token, NOW_MS).is_some());
        assert!(open(Algorithm::ES384, Some(&private), None).is_err(), "the curve of another method");
    }

    #[test]
    fn a_token_is_not_valid_before_its_time() {
        let dir = tempfile::tempdir().expect("a directory");
        let secret = dir.path().join("secret");
        fs::write(&secret, [255; 32]).expect("written");
        let keys = open(Algorithm::HS256, Some(&secret), None).expect("a secret").keys.now();
        let key = EncodingKey::from_secret(&[255; 32]).expect("a secret");
        let claims = serde_json::json!({"username": "alice", "revision": 7, "nbf": 1000, "exp": 2000});
        let token = encode(&Header::new(Algorithm::HS256), &claims, &key).expect("signed");
        let is_valid = |now_s: u64| keys.verify(&token, now_s * 1000).is_some();
        assert_eq!([999, 1000, 1999, 2000].map(is_valid), [false, true, true, false]);
    }

    #[test]
    fn a_short_secret_is_reported() {
        assert!(weakness(Algorithm::HS256, &[0; 31]).is_some_and(|why| why.contains("at least 32")));
        assert_eq!(weakness(Algorithm::HS256, &[0; 32]), None);
        assert!(weakness(Algorithm::HS512, &[0; 63]).is_some());
        assert_eq!(weakness(Algorithm::ES256, &[0; 9]), None);
    }

    #[test]
    fn files_that_do_not_fit_are_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let (private, other) = (dir.path().join("private"), dir.path().join("other"));
        let key = || KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
        fs::write(&private, key().serialize_pem()).expect("written");
        fs::write(&other, key().public_key_pem()).expect("written");
        for (method, private, public, why) in [
            (Algorithm::ES256, Some(&*private), Some(&*other), "do not belong together"),
            (Algorithm::RS256, Some(&*private), None, "RS256"),
            (Algorithm::ES384, Some(&*private), None, "ES384"),
            (Algorithm::ES256, None, None, "priv-key=FILE"),
            (Algorithm::ES256, Some(dir.path()), None, "directory"),
        ] {
            let told = open(method, private, public).err().unwrap_or_default();
            assert!(told.contains(why), "{method:?}: {told:?} without {why:?}");
        }
    }
}
