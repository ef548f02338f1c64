//! Authentication: from a password to a token, and from a token to a caller.
//!
//! Password hashes are slow by design, so a member remembers credentials that it has checked
//! ([`Logins`]). A change of a user's password makes all earlier logins of that user invalid at
//! once, because they carry an older revision of the users.
//!
//! [`super::tokens`] makes and reads tokens. [`super::login_throttle`] slows down clients that guess
//! passwords.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argon2::{Argon2, Params, PasswordHash, PasswordHasher, PasswordVerifier};
use constant_time_eq::constant_time_eq;
use quick_cache::sync::Cache;

use crate::config::Config;
use bellwether_base::env::net::KnownToken;
use bellwether_base::env::{Clock, Workers, World, random};
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::Unauthorized;
use bellwether_store::{Store, Users};

use super::login_throttle::{LoginThrottle, PAUSE, Turn};
use super::tokens::{KEY_BYTES, Proof, Tokens};
use super::{Caller, ReadOptions, Session};

/// The most logins that a member remembers. Other credentials are checked again in full.
const MAX_CACHED_LOGINS: usize = 10_000;
const SALT_BYTES: usize = 16;
/// How long the last token of a connection is accepted without another check, unless users or
/// permissions change.
const TOKEN_CACHE_TTL_MS: u64 = 1_000;

/// The credentials that a request carries.
#[derive(Clone, Copy)]
pub enum Credentials<'a> {
    Token(&'a str),
    Password { name: &'a str, password: &'a str },
}

/// The service that checks credentials. It remembers logins, which are not replicated.
pub struct Logins {
    store: Store,
    clock: Arc<dyn Clock>,
    workers: Workers,
    tokens: Tokens,
    /// Checked logins, by a hash of their credentials.
    known: Cache<[u8; KEY_BYTES], Arc<Login>>,
    /// Wrong credentials, by their hash, with the user's password hash that they did not match.
    wrong: Cache<[u8; KEY_BYTES], String>,
    throttle: LoginThrottle,
    key: [u8; KEY_BYTES],
}

/// Credentials that were checked and valid.
struct Login {
    name: Arc<str>,
    revision: u64,
    proof: Proof,
    used_ms: AtomicU64,
}

/// Hashes a password for a user's record. The cost is the default of the `argon2` crate, which
/// OWASP recommends, too: 19 MiB and two passes.
pub fn password_hash(password: &str) -> Result<String> {
    let failed =
        |error: argon2::password_hash::Error| Error::Failed { why: format!("hashing a password: {error}") };
    let salt = random::bytes::<SALT_BYTES>();
    let argon2 = Argon2::new(argon2::Algorithm::Argon2id, argon2::Version::V0x13, Params::DEFAULT);
    Ok(argon2.hash_password_with_salt(password.as_bytes(), &salt).map_err(failed)?.to_string())
}

/// Whether the password matches this hash. The hash is empty for a missing user and for a user
/// without a password. The check then takes as long as any other, so a client cannot find out which
/// users exist.
fn password_matches(password: &str, hash: &str) -> bool {
    if hash.is_empty() {
        let _ = password_hash(password);
        return false;
    }
    if hash.starts_with("$2") {
        // The user comes from a backup of etcd.
        return bcrypt::verify(password, hash).unwrap_or(false);
    }
    PasswordHash::new(hash)
        .is_ok_and(|hash| Argon2::default().verify_password(password.as_bytes(), &hash).is_ok())
}

fn log_failure(user: &str, from: Option<IpAddr>) {
    tracing::warn!(user, from = from.map(tracing::field::display), "Login failed");
}

impl Logins {
    pub fn new(config: &Config, world: &World, store: Store) -> Self {
        Self {
            store,
            clock: world.clock.clone(),
            workers: world.workers.clone(),
            tokens: Tokens { ttl: config.auth_token_ttl, jwt: world.security.tokens.clone() },
            known: Cache::new(MAX_CACHED_LOGINS),
            wrong: Cache::new(MAX_CACHED_LOGINS),
            throttle: LoginThrottle::default(),
            key: random::bytes(),
        }
    }

