//! The parts that all client commands share: the nodes of the cluster, the user, the time to wait, and a call
//! that a signal can interrupt.

use std::future::Future;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bellwether_base::duration;
use bellwether_client::internal::{Admin, parse_endpoints};
use bellwether_client::{Ack as ClientAck, Client, Condition, Error, Login, ReadOptions, Tls, WriteOptions};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio_rustls::rustls::ClientConfig;

use crate::cli::child::Signals;
use crate::cli::connect::at::AtArgs;
use crate::cli::connect::context::{Context, Logins, local_cluster_endpoints};
use crate::cli::connect::from::FromArgs;
use crate::cli::connect::source::Selection;
use crate::cli::ui::help::CONNECTION;
use crate::cli::ui::output::FormatArgs;
use crate::cli::ui::{complete, findings, input, suggestions};
use crate::cli::{Exit, Failure};
use bellwether_backup::KeyFilter;
use bellwether_base::types::Ack;

/// The name of the user and of the role that may do everything.
pub(crate) const ROOT: &str = "root";
/// The ports of `bellwether up` and of the course chapter's cluster, then the port of a single node.
const DEFAULT_ENDPOINTS: &str =
    "http://127.0.0.1:4001,http://127.0.0.1:4002,http://127.0.0.1:4003,http://127.0.0.1:4000";

/// In the container of a node, one of the usual ports may serve only health checks and metrics.
fn default_endpoints() -> String {
    let probes = std::env::var("BELLWETHER_LISTEN_METRICS_URLS").unwrap_or_default();
    let port = |url: &str| url.trim().trim_end_matches('/').rsplit(':').next().map(str::to_owned);
    let serves_clients = |url: &&str| probes.split(',').all(|probe| port(probe) != port(url));
    DEFAULT_ENDPOINTS.split(',').filter(serves_clients).collect::<Vec<_>>().join(",")
}

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Endpoints {
    /// One or more nodes, comma separated, such as node-1:4000 or https://node-1:4000 [default: from the
    /// context, or the nodes of `bellwether up`]
    #[arg(long, alias = "endpoints", env = "BELLWETHER_ENDPOINT", value_name = "URLS", global = true, help_heading = CONNECTION)]
    pub endpoint: Option<String>,

    #[command(flatten)]
    pub identity: Identity,
}

/// The identity of the client, and the certificates that it accepts.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Identity {
    /// The name of a cluster in bellwether.toml
    #[arg(long, env = "BELLWETHER_CONTEXT", value_name = "NAME", global = true, help_heading = CONNECTION, add = complete::contexts())]
    pub context: Option<String>,

    /// Log in as this user. Asks for the password unless --password-file is set. NAME:PASSWORD works, too, but
    /// other users of this machine can see it
    #[arg(long = "user", env = "BELLWETHER_USER", hide_env_values = true, value_name = "NAME", global = true, help_heading = CONNECTION)]
    pub login: Option<String>,

    /// Read the password from this file; `-` is standard input
    #[arg(long, env = "BELLWETHER_PASSWORD_FILE", value_name = "FILE", global = true, help_heading = CONNECTION)]
    pub password_file: Option<PathBuf>,

    /// The CA certificates to trust, in PEM, or the directory of a Kubernetes TLS Secret [default: those of the system]
    #[arg(long, env = "BELLWETHER_CACERT", value_name = "FILE", global = true, help_heading = CONNECTION)]
    pub cacert: Option<PathBuf>,

    /// Your client certificate, in PEM
    #[arg(long, env = "BELLWETHER_CERT", value_name = "FILE", global = true, help_heading = CONNECTION)]
    pub cert: Option<PathBuf>,

    /// The private key of your client certificate, in PEM
    #[arg(long = "key", env = "BELLWETHER_KEY", value_name = "FILE", global = true, help_heading = CONNECTION)]
    pub cert_key: Option<PathBuf>,

    /// Do not verify the nodes' certificates. Only for tests
    #[arg(long, global = true, help_heading = CONNECTION)]
    pub insecure_skip_tls_verify: bool,
}

