//! Turns the settings that users write into a configuration on which the node can rely. Every check names the
//! setting and says how to fix it. All problems are reported at once, so that users do not fix one only to
//! meet the next.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{AuthToken, ChosenBy, Config, Listeners, Memory, Settings, TlsConfig};
use bellwether_base::proto::BATCH_FORMAT;
use bellwether_base::types::MemberName;

/// The default directory for data: below the current directory, where users find it again.
const DEFAULT_DATA_ROOT: &str = "./bellwether-data";
/// The certificate that `AUTO_TLS` creates in `DATA_DIR`.
const AUTO_CERT_FILE: &str = "auto-tls.crt";
const AUTO_KEY_FILE: &str = "auto-tls.key";

/// A day, in milliseconds. A longer time is a mistake in the unit.
const MAX_MS: u64 = 24 * 60 * 60 * 1000;
/// No machine has more cores than this, so a larger number is a typing error.
const SERVING_THREADS: RangeInclusive<u64> = 0..=1024;
/// Below this range, rotation would cost more than writing. Above it, purging would free too little space too
/// late.
const LOG_SEGMENT_BYTES: RangeInclusive<u64> = 64 * 1024..=4 * 1024 * 1024 * 1024;
/// With a shorter interval, an idle node would mostly compare states.
const MIN_HASH_CHECK_INTERVAL_MS: u64 = 50;
/// At least a second, because the age is checked once per second, and at most a year.
const HISTORY_AGE_MS: RangeInclusive<u64> = 1000..=366 * 24 * 3600 * 1000;
const REPLICATION_DELAY_MS: RangeInclusive<u64> = 0..=60_000;
/// A server needs a few connections for its peers before it can serve any client.
const MAX_CONNECTIONS: RangeInclusive<u64> = 16..=1_000_000;
/// A forwarded write is one message between members, which has 16 MiB at most.
const MAX_REQUEST_BYTES: RangeInclusive<u64> = 4096..=10 * 1024 * 1024;
/// Each put is compared with all deletions, which would take long in a longer transaction.
const MAX_TXN_OPS: RangeInclusive<u64> = 1..=20_000;
/// With a shorter interval, a node would mostly serve watches that only wait.
const MIN_WATCH_PROGRESS_MS: u64 = 100;
const MAX_INFLIGHT: RangeInclusive<u64> = 1..=1_000_000;
/// At most a year. A longer time is a mistake in the unit.
const AUTH_TOKEN_TTL_S: RangeInclusive<u64> = 1..=366 * 24 * 3600;

/// The allowed number that is nearest to the value of this flag, if the value is beyond a limit that etcd does not
/// have.
pub fn nearest_allowed(flag: &str, value: &str) -> Option<u64> {
    let allowed = match flag {
        "max-request-bytes" => MAX_REQUEST_BYTES,
        "max-txn-ops" => MAX_TXN_OPS,
        "watch-progress-notify-interval-ms" => MIN_WATCH_PROGRESS_MS..=MAX_MS,
        _ => return None,
    };
    // For etcd, 0 selects a default or is a mistake, so it is not clamped.
    let value = value.parse::<u64>().ok().filter(|value| *value > 0 && !allowed.contains(value))?;
    Some(value.clamp(*allowed.start(), *allowed.end()))
}

/// Everything that is wrong with the settings, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems(pub(super) Vec<Problem>);

/// One problem of the settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    /// The name of the setting, or the form in which the user wrote it.
    pub setting: String,
    pub why: String,
}

impl Problem {
    pub(crate) fn new(setting: &str, why: impl ToString) -> Self {
        Self { setting: setting.to_owned(), why: why.to_string() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.setting, self.why)
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [one] => one.fmt(f),
            many => {
                write!(f, "{} settings are invalid:", many.len())?;
                many.iter().try_for_each(|problem| write!(f, "\n  - {problem}"))
            }
        }
    }
}

impl std::error::Error for Problems {}

/// Collects the problems, so that all settings are checked.
#[derive(Default)]
pub(super) struct SettingsCheck(Vec<Problem>);