    /// Returns the login for this name and password, if the password is right.
    async fn by_password(
        self: &Arc<Self>,
        name: &str,
        password: &str,
        from: Option<IpAddr>,
    ) -> Result<Login> {
        let users = self.store.users();
        if !users.auth_enabled() {
            return Err(Unauthorized::NotEnabled.into());
        }
        let hash = users.user(name).map(|user| user.password_hash.clone()).unwrap_or_default();
        let turn = self.throttle.turn(name, from, &*self.clock).await?;
        let begin = || self.begin(name, users.revision(), Proof::Ours(users.token_key().to_vec()));

        // A fleet has one password, which is compared once. This check comes after the wait, so that it does not let a
        // guesser try passwords faster.
        let digest = Credentials::Password { name, password }.digest(&self.key);
        if self.cached_login(&digest, &users).is_some_and(|known| *known.name == *name) {
            return Ok(begin());
        }

        // A client with an outdated password learns nothing by repeating it, so nobody has to wait behind it.
        if self.wrong.get(&digest).is_some_and(|compared| compared == hash) {
            drop(turn);
            log_failure(name, from);
            tokio::time::sleep(PAUSE).await;
            return Err(Unauthorized::AuthenticationFailed.into());
        }

        // The comparison goes on if the caller gives up. Otherwise many clients that connect and
        // leave could have all their passwords compared at the same time.
        let comparing = self.clone().compare(turn, (begin(), digest), (password.to_owned(), hash), from);
        let compared = tokio::spawn(comparing).await;
        if !compared.map_err(|error| Error::Failed { why: error.to_string() })?? {
            return Err(Unauthorized::AuthenticationFailed.into());
        }
        Ok(begin())
    }

    /// Compares a password with a hash. If it matches, the login is remembered before the next client has its turn.
    async fn compare(
        self: Arc<Self>,
        turn: Turn,
        (login, digest): (Login, [u8; KEY_BYTES]),
        (password, hash): (String, String),
        from: Option<IpAddr>,
    ) -> Result<bool> {
        let compared_hash = hash.clone();
        let compared = self.workers.run("password", move || password_matches(&password, &hash)).await;
        let is_match = compared.map_err(|error| Error::Failed { why: error.to_string() })?;
        if is_match {
            self.known.insert(digest, Arc::new(login));
        } else {
            self.throttle.note(&login.name, from, self.clock.now_ms());
            self.wrong.insert(digest, compared_hash);
            log_failure(&login.name, from);
            tokio::time::sleep(turn.pause).await;
        }
        Ok(is_match)
    }

    /// Returns the login for this token, if the token is valid.
    fn by_token(&self, token: &str, users: &Users) -> Result<Login> {
        let (name, revision, proof) = self.tokens.read(token, users, self.clock.now_ms())?;
        Ok(self.begin(&name, revision, proof))
    }

    fn begin(&self, name: &str, revision: u64, proof: Proof) -> Login {
        Login { name: name.into(), revision, proof, used_ms: AtomicU64::new(self.clock.now_ms()) }
    }

    /// Returns a cached login if it is still valid. One from before the user's last change is invalid, because the
    /// same password may have been set again.
    fn cached_login(&self, digest: &[u8; KEY_BYTES], users: &Users) -> Option<Arc<Login>> {
        let login = self.known.get(digest)?;
        let (used_ms, now_ms) = (login.used_ms.load(Ordering::Relaxed), self.clock.now_ms());
        let is_current = users.user(&login.name).is_some_and(|user| login.revision >= user.since);
        let good = is_current && self.tokens.accept(&login.proof, users, used_ms, now_ms);
        good.then(|| login.used_ms.store(now_ms, Ordering::Relaxed));
        good.then_some(login)
    }
}

impl Session {
    /// Returns a token for a user's name and password.
    ///
    /// Without a leader, the users that this member knows decide, because operators must get in during an outage. If
    /// the password has been changed since, the token is valid only on members that do not know that yet.
    pub async fn login(&self, name: &str, password: &str, timeout: Duration) -> Result<String> {
        // Otherwise the reply would be that authentication is off, and etcd's clients would stop logging in.
        self.wait_for_users(false).await?;

        let logins = &self.node().logins;
        let options =
            ReadOptions { awaits_leader: !self.is_leaderless(), ..ReadOptions::newest(false, timeout) };
        let is_current = self.readable(options).await;
        let check = async {
            let login = logins.by_password(name, password, self.address()).await;
            // The password may be newer than this member's users, so the client should try again.
            login.map_err(|error| is_current.err().filter(|_| error.is_unauthorized()).unwrap_or(error))
        };
        let Login { name, revision, .. } = self.track_login(name, check).await?;
        logins.tokens.make(&name, revision, &logins.store.users(), logins.clock.now_ms())
    }

    /// For the token by which this session was identified, returns the one to use from now on, and the time after
    /// which to ask again. `None` unless it is one of our own.
    pub fn renew_token(&self, token: &str) -> Option<(String, Duration)> {
        // While authentication is off, nobody has checked whether the token is still valid.
        let Caller::User { .. } = self.caller() else { return None };
        let logins = &self.node().logins;
        logins.tokens.renew(token, &logins.store.users(), logins.clock.now_ms())
    }

