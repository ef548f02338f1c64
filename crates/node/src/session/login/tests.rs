//! Passwords and tokens on a node whose clock the tests move.

use tokio::time::Instant;

use super::super::WriteOptions;
use super::super::ops::UserChange;
use super::*;
use crate::testing::{leading_node_in, world};
use bellwether_base::env::Jwt;
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::env::jwt::JwtConfig;
use bellwether_base::env::net::Remote;

const TIMEOUT: Duration = Duration::from_secs(5);
const JWT_TTL: Duration = Duration::from_secs(60);

struct TestClock(AtomicU64);

impl Clock for TestClock {
    fn now_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

fn new_remote() -> Arc<Remote> {
    Arc::new(Remote::new(([127, 0, 0, 1], 1).into()))
}

/// A node on which `root` has the password `secret`.
struct Secured {
    anybody: Session,
    clock: Arc<TestClock>,
}

impl Secured {
    async fn start(jwt: Option<Jwt>) -> Self {
        let clock = Arc::new(TestClock(AtomicU64::new(1_800_000_000_000)));
        let mut world = World { clock: clock.clone(), ..world(&FakeDisk::new()) };
        world.security.tokens = jwt;
        let node = Self { anybody: leading_node_in(world).await.session(Caller::Anybody), clock };

        node.add_user("root", "secret").await;
        node.change(UserChange::AddRole("root".into())).await;
        node.change(UserChange::GrantRole { user: "root".into(), role: "root".into() }).await;
        node.change(UserChange::Enable).await;
        node
    }

    async fn change(&self, change: UserChange) {
        let root = self.anybody.certified("root".into());
        root.change_users(change, WriteOptions::committed(TIMEOUT)).await.expect("root may");
    }

    async fn add_user(&self, name: &str, password: &str) {
        self.change(UserChange::AddUser { name: name.into(), password: Some(password.into()) }).await;
    }

    async fn set_password(&self, password: &str) {
        self.change(UserChange::ChangePassword { name: "root".into(), password: password.into() }).await;
    }

    fn pass(&self, time: Duration) {
        self.clock.0.fetch_add(time.as_millis() as u64, Ordering::Relaxed);
    }

    fn ttl(&self) -> Duration {
        self.anybody.config().auth_token_ttl
    }

    async fn token(&self) -> String {
        self.anybody.login("root", "secret", TIMEOUT).await.expect("the right password")
    }

    async fn accepts(&self, token: &str) -> bool {
        user_of(self.anybody.identified(Credentials::Token(token)).await).is_some()
    }