impl SettingsCheck {
    pub(crate) fn problem(&mut self, setting: &str, why: impl ToString) {
        self.0.push(Problem::new(setting, why));
    }

    pub(crate) fn value<T>(&mut self, setting: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|why| self.0.push(Problem::new(setting, why))).ok()
    }

    fn range(&mut self, setting: &str, value: u64, allowed: RangeInclusive<u64>) {
        if !allowed.contains(&value) {
            let (low, high) = (allowed.start(), allowed.end());
            self.problem(setting, format!("{value} is out of range; choose {low} to {high}"));
        }
    }
}

impl Settings {
    /// Returns the configuration of these settings, or everything that is wrong with them.
    pub fn validate(&self) -> Result<Config, Problems> {
        let mut check = SettingsCheck::default();
        let name = check.value("NODE_ID", self.name());
        let default_ip = if self.secret_file().is_some() { "::" } else { "127.0.0.1" };
        let listen = check.value("LISTEN", listen_address(self.listen().unwrap_or(default_ip)));
        let listed = check.value("PEERS", peer_urls(&self.peers));
        // `JOIN` replaces `PEERS`, which may be outdated, and then may lead to another cluster.
        let peers = if self.joins() { check.value("JOIN", peer_urls(&self.join)) } else { listed.clone() };
        let named = if self.peers.is_empty() { &peers } else { &listed };
        let fixed_peers =
            named.as_ref().and_then(|urls| check.value("PEER_IDS", named_peers(&self.peer_ids, urls)));
        let fixed_peers = fixed_peers.map(|mut fixed| {
            fixed.retain(|_, url| peers.as_ref().is_none_or(|peers| peers.contains(url)));
            fixed
        });
        let advertise = self.advertise_url.as_deref().filter(|url| !url.is_empty());
        let advertise_url = check.value("ADVERTISE_URL", advertise.map(parse_node_url).transpose());
        // All nodes may have the same list, which then contains the node itself.
        let is_other = |url: &String| advertise_url.as_ref().is_none_or(|own| own.as_ref() != Some(url));
        let peers = peers.map(|peers| peers.into_iter().filter(is_other).collect::<Vec<_>>());
        let pod = name.as_ref().zip(advertise_url.as_ref()).filter(|_| self.follow_stateful_set);
        let pod =
            pod.and_then(|(name, url)| check.value("FOLLOW_STATEFUL_SET", self.pod(name, url.as_deref())));
        let cors_origins = check.value("CORS_ORIGINS", origins(&self.cors_origins));
        let auth_token = check.value("AUTH_TOKEN", self.auth_token.parse()).unwrap_or_default();
        check.value("LOG_LEVEL", log_filter(&self.log.log_level));
        self.check_times(&mut check);
        self.check_sizes(&mut check);
        let tls = name.as_ref().map(|name| {
            let own = |file: &str| self.data_dir(name).join(file);
            self.tls.validate(&mut check, (own(AUTO_CERT_FILE), own(AUTO_KEY_FILE)))
        });
        let tls = tls.unwrap_or_default();
        let listeners = self.listen_urls.validate(&mut check, &tls);
        if let Some(ip) = listen.as_ref().and_then(|ip| ip.parse::<std::net::IpAddr>().ok()) {
            listeners.check_overlaps(&mut check, (ip, self.port).into());
        }
        // On a dedicated peer port, members use TLS if they have a certificate, regardless of the URL scheme.
        if listeners.client_urls.is_empty() || tls.members.is_none() {
            check_schemes(&mut check, &tls, peers.iter().flatten(), advertise_url.iter().flatten());
        }
        match (name, listen, peers, advertise_url, cors_origins) {
            (Some(name), Some(listen), Some(peers), Some(advertise_url), Some(cors_origins))
                if check.0.is_empty() =>
            {
                Ok(Config {
                    fixed_peers: fixed_peers.unwrap_or_default(),
                    pod,
                    listeners,
                    cors_origins,
                    tls,
                    auth_token,
                    ..self.config(name, listen, peers, advertise_url)
                })
            }
            _ => Err(Problems(check.0)),
        }
    }