    /// Returns a session for a token that this connection has shown within `TOKEN_CACHE_TTL_MS`.
    pub fn identified_before(&self, token: &[u8]) -> Option<Session> {
        let logins = &self.node().logins;
        let known = self.remote.as_ref()?.token.lock();
        let known = known.as_ref().filter(|known| {
            known.seen_at == logins.store.auth_revision()
                && known.seen_ms.abs_diff(logins.clock.now_ms()) < TOKEN_CACHE_TTL_MS
                && constant_time_eq(&known.token, token)
        })?;
        Some(self.of(Caller::User { name: known.user.clone(), revision: known.revision }))
    }

    /// Returns a session for these credentials.
    pub async fn identified(&self, credentials: Credentials<'_>) -> Result<Session> {
        Ok(self.of(self.caller_with(credentials).await?))
    }

    /// Returns a session for `NAME:PASSWORD`. Both may have colons, so the longest name of a user is tried first.
    pub async fn identified_by_pair(&self, pair: &str) -> Result<Session> {
        const MAX_COLONS: usize = 16;
        let first = pair.find(':').ok_or(Unauthorized::AuthenticationFailed)?;
        let known_ends = || {
            let (users, ends) = (self.store().users(), pair.match_indices(':').take(MAX_COLONS));
            ends.map(|(end, _)| end).filter(move |end| users.user(&pair[..*end]).is_some())
        };
        let log_in = |end: usize| {
            self.identified(Credentials::Password { name: &pair[..end], password: &pair[end + 1..] })
        };

        let tried = known_ends().last().unwrap_or(first);
        let mut session = log_in(tried).await;
        // A failed login has also fetched the newest users.
        let mut others: Vec<usize> = known_ends().filter(|end| *end != tried).collect();
        while let Some(end) = others.pop().filter(|_| session.is_err()) {
            session = log_in(end).await;
        }
        session
    }

    /// Returns a session for the user that a client certificate names.
    pub fn certified(&self, name: Arc<str>) -> Session {
        let revision = self.store().users().revision();
        self.of(Caller::User { name, revision })
    }

    /// Checks the password with the users that this member knows. If that fails, waits for the
    /// newest users and checks again if they have changed.
    async fn login_of(&self, name: &str, password: &str) -> Result<Login> {
        let (logins, store) = (&self.node().logins, self.store());
        let auth_revision = store.auth_revision();
        let compared = logins.by_password(name, password, self.address()).await;
        if !compared.as_ref().is_err_and(Error::is_unauthorized) {
            return compared;
        }
        self.readable(ReadOptions::newest(false, self.config().request_timeout)).await?;
        if store.auth_revision() == auth_revision {
            return compared;
        }
        logins.by_password(name, password, self.address()).await
    }

    async fn caller_with(&self, credentials: Credentials<'_>) -> Result<Caller> {
        let (logins, store) = (&self.node().logins, self.store());
        let seen_at = store.auth_revision();
        let users = store.users();
        let digest = credentials.digest(&logins.key);
        let login = match logins.cached_login(&digest, &users) {
            Some(login) => login,
            None => {
                let login = Arc::new(match credentials {
                    Credentials::Password { name, password } => {
                        self.track_login(name, self.login_of(name, password)).await?
                    }
                    Credentials::Token(token) => logins.by_token(token, &users)?,
                });
                logins.known.insert(digest, login.clone());
                login
            }
        };
        // etcd's clients log in again after this error.
        if users.user(&login.name).is_none_or(|user| login.revision < user.since) {
            return Err(Unauthorized::InvalidToken.into());
        }
        if let (Credentials::Token(token), Some(remote)) = (credentials, &self.remote) {
            *remote.token.lock() = Some(KnownToken {
                token: token.as_bytes().into(),
                user: login.name.clone(),
                revision: login.revision,
                seen_at,
                seen_ms: logins.clock.now_ms(),
            });
        }
        Ok(Caller::User { name: login.name.clone(), revision: login.revision })
    }
}

impl Credentials<'_> {
    /// `key` is random and known only to this member, so the digests reveal nothing about the
    /// credentials.
    fn digest(self, key: &[u8; KEY_BYTES]) -> [u8; KEY_BYTES] {
        let mut hasher = blake3::Hasher::new_keyed(key);
        match self {
            Credentials::Token(token) => hasher.update(b"t").update(token.as_bytes()),
            Credentials::Password { name, password } => {
                hasher.update(b"p").update(name.as_bytes()).update(b"\0").update(password.as_bytes())
            }
        };
        hasher.finalize().into()
    }
}

#[cfg(test)]
mod tests;