/// Everything that is needed to connect to a cluster.
pub(crate) struct Access {
    /// Complete URLs, with scheme and port.
    pub urls: Vec<String>,
    /// The user's name and password.
    pub password: Option<(String, String)>,
    /// The file that the password came from, if it can be read again.
    pub password_file: Option<PathBuf>,
    /// The token of an earlier login.
    pub token: Option<String>,
    pub tls: Tls,
}

impl Access {
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let token = || self.token.clone().map(Login::Token);
        let password = self.password.clone().map(|(name, password)| Login::Password { name, password });
        let client = Client::with(&self.urls, password.or_else(token).as_ref(), &self.tls)?;
        self.password_file.iter().for_each(|file| client.follow_password_file(file.clone()));
        let urls = self.urls.clone();
        // If the new token cannot be saved, the old one is valid as long as it would have been.
        client.on_token_renewal(move |old, new| drop(Logins::renew(&urls, old, new)));
        Ok(client)
    }

    /// Exchanges the password for a token. Returns the user's name and the token.
    pub(crate) async fn log_in(&self) -> Result<Option<(String, String)>, Failure> {
        let Some((user, password)) = &self.password else { return Ok(None) };
        let nobody = Client::with(&self.urls, None, &self.tls)?;
        let body = json!({"name": user, "password": password});
        let response: Value = Admin::Auth("authenticate", &body).send(&nobody).await?;
        let token =
            response["token"].as_str().ok_or_else(|| Failure::error("the reply contains no token"))?;
        Ok(Some((user.clone(), token.to_owned())))
    }

    /// The TLS configuration for a connection that does not use our client, if a node needs one.
    pub(crate) fn tls_config(&self) -> Result<Option<Arc<ClientConfig>>, Failure> {
        let uses_tls = self.urls.iter().any(|url| url.starts_with("https://"));
        Ok(uses_tls.then(|| self.tls.config()).transpose()?.map(Arc::new))
    }
}

impl Endpoints {
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        self.access()?.client()
    }

    pub(crate) fn access(&self) -> Result<Access, Failure> {
        suggestions::set_connection_flags(&findings::flags(self));
        self.identity.access(self.named().as_deref(), &default_endpoints())
    }

    /// The value of `--endpoint`. Like the flag, its variable also has etcdctl's spelling.
    pub(crate) fn named(&self) -> Option<String> {
        let plural = || std::env::var("BELLWETHER_ENDPOINTS").ok().filter(|urls| !urls.is_empty());
        self.endpoint.clone().or_else(|| plural().filter(|_| self.identity.context.is_none()))
    }

    /// Whether the user has named the nodes, by a flag, a variable or a context.
    pub(crate) fn are_named(&self) -> Result<bool, Failure> {
        if self.named().is_some() {
            return Ok(true);
        }
        let context = Context::find(self.identity.context.as_deref())?;
        Ok(context.is_some_and(|context| !context.endpoints.is_empty()))
    }

    /// The URLs of the nodes. Asks for no password.
    pub(crate) fn urls(&self) -> Result<Vec<String>, Failure> {
        Ok(self.identity.nodes(self.named().as_deref(), &default_endpoints())?.0)
    }
}

impl Identity {
    /// The value of `--user`, without a password.
    pub(crate) fn user_name(&self) -> Option<&str> {
        let login = self.login.as_deref()?;
        login.split_once(':').filter(|_| self.password_file.is_none()).map(|(name, _)| name).or(Some(login))
    }