    fn pod(&self, name: &MemberName, advertise_url: Option<&str>) -> Result<super::Pod, String> {
        match self.peers.is_empty() && !self.joins() {
            true => super::Pod::of(name.as_str(), advertise_url),
            false => {
                Err("the StatefulSet names the other nodes: remove PEERS and BELLWETHER_JOIN".to_owned())
            }
        }
    }

    fn check_times(&self, check: &mut SettingsCheck) {
        check.range("HEARTBEAT_MS", self.heartbeat_ms, 1..=MAX_MS);
        check.range("ELECTION_TIMEOUT_MS", self.election_timeout_ms, 1..=MAX_MS);
        check.range("REQUEST_TIMEOUT_MS", self.request_timeout_ms, 1..=MAX_MS);
        check.range("SLOW_REQUEST_MS", self.slow_request_ms, 0..=MAX_MS);
        check.range("AUTH_TOKEN_TTL", self.auth_token_ttl, AUTH_TOKEN_TTL_S);
        let progress = self.watch_progress_notify_interval_ms;
        check.range("WATCH_PROGRESS_NOTIFY_INTERVAL_MS", progress, MIN_WATCH_PROGRESS_MS..=MAX_MS);
        if self.hash_check_interval_ms != 0 {
            let allowed = MIN_HASH_CHECK_INTERVAL_MS..=MAX_MS;
            check.range("HASH_CHECK_INTERVAL_MS", self.hash_check_interval_ms, allowed);
        }
        check.range("SCRUB_INTERVAL_MS", self.scrub_interval_ms, 0..=MAX_MS);
        if let Some(age_ms) = self.history_age_ms.filter(|age_ms| *age_ms != 0) {
            check.range("HISTORY_AGE_MS", age_ms, HISTORY_AGE_MS);
        }
        if self.heartbeat_ms > self.election_timeout_ms / 2 {
            let (heartbeat, timeout) = (self.heartbeat_ms, self.election_timeout_ms);
            let why = format!(
                "{heartbeat} is too close to BELLWETHER_ELECTION_TIMEOUT_MS ({timeout}), so one lost heartbeat would start an \
                 election; set it to a quarter of the timeout or less"
            );
            check.problem("HEARTBEAT_MS", why);
        }
    }

    fn check_sizes(&self, check: &mut SettingsCheck) {
        check.range("LEADER_PRIORITY", self.leader_priority.into(), 0..=1000);
        check.range("SERVING_THREADS", self.serving_threads.unwrap_or_default() as u64, SERVING_THREADS);
        check.range("LOG_SEGMENT_BYTES", self.log_segment_bytes, LOG_SEGMENT_BYTES);
        check.range("SNAPSHOT_EVERY_ENTRIES", self.snapshot_every_entries, 1..=u64::MAX);
        if let Some(requests) = self.max_inflight_requests {
            check.range("MAX_INFLIGHT_REQUESTS", requests as u64, MAX_INFLIGHT);
        }
        check.range("REPLICATION_DELAY_MS", self.replication_delay_ms, REPLICATION_DELAY_MS);
        check.range("MAX_REQUEST_BYTES", self.max_request_bytes as u64, MAX_REQUEST_BYTES);
        check.range("MAX_TXN_OPS", self.max_txn_ops as u64, MAX_TXN_OPS);
        if let Some(connections) = self.max_connections {
            check.range("MAX_CONNECTIONS", connections as u64, MAX_CONNECTIONS);
        }
    }