    async fn user_with(&self, name: &str, password: &str) -> Option<String> {
        user_of(self.anybody.identified(Credentials::Password { name, password }).await)
    }
}

fn user_of(session: Result<Session>) -> Option<String> {
    match session {
        Ok(session) => Some(session.caller().user_name().expect("a user").to_owned()),
        Err(error) => {
            assert!(error.is_unauthorized(), "{error}");
            None
        }
    }
}

#[test]
fn a_password_matches_only_its_own_hash() {
    let hash = password_hash("secret").expect("hashed");
    assert!(hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{hash}");
    assert!(
        password_matches("secret", &hash) && !password_matches("Secret", &hash) && !password_matches("", "")
    );
}

#[tokio::test(start_paused = true)]
async fn remembered_passwords_count_only_until_the_password_changes() {
    let node = Secured::start(None).await;
    let token = node.token().await;
    for _ in 0..2 {
        assert_eq!(node.user_with("root", "secret").await.as_deref(), Some("root"));
        assert_eq!(node.user_with("root", "next").await, None);
        assert_eq!(node.user_with("nobody", "secret").await, None);
        assert!(node.accepts(&token).await);
    }

    node.set_password("next").await;
    assert_eq!(node.user_with("root", "secret").await, None);
    assert_eq!(node.user_with("root", "next").await.as_deref(), Some("root"));
    assert!(!node.accepts(&token).await);
}

/// So it is on a member that applies the change later than the one that has acknowledged it.
#[tokio::test(start_paused = true)]
async fn a_new_password_counts_if_it_arrives_while_the_old_one_is_compared() {
    let node = Secured::start(None).await;
    let mut login = std::pin::pin!(node.user_with("root", "next"));
    assert!(futures::poll!(&mut login).is_pending());

    node.set_password("next").await;
    assert_eq!(login.await.as_deref(), Some("root"));
}

#[tokio::test(start_paused = true)]
async fn a_remembered_password_gives_no_token_to_a_name_that_contains_its_beginning() {
    let node = Secured::start(None).await;
    node.add_user("a", "b\0c").await;
    node.anybody.login("a", "b\0c", TIMEOUT).await.expect("the right password");
    node.anybody.login("a\0b", "c", TIMEOUT).await.expect_err("no such user");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_wrong_password_waits_longer_but_is_no_further_guess() {
    let node = Secured::start(None).await;
    let remote = new_remote();
    let (client, logins) = (node.anybody.on(Some(&remote)), &node.anybody.node().logins);
    client.login("root", "outdated", TIMEOUT).await.expect_err("a wrong password");

    for _ in 0..5 {
        let began = Instant::now();
        client.login("root", "outdated", TIMEOUT).await.expect_err("a wrong password");
        assert!(began.elapsed() >= PAUSE);
    }
    let turn = logins.throttle.turn("other", client.address(), &*node.clock).await.expect("a turn");
    assert!(turn.pause < PAUSE, "this address waits with everybody");
}

#[tokio::test(start_paused = true)]
async fn a_token_ends_a_ttl_after_its_last_use_or_with_its_key() {
    let node = Secured::start(None).await;
    let used = node.token().await;
    node.pass(Duration::from_millis(1));
    let unused = node.token().await;
    for _ in 0..2 {
        node.pass(node.ttl() / 2);
        assert!(node.accepts(&used).await);
    }
    assert!(!node.accepts(&unused).await);
    node.pass(node.ttl());
    assert!(!node.accepts(&used).await);

    let token = node.token().await;
    assert!(node.accepts(&token).await);
    let root = node.anybody.certified("root".into());
    root.rotate_token_key(WriteOptions::committed(TIMEOUT)).await.expect("root may");
    assert!(!node.accepts(&token).await);
}

#[tokio::test(start_paused = true)]
async fn a_token_is_renewed_after_a_third_of_its_ttl_and_still_ends_with_its_password() {
    let node = Secured::start(None).await;
    let (token, third, second) = (node.token().await, node.ttl() / 3, Duration::from_secs(1));
    let root = node.anybody.identified(Credentials::Token(&token)).await.expect("a valid token");
    assert_eq!(node.anybody.renew_token(&token), None, "nobody has checked it");
    node.pass(third - second);
    assert_eq!(root.renew_token(&token), Some((token.clone(), second)));

    node.pass(second);
    let (renewed, again_after) = root.renew_token(&token).expect("one of ours");
    assert_eq!(again_after, third);
    node.pass(node.ttl() - second);
    assert_eq!((node.accepts(&token).await, node.accepts(&renewed).await), (false, true));
    node.set_password("secret").await;
    assert!(!node.accepts(&renewed).await);
}

#[tokio::test(start_paused = true)]
async fn a_json_web_token_ends_at_its_time_or_with_its_key() {
    let secret = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&secret, [1; 32]).expect("written");
    let (method, private_key) = (jsonwebtoken::Algorithm::HS256, Some(secret.path().to_owned()));
    let jwt =
        Jwt::load(&JwtConfig { method, private_key, public_key: None, ttl: JWT_TTL }).expect("a secret");
    let node = Secured::start(Some(jwt.clone())).await;

    let token = node.token().await;
    for is_valid in [true, true, false, false] {
        assert_eq!(node.accepts(&token).await, is_valid);
        node.pass(JWT_TTL / 2);
    }

    let token = node.token().await;
    assert!(node.accepts(&token).await);
    std::fs::write(&secret, [2; 32]).expect("written");
    jwt.keys().reload();
    tokio::spawn(jwt.keys().clone().keep(node.anybody.node().world.workers.clone(), |_| ()));
    jwt.keys().changes().changed().await.expect("new keys");
    assert!(!node.accepts(&token).await);
}

#[tokio::test(start_paused = true)]
async fn a_connection_remembers_its_own_token_briefly_and_until_users_change() {
    let node = Secured::start(None).await;
    let connect = || node.anybody.on(Some(&new_remote()));
    let (token, connection) = (node.token().await, connect());
    let show = async || connection.identified(Credentials::Token(&token)).await.expect("a valid token");
    let remembered = || connection.identified_before(token.as_bytes()).map(|it| it.caller().clone());

    let root = show().await.caller().clone();
    assert!(
        connection.identified_before(b"another").is_none()
            && connect().identified_before(token.as_bytes()).is_none()
    );
    node.pass(Duration::from_millis(TOKEN_CACHE_TTL_MS - 1));
    assert_eq!(remembered(), Some(root));
    node.pass(Duration::from_millis(1));
    assert_eq!(remembered(), None);

    show().await;
    node.change(UserChange::AddRole("other".into())).await;
    assert_eq!(remembered(), None);
}

#[tokio::test(start_paused = true)]
async fn names_and_passwords_may_have_colons() {
    let node = Secured::start(None).await;
    node.add_user("a", "b:c").await;
    node.add_user("a:b", "d:e").await;
    for (pair, user) in [
        ("root:secret", Some("root")),
        ("a:b:c", Some("a")),
        ("a:b:d:e", Some("a:b")),
        ("a:b:x", None),
        ("root", None),
    ] {
        assert_eq!(user_of(node.anybody.identified_by_pair(pair).await).as_deref(), user, "{pair}");
    }
}