    /// `otherwise` lists the nodes to use if neither `endpoints` nor a context names any, and no `bellwether up` has
    /// run in this directory.
    pub(crate) fn access(&self, endpoints: Option<&str>, otherwise: &str) -> Result<Access, Failure> {
        let (urls, tls, context) = self.nodes(endpoints, otherwise)?;
        let file = self.password_file.clone().or(context.password_file);
        let saved = Logins::read()?.find(&urls).cloned();
        let (mut password, mut token) = (None, None);
        match (self.login.clone().or(context.user), saved) {
            (None, saved) => token = saved.map(|saved| saved.token),
            (Some(name), Some(saved)) if file.is_none() && self.login.is_none() && saved.user == name => {
                token = Some(saved.token);
            }
            // With a password file or in a context, a colon is part of the name.
            (Some(login), _) if file.is_none() && self.login.is_some() && login.contains(':') => {
                password = Some(name_and_password(login, &urls, &tls)?);
            }
            (Some(name), _) => password = Some((name.clone(), read_password(&name, file.as_deref())?)),
        }
        let password_file = file.filter(|file| file.as_os_str() != "-");
        Ok(Access { urls, password, password_file, token, tls })
    }

    /// The URLs of the nodes, the TLS settings, and the context with the user's credentials for them.
    fn nodes(
        &self,
        endpoints: Option<&str>,
        otherwise: &str,
    ) -> Result<(Vec<String>, Tls, Context), Failure> {
        // The credentials of a context are only for the nodes of this context, unless the user names the
        // context.
        let context = match (&self.context, endpoints) {
            (None, Some(_)) => None,
            (name, _) => Context::find(name.as_deref())?,
        };
        let mut context = context.unwrap_or_default();
        let certificate =
            match (self.cert.clone().or(context.cert.take()), self.cert_key.clone().or(context.key.take())) {
                (Some(cert), Some(key)) => Some((cert, key)),
                (None, None) => None,
                _ => return Err(Failure::usage("--cert and --key must be used together")),
            };
        let ca = self.cacert.clone().or(context.cacert.take());
        let tls = Tls { ca, certificate, trusts_anybody: self.insecure_skip_tls_verify };
        let urls = match endpoints {
            Some(named) => parse_endpoints([named], tls.is_set())?,
            None if !context.endpoints.is_empty() => parse_endpoints(&context.endpoints, tls.is_set())?,
            None => {
                parse_endpoints([local_cluster_endpoints().as_deref().unwrap_or(otherwise)], tls.is_set())?
            }
        };
        Ok((urls, tls, context))
    }
}

/// Splits `NAME:PASSWORD`. But a name may have a colon, so a user at a terminal is asked if the cluster refuses that.
fn name_and_password(login: String, urls: &[String], tls: &Tls) -> Result<(String, String), Failure> {
    let (name, password) = login.split_once(':').expect("the caller has seen a colon");
    let split = (name.to_owned(), password.to_owned());
    let access = Access {
        urls: urls.to_vec(),
        password: Some(split.clone()),
        password_file: None,
        token: None,
        tls: tls.clone(),
    };
    let probe = move || block_on(async { Ok(Admin::Facts.perform(&access.client()?).await?) });
    // The caller may be in a runtime already.
    let is_refused = || {
        let probed = std::thread::spawn(probe).join().expect("a request does not panic");
        probed.is_err_and(|failure| failure.exit() == Exit::Authentication)
    };
    if !std::io::stdin().is_terminal() || !is_refused() {
        return Ok(split);
    }

    // The prompt must not repeat the name, which may be a mistyped password.
    let prompt = "NAME:PASSWORD was refused. If the colon is part of the name, type the password: ";
    Ok((login, input::ask_password(prompt)?))
}

fn read_password(name: &str, file: Option<&Path>) -> Result<String, Failure> {
    match file {
        None => input::ask_password(&format!("Password of {name}: ")),
        Some(file) if file.as_os_str() == "-" => input::password_from_stdin(),
        Some(file) => input::password_from_file(file),
    }
}