    fn config(
        &self,
        name: MemberName,
        listen: String,
        peers: Vec<String>,
        advertise_url: Option<String>,
    ) -> Config {
        Config {
            data_dir: self.data_dir(&name),
            name,
            listen,
            listen_chosen_by: self.listen().map_or(ChosenBy::Nobody, |_| ChosenBy::Operator),
            cluster_secret_file: self.secret_file().cloned(),
            tls: TlsConfig::default(),
            auth_token: AuthToken::default(),
            auth_token_ttl: Duration::from_secs(self.auth_token_ttl),
            metrics_need_login: self.metrics_need_login,
            cluster_name: self.cluster_name.clone().filter(|name| !name.is_empty()),
            port: self.port,
            listeners: Listeners::default(),
            peers,
            joins: self.joins(),
            pod: None,
            autopilot: self.autopilot,
            max_learners: self.max_learners,
            strict_learner: self.strict_learner,
            advertise_url,
            fixed_peers: BTreeMap::new(),
            election: self.election,
            leader_priority: self.leader_priority,
            leader_placement: self.leader_placement,
            ack: self.ack,
            forward: self.forward,
            consistency: self.consistency,
            heartbeat: Duration::from_millis(self.heartbeat_ms),
            election_timeout: Duration::from_millis(self.election_timeout_ms),
            election_timeout_is_fixed: self.election_timeout_ms != super::settings::ELECTION_TIMEOUT_MS,
            early_election: self.early_election,
            request_timeout: Duration::from_millis(self.request_timeout_ms),
            slow_request: Duration::from_millis(self.slow_request_ms),
            audit_log_file: self.audit_log_file.clone().filter(|file| !file.as_os_str().is_empty()),
            serving_threads: self.serving_threads,
            log_segment_bytes: self.log_segment_bytes,
            log_keep_entries: self.log_keep_entries,
            log_max_bytes: self.log_max_bytes,
            snapshot_every_entries: self.snapshot_every_entries,
            memory: Memory::FULL,
            read_cache_bytes: self.read_cache_bytes,
            max_inflight_requests: self.max_inflight_requests,
            max_connections: self.max_connections,
            max_request_bytes: self.max_request_bytes,
            max_txn_ops: self.max_txn_ops,
            watch_progress_interval: Duration::from_millis(self.watch_progress_notify_interval_ms),
            cors_origins: Vec::new(),
            min_free_bytes: self.min_free_bytes,
            quota_backend_bytes: self.quota_backend_bytes,
            scrub_interval: Duration::from_millis(self.scrub_interval_ms),
            hash_check_interval: Duration::from_millis(self.hash_check_interval_ms),
            history_age: self.history_age_ms.map(Duration::from_millis),
            history_revisions: self.history_revisions,
            replication_delay: Duration::from_millis(self.replication_delay_ms),
            lab: self.lab,
            newest_format: BATCH_FORMAT,
            ignored_variables: Vec::new(),
            supervisor: None,
        }
    }

    fn listen(&self) -> Option<&str> {
        self.listen.as_deref().filter(|ip| !ip.is_empty())
    }

    fn joins(&self) -> bool {
        !self.join.trim().is_empty()
    }

    fn name(&self) -> Result<MemberName, String> {
        match self.node_id.as_deref() {
            Some(name) => node_name(name),
            // Another name could already be taken in a cluster that this node does not know yet.
            None if self.joins() && self.peers.is_empty() => {
                let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
                node_name(&format!("{machine}-{}", self.port))
            }
            None => node_name("node-1"),
        }
    }

    /// An empty name means that there is no file.
    fn secret_file(&self) -> Option<&PathBuf> {
        self.cluster_secret_file.as_ref().filter(|file| !file.as_os_str().is_empty())
    }

    fn data_dir(&self, name: &MemberName) -> PathBuf {
        match &self.data_dir {
            Some(dir) if !dir.as_os_str().is_empty() => dir.clone(),
            _ => Path::new(DEFAULT_DATA_ROOT).join(name.as_str()),
        }
    }
}

fn node_name(text: &str) -> Result<MemberName, String> {
    // The name becomes a directory, and `..` would put the data elsewhere.
    if !text.is_empty() && text.chars().all(|c| c == '.') {
        return Err(format!("{text:?} is not a valid node name: use letters and digits too, such as node-1"));
    }
    MemberName::parse(text)
}

fn listen_address(text: &str) -> Result<String, String> {
    let fix = "use 0.0.0.0 for all IPv4 interfaces, :: for IPv6 too, or 127.0.0.1 for this machine only";
    text.parse::<IpAddr>()
        .map(|ip| ip.to_string())
        .map_err(|_| format!("{text:?} is not an IP address; {fix}"))
}

/// The parts of a list that is separated by commas.
pub(crate) fn parts(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

fn peer_urls(text: &str) -> Result<Vec<String>, String> {
    let mut peers: Vec<String> = Vec::new();
    for part in parts(text) {
        let url = parse_node_url(part)?;
        if peers.contains(&url) {
            return Err(format!("{url} is listed twice; list each node once"));
        }
        peers.push(url);
    }
    Ok(peers)
}

/// Checks the schemes of all URLs. Clients use a node's URL, too, and must learn from it whether to use TLS.
fn check_schemes<'a>(
    check: &mut SettingsCheck,
    tls: &TlsConfig,
    peers: impl Iterator<Item = &'a String>,
    advertised: impl Iterator<Item = &'a String>,
) {
    let (scheme, why) = match &tls.clients {
        Some(_) => ("https", "this node uses TLS, and the other nodes must use it, too: write"),
        None => ("http", "this node does not use TLS: set BELLWETHER_CERT_FILE on all nodes, or write"),
    };
    let named = peers.map(|url| ("PEERS", url)).chain(advertised.map(|url| ("ADVERTISE_URL", url)));
    for (setting, url) in named {
        if let Some((other, rest)) = url.split_once("://")
            && other != scheme
        {
            check.problem(setting, format!("{url:?}: {why} {scheme}://{rest}"));
        }
    }
}

/// Parses origins in the form that browsers send.
fn origins(text: &str) -> Result<Vec<String>, String> {
    let origin = |part: &str| {
        let url = url::Url::parse(part).ok().filter(|url| url.origin().is_tuple() && url.path() == "/");
        let origin = url.map(|url| url.origin().ascii_serialization());
        let origin = if part == "*" { Some(part.to_owned()) } else { origin };
        origin.ok_or_else(|| {
            format!("{part:?} is not a valid origin; write it as http://localhost:3000, or * for all")
        })
    };
    parts(text).map(origin).collect()
}

/// Returns a node's URL as `http://host:port` or `https://host:port`, or says what is wrong with the text.
pub fn parse_node_url(text: &str) -> Result<String, String> {
    let fix = "write it as http://host:port, such as http://node-2:4000";
    let url = url::Url::parse(text).map_err(|_| format!("{text:?} is not a URL; {fix}"))?;
    let scheme = url.scheme();
    if !matches!(scheme, "http" | "https") {
        return Err(format!("{text:?} is not an http URL; {fix}"));
    }
    let host = url.host_str().filter(|host| !host.is_empty());
    let host = host.ok_or_else(|| format!("{text:?} has no host; {fix}"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(format!("{text:?} has a user name, which is not allowed here; {fix}"));
    }
    let port = url.port_or_known_default().unwrap_or_default();
    if port == 0 {
        return Err(format!("{text:?} has port 0, to which no node can connect; {fix}"));
    }
    if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
        return Err(format!("{text:?} does not end after the port; write {scheme}://{host}:{port}"));
    }
    Ok(format!("{scheme}://{host}:{port}"))
}

/// A word without `=` must be a level. Otherwise the filter would take `inof` for a module's name and silence
/// everything else.
fn log_filter(text: &str) -> Result<(), String> {
    const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
    let fix = "use error, warn, info, debug or trace, or directives such as info,bellwether_node=debug";
    for part in text.split(',').map(str::trim) {
        if !part.contains('=') && !LEVELS.contains(&part.to_ascii_lowercase().as_str()) {
            return Err(format!("{part:?} is not a log level; {fix}"));
        }
    }
    text.parse::<tracing_subscriber::filter::Targets>()
        .map(|_| ())
        .map_err(|error| format!("{text:?} is not a valid log filter ({error}); {fix}"))
}