/// The flags of commands that read keys.
#[derive(Debug, clap::Args)]
pub(crate) struct ReadArgs {
    /// Read the newest state: it includes every write that was acknowledged before the read began
    #[arg(long, conflicts_with_all = ["from", "local"])]
    linearizable: bool,

    #[command(flatten)]
    local: LocalArgs,

    /// Wait until the node has reached this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "from")]
    min_revision: Option<u64>,

    /// Read the state at this revision, as far back as the history goes
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "at")]
    revision: Option<u64>,

    #[command(flatten)]
    at: AtArgs,

    #[command(flatten)]
    pub from: FromArgs,

    /// How long to wait for the reply, such as 500ms or 5s
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    timeout: Duration,
}

impl ReadArgs {
    pub(crate) fn selection<'a>(&self, wanted: KeyFilter<'a>, raw: bool) -> Selection<'a> {
        let options = ReadOptions {
            linearizable: self.linearizable,
            min_revision: self.min_revision,
            revision: self.revision,
            timeout: self.timeout,
            raw,
        };
        Selection { wanted, at: self.at, options, local: self.local }
    }
}

/// For a command that reads with the node's default consistency.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct LocalArgs {
    /// Read the node's own state, also without a quorum. This is the default, unless the node has
    /// another BELLWETHER_CONSISTENCY
    #[arg(long, conflicts_with = "from")]
    local: bool,
}

impl LocalArgs {
    pub(crate) fn client(self, endpoints: &Endpoints) -> Result<Client, Failure> {
        let client = endpoints.client()?;
        if self.local {
            client.read_locally();
        }
        Ok(client)
    }
}

/// For a command whose argument always is a prefix.
#[derive(Debug, clap::Args)]
pub(crate) struct AlwaysPrefix {
    /// Has no effect, and lets the command take a prefix as `get` does
    #[arg(long = "prefix", hide = true)]
    _is_prefix: bool,
}

/// The flags that `put`, `del` and `incr` share.
#[derive(Debug, clap::Args)]
pub(crate) struct WriteArgs {
    /// Write only if the key still has this revision, as shown by `get --output json`
    #[arg(long, value_name = "REVISION")]
    pub if_match: Option<u64>,

    /// Acknowledge the write when it is on the leader's disk, on a majority's disks, or on every voter's
    /// disk [default: set by the server]
    #[arg(long, value_enum, value_name = "WHEN")]
    pub ack: Option<Ack>,

    /// How long to wait for the reply, such as 500ms or 5s
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub timeout: Duration,

    #[command(flatten)]
    pub format: FormatArgs,
}

impl WriteArgs {
    pub(crate) fn options(&self) -> WriteOptions {
        WriteOptions {
            condition: self.if_match.map_or(Condition::Always, Condition::IfMatch),
            ack: self.ack.map(|ack| match ack {
                Ack::Leader => ClientAck::Leader,
                Ack::Quorum => ClientAck::Quorum,
                Ack::All => ClientAck::All,
            }),
            timeout: self.timeout,
            ..WriteOptions::default()
        }
    }
}

/// Says whether an interrupted call may have changed something.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call {
    Read,
    Write,
}

/// A runtime for everything that a command does.
pub(crate) fn runtime() -> Result<Runtime, Failure> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::error(format!("cannot start the runtime: {error}")))
}

/// Runs one call to its end, or to a signal. Everything that the call owns, such as a temporary file, is dropped
/// first.
pub(crate) fn run<T>(call: Call, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    block_on(until_signal(call, work))
}

/// As [`run`], for a single request of the client.
pub(crate) fn request<T>(call: Call, request: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
    run(call, async { Ok(request.await?) })
}

/// Runs one step of a command to its end, or to a signal.
pub(crate) async fn until_signal<T>(
    call: Call,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    until_signal_with(&mut Signals::ending()?, call, work).await
}