/// Pairs the names of `PEER_IDS` with the URLs of `PEERS`.
fn named_peers(names: &str, urls: &[String]) -> Result<BTreeMap<MemberName, String>, String> {
    let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
    let names =
        names.map(MemberName::parse).collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    let named: BTreeMap<_, _> = names.iter().cloned().zip(urls.iter().cloned()).collect();
    if !names.is_empty() && (names.len() != urls.len() || named.len() != urls.len()) {
        return Err(format!(
            "give one name for each of the {} URLs in PEERS, and each name once",
            urls.len()
        ));
    }
    Ok(named)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Serve {
        #[command(flatten)]
        settings: Settings,
    }

    fn settings(args: &[&str]) -> Settings {
        let args = std::iter::once("serve").chain(args.iter().copied());
        Serve::try_parse_from(args).expect("clap takes it").settings
    }

    fn problem(args: &[&str]) -> String {
        settings(args).validate().expect_err("must be refused").to_string()
    }

    #[test]
    fn the_defaults_are_valid_for_a_cluster_of_one_node() {
        let config = settings(&[]).validate().expect("valid");
        assert_eq!(config.name.as_str(), "node-1");
        assert_eq!(config.port, 4000);
        assert!(config.peers.is_empty());
        assert_eq!(config.data_dir, Path::new("./bellwether-data/node-1"));
        assert!(config.max_connections() >= 5000, "5,000 idle clients must fit");
    }

    #[test]
    fn peers_are_separated_by_commas() {
        let config =
            settings(&["--peers", "http://node-2:4000, http://node-3:4000/,"]).validate().expect("valid");
        assert_eq!(config.peers, ["http://node-2:4000", "http://node-3:4000"]);
        let config = settings(&["--peers", "http://[::1]:4002,http://Host_1"]).validate().expect("valid");
        assert_eq!(config.peers, ["http://[::1]:4002", "http://host_1:80"]);
    }

    #[test]
    fn every_bad_setting_is_refused_with_its_name_and_the_fix() {
        for (args, name, fix) in [
            (["--node-id", ""], "NODE_ID", "such as node-1"),
            (["--node-id", ".."], "NODE_ID", "such as node-1"),
            (["--node-id", "a/b"], "NODE_ID", "such as node-1"),
            (["--listen", "localhost"], "LISTEN", "127.0.0.1"),
            (["--listen-metrics-urls", "https://0.0.0.0:1"], "LISTEN_METRICS_URLS", "with http"),
            (["--listen-metrics-urls", "http://node-1:1"], "LISTEN_METRICS_URLS", "an IP address"),
            (["--listen-client-urls", "https://0.0.0.0:1"], "LISTEN_CLIENT_URLS", "CERT_FILE"),
            (["--advertise-client-urls", "http://a:1"], "ADVERTISE_CLIENT_URLS", "LISTEN_CLIENT_URLS"),
            (["--peer-ids", "node-2"], "PEER_IDS", "one name for each of the 0 URLs"),
            (["--peers", "node-2:4000"], "PEERS", "http://host:port"),
            (["--peers", "10.0.0.1:4000"], "PEERS", "http://host:port"),
            (["--peers", "ftp://node-2:4000"], "PEERS", "http://host:port"),
            (["--peers", "https://node-2:4000"], "PEERS", "CERT_FILE"),
            (["--peers", "http://node-2:4000/x"], "PEERS", "write http://node-2:4000"),
            (["--peers", "http://node-2:4000?x"], "PEERS", "write http://node-2:4000"),
            (["--peers", "http://me@node-2:4000"], "PEERS", "user name"),
            (["--peers", "http://node-2:0"], "PEERS", "port 0"),
            (["--peers", "http://node-2:99999"], "PEERS", "http://host:port"),
            (["--peers", "http://a:1,http://A:1/"], "PEERS", "once"),
            (["--join", "node-2:4000"], "JOIN", "http://host:port"),
            (["--advertise-url", "node-1"], "ADVERTISE_URL", "http://host:port"),
            (["--heartbeat-ms", "400"], "HEARTBEAT_MS", "a quarter"),
            (["--heartbeat-ms", "201"], "HEARTBEAT_MS", "a quarter"),
            (["--heartbeat-ms", "0"], "HEARTBEAT_MS", "choose 1"),
            (["--election-timeout-ms", "99999999999"], "ELECTION_TIMEOUT_MS", "choose"),
            (["--request-timeout-ms", "0"], "REQUEST_TIMEOUT_MS", "choose"),
            (["--auth-token-ttl", "0"], "AUTH_TOKEN_TTL", "choose"),
            (["--serving-threads", "9999"], "SERVING_THREADS", "choose"),
            (["--log-segment-bytes", "1"], "LOG_SEGMENT_BYTES", "choose"),
            (["--snapshot-every-entries", "0"], "SNAPSHOT_EVERY_ENTRIES", "choose"),
            (["--max-inflight-requests", "0"], "MAX_INFLIGHT_REQUESTS", "choose"),
            (["--max-connections", "1"], "MAX_CONNECTIONS", "choose"),
            (["--max-request-bytes", "99999999"], "MAX_REQUEST_BYTES", "choose"),
            (["--max-txn-ops", "0"], "MAX_TXN_OPS", "choose"),
            (["--watch-progress-notify-interval-ms", "0"], "WATCH_PROGRESS_NOTIFY_INTERVAL_MS", "choose"),
            (["--cors-origins", "localhost:3000"], "CORS_ORIGINS", "http://localhost:3000"),
            (["--cors-origins", "http://a/page"], "CORS_ORIGINS", "for all"),
            (["--log-level", "inof"], "LOG_LEVEL", "debug"),
            (["--log-level", "info,a=loud"], "LOG_LEVEL", "debug"),
        ] {
            let problem = problem(&args);
            assert!(problem.starts_with(name) && problem.contains(fix), "{args:?}: {problem}");
        }
    }

    #[test]
    fn all_problems_are_reported_at_once() {
        let problem = problem(&["--node-id", "", "--peers", "x", "--heartbeat-ms", "300"]);
        assert!(problem.starts_with("3 settings are invalid"), "{problem}");
    }

    #[test]
    fn one_list_of_peers_serves_all_nodes() {
        let peers = ["--peers", "http://a:1,http://b:1", "--advertise-url", "http://b:1"];
        assert_eq!(settings(&peers).validate().expect("valid").peers, ["http://a:1"]);
    }

    #[test]
    fn members_use_tls_on_their_own_port_whatever_the_scheme_is() {
        let tls = ["--peer-cert-file=a.crt", "--peer-key-file=a.key", "--peers=https://b:1,http://c:1"];
        assert!(problem(&tls).starts_with("PEERS"));
        let own = ["--listen-client-urls=http://127.0.0.1:2", "--advertise-client-urls=http://a:2"];
        let config = settings(&[&tls[..], &own].concat()).validate().expect("valid");
        assert!(config.separates_clients());
        assert_eq!(config.own_url(), "https://127.0.0.1:4000");
        let plain = problem(&[&own[..], &["--peers=https://b:1"]].concat());
        assert!(plain.starts_with("PEERS") && plain.contains("CERT_FILE"), "{plain}");
    }

    #[test]
    fn a_joining_node_gets_a_unique_name() {
        let config = settings(&["--join", "http://a:1", "--port", "4009"]).validate().expect("valid");
        assert!(config.joins && config.name.as_str().ends_with("-4009"), "{}", config.name);
        assert_eq!(config.peers, ["http://a:1"]);
    }

    #[test]
    fn join_replaces_peers_but_keeps_the_default_name() {
        let config = settings(&["--join=http://a:1", "--peers=http://b:1"]).validate().expect("valid");
        assert_eq!((config.joins, config.name.as_str()), (true, "node-1"));
        assert_eq!(config.peers, ["http://a:1"]);
    }

    #[test]
    fn edge_cases_are_accepted() {
        settings(&["--port", "0"]).validate().expect("any free port");
        settings(&["--heartbeat-ms", "175"]).validate().expect("just half");
        settings(&["--advertise-url", ""]).validate().expect("empty means none");
        settings(&["--log-level", "warn,bellwether_node=trace"]).validate().expect("directives");
    }
}