/// As [`until_signal`], for a command that must miss no signal between its steps.
pub(crate) async fn until_signal_with<T>(
    signals: &mut Signals,
    call: Call,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        biased;
        outcome = work => outcome,
        signal = signals.wait_for_termination() => Err(interrupted(call, signal)),
    }
}

/// Runs work that handles signals by itself.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = runtime()?;
    let outcome = runtime.block_on(work);
    // Name resolution runs on a thread that cannot be stopped, so this function does not wait for it.
    runtime.shutdown_background();
    outcome
}

fn interrupted(call: Call, signal: Signal) -> Failure {
    let exit = if signal == Signal::INT { Exit::Interrupted } else { Exit::Terminated };
    let failure = Failure::new(exit, "interrupted");
    match call {
        Call::Read => failure,
        Call::Write => failure.hint("the write may or may not have been applied"),
    }
}

/// Parses a duration of at least a millisecond: `500ms`, `5s`, `1m30s`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let time = duration_or_zero(text)?;
    if time < Duration::from_millis(1) { Err("it must be at least 1ms".to_owned()) } else { Ok(time) }
}

pub(crate) fn duration_or_zero(text: &str) -> Result<Duration, String> {
    let time = duration::parse(text).filter(|time| *time <= MAX_WAIT);
    time.ok_or_else(|| format!("{text:?} is not a valid duration; write 500ms, 5s or 1m"))
}

/// Parses a time to live, in whole seconds: `30s`, `1m30s`, `12h`, `7d`.
pub(crate) fn ttl(text: &str) -> Result<Duration, String> {
    let time = duration::parse(text).filter(|time| !time.is_zero() && time.subsec_nanos() == 0);
    time.ok_or_else(|| format!("{text:?} is not a valid time to live; write 30s, 10m, 12h or 7d"))
}

/// One hour: longer than anybody waits for one reply.
const MAX_WAIT: Duration = Duration::from_secs(60 * 60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_spans_need_a_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        for bad in ["", "5", "s", "-1s", "0s", "1us", "5M", "99999999999999999999s", "61m"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_time_to_live_may_be_long() {
        let hours = |hours: u64| Ok(Duration::from_secs(hours * 3600));
        assert_eq!(
            [ttl("120m"), ttl("12h"), ttl("7d"), ttl("1h60m")],
            [hours(2), hours(12), hours(168), hours(2)]
        );
        for bad in ["", "5", "0d", "-1h", "h", "1s500ms", "5M"] {
            assert!(ttl(bad).is_err(), "{bad}");
        }
    }

    fn named(endpoint: &str) -> Endpoints {
        Endpoints { endpoint: Some(endpoint.to_owned()), ..Endpoints::default() }
    }

    #[test]
    fn the_default_endpoints_are_valid() {
        assert_eq!(named(DEFAULT_ENDPOINTS).client().expect("valid").endpoints().len(), 4);
    }

    #[test]
    fn a_bad_endpoint_is_a_usage_error() {
        for bad in ["ftp://localhost:4001", "", "http://a:1/x"] {
            let failure = named(bad).client().map(|_| ()).expect_err(bad);
            assert_eq!(failure.exit(), Exit::Usage);
        }
    }

    #[test]
    fn tls_settings_mean_https_unless_a_url_says_otherwise() {
        let mut endpoints = named("a:1, b http://c:2/");
        assert_eq!(endpoints.access().expect("nodes").urls, ["http://a:1", "http://b:4000", "http://c:2"]);
        endpoints.identity.cacert = Some("ca.crt".into());
        assert_eq!(endpoints.access().expect("nodes").urls, ["https://a:1", "https://b:4000", "http://c:2"]);
    }

    #[test]
    fn a_certificate_without_its_key_is_a_usage_error() {
        let mut endpoints = named("https://a:1");
        endpoints.identity.cert = Some("a.crt".into());
        assert_eq!(endpoints.access().map(|_| ()).expect_err("no key").exit(), Exit::Usage);
    }
}
