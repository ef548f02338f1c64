//! All flags of etcd 3.7, and what each of them does here. `bellwether etcd --help` is generated from this table.
//!
//! - A flag in [`SETS`] sets a setting of Bellwether, and one in [`WORKS`] does it together with others.
//! - A flag in [`IGNORED`] has no effect, and the log says why.
//! - A flag in [`REFUSED`] aborts startup, because a node that ignored it would do harm.
//!
//! The last two count only if the value differs from etcd's default. Some flags are from etcd 3.4 to 3.6,
//! because manifests still have them.

use super::go;

/// Turns the value of a flag into the value of a setting.
pub type Convert = fn(&str) -> Result<String, String>;

/// The effect of a flag.
#[derive(Clone, Copy)]
pub enum Effect {
    /// Sets this setting.
    Sets(&'static str, Convert),
    /// Works as this text says (`settings`).
    Works(&'static str),
    /// Has no effect, for this reason.
    Ignored(&'static str),
    /// Aborts startup, for this reason.
    Refused(&'static str),
    /// Aborts the startup of a node without data, for this reason. etcd, too, ignores the flag once it has data.
    RefusedWhenNew(&'static str),
}

#[derive(Clone, Copy)]
pub struct Flag {
    pub name: &'static str,
    /// etcd's default.
    pub default: &'static str,
    pub effect: Effect,
}

impl Flag {
    /// Whether the flag needs no value.
    pub(crate) fn is_switch(&self) -> bool {
        matches!(self.default, "true" | "false")
    }

    pub(crate) fn is_duration(&self) -> bool {
        self.default != "0" && go::milliseconds(self.default).is_some()
    }
}

/// Each flag with etcd's default, its setting, and the conversion of its value.
static SETS: &[(&str, &str, &str, Convert)] = &[
    ("name", "default", "node-id", unchanged),
    ("advertise-client-urls", "http://localhost:2379", "advertise-client-urls", unchanged),
    ("listen-metrics-urls", "", "listen-metrics-urls", |urls| Ok(super::settings::dual_stack(urls))),
    ("heartbeat-interval", "100", "heartbeat-ms", unchanged),
    ("election-timeout", "1000", "election-timeout-ms", unchanged),
    ("snapshot-count", "10000", "snapshot-every-entries", unchanged),
    ("snapshot-catchup-entries", "5000", "log-keep-entries", unchanged),
    ("experimental-snapshot-catch-up-entries", "5000", "log-keep-entries", unchanged),
    ("max-request-bytes", "1572864", "max-request-bytes", unchanged),
    ("max-txn-ops", "128", "max-txn-ops", unchanged),
    ("max-learners", "1", "max-learners", unchanged),
    ("watch-progress-notify-interval", "10m", "watch-progress-notify-interval-ms", milliseconds),
    ("warning-unary-request-duration", "300ms", "slow-request-ms", milliseconds),
    ("corrupt-check-time", "0s", "hash-check-interval-ms", milliseconds),
    ("cert-file", "", "cert-file", unchanged),
    ("key-file", "", "key-file", unchanged),
    ("trusted-ca-file", "", "trusted-ca-file", unchanged),
    ("client-cert-auth", "false", "client-cert-auth", unchanged),
    ("client-crl-file", "", "client-crl-file", unchanged),
    ("peer-cert-file", "", "peer-cert-file", unchanged),
    ("peer-key-file", "", "peer-key-file", unchanged),
    ("peer-trusted-ca-file", "", "peer-trusted-ca-file", unchanged),
    ("peer-client-cert-auth", "false", "peer-client-cert-auth", unchanged),
    ("peer-crl-file", "", "peer-crl-file", unchanged),
    ("cipher-suites", "", "cipher-suites", unchanged),
    ("tls-min-version", "TLS1.2", "tls-min-version", unchanged),
    ("cors", "*", "cors-origins", unchanged),
    ("auth-token", "simple", "auth-token", unchanged),
    ("auth-token-ttl", "300", "auth-token-ttl", unchanged),
    ("log-level", "info", "log-level", log_level),
    ("log-format", "json", "log-format", log_format),
];

/// Each flag with etcd's default, and what it does.
static WORKS: &[(&str, &str, &str)] = &[
    ("data-dir", "", "`DATA_DIR` is the directory `bellwether` in this one. The default is `NAME.etcd`"),
    (
        "listen-peer-urls",
        "http://localhost:2380",
        "sets `LISTEN` and `PORT`, and `BELLWETHER_LISTEN_PEER_URLS` for more URLs",
    ),
    ("listen-client-urls", "http://localhost:2379", "sets `BELLWETHER_LISTEN_CLIENT_URLS`"),
    (
        "listen-client-http-urls",
        "",
        "adds to `BELLWETHER_LISTEN_CLIENT_URLS`. All of them serve HTTP and gRPC",
    ),
    ("initial-advertise-peer-urls", "http://localhost:2380", "the first URL sets `ADVERTISE_URL`"),
    (
        "initial-cluster",
        "",
        "sets `PEERS` to the first URL of each other member. A node without data must be in it",
    ),
    (
        "initial-cluster-state",
        "new",
        "`existing` sets `BELLWETHER_JOIN` instead of `PEERS`. A node with data ignores both",
    ),
    (
        "quota-backend-bytes",
        "0",
        "sets `BELLWETHER_QUOTA_BACKEND_BYTES`. 0, the default, means 2 GiB, and a negative number no quota",
    ),
    (
        "auto-compaction-mode",
        "periodic",
        "the retention sets `BELLWETHER_HISTORY_AGE_MS`, or `BELLWETHER_HISTORY_REVISIONS` with `revision`",
    ),
    (
        "auto-compaction-retention",
        "0",
        "0 turns compaction off. Without the flag, Bellwether's defaults apply",
    ),
    ("auto-tls", "false", "sets `BELLWETHER_AUTO_TLS`, unless there is a certificate"),
    ("peer-auto-tls", "false", "sets `BELLWETHER_AUTO_TLS`, unless there is a certificate"),
    (
        "config-file",
        "",
        "reads a YAML file, which replaces all flags and variables except `--version` and `--dry-run`",
    ),
    ("version", "false", "prints the versions"),
    ("dry-run", "false", "says what a start would do, and starts nothing. etcd has no such flag"),
];

/// A reason, and the flags that share it, with etcd's defaults.
type Group = (&'static str, &'static [(&'static str, &'static str)]);

static IGNORED: &[Group] = &[
    (
        "nodes always compare their data, and leases keep their time. The other gates are for parts of etcd",
        &[
            ("feature-gates", ""),
            ("compact-hash-check-time", "1m"),
            ("experimental-initial-corrupt-check", "false"),
            ("experimental-compact-hash-check-enabled", "false"),
            ("experimental-enable-lease-checkpoint", "false"),
            ("experimental-enable-lease-checkpoint-persist", "false"),
            ("experimental-stop-grpc-service-on-defrag", "false"),
            ("experimental-txn-mode-write-with-shared-buffer", "true"),
        ],
    ),
    (
        "the data is stored in another way",
        &[
            ("wal-dir", ""),
            ("max-snapshots", "5"),
            ("max-wals", "5"),
            ("memory-mlock", "false"),
            ("backend-bbolt-freelist-type", "map"),
            ("backend-batch-interval", "0s"),
            ("backend-batch-limit", "0"),
            ("bootstrap-defrag-threshold-megabytes", "0"),
            ("compaction-batch-limit", "1000"),
            ("compaction-sleep-interval", "10ms"),
            ("v2-deprecation", "write-only"),
        ],
    ),
    ("there is no v2 API", &[("enable-v2", "false")]),
    ("there are no downgrades", &[("downgrade-check-time", "5s")]),
    ("a write is on disk before it is acknowledged", &[("unsafe-no-fsync", "false")]),
    (
        "this is always on",
        &[
            ("pre-vote", "true"),
            ("strict-reconfig-check", "true"),
            ("enable-grpc-gateway", "true"),
            ("socket-reuse-address", "false"),
        ],
    ),
    ("a port belongs to one process", &[("socket-reuse-port", "false")]),
    ("elections have no ticks", &[("initial-election-tick-advance", "true")]),
    ("each new cluster has an id of its own", &[("initial-cluster-token", "etcd-cluster")]),
    (
        "connections have other limits",
        &[
            ("max-concurrent-streams", "4294967295"),
            ("grpc-keepalive-min-time", "5s"),
            ("grpc-keepalive-interval", "2h"),
            ("grpc-keepalive-timeout", "20s"),
            ("raft-read-timeout", "5s"),
            ("raft-write-timeout", "5s"),
        ],
    ),
    (
        "there is no discovery service",
        &[
            ("discovery-dial-timeout", "2s"),
            ("discovery-request-timeout", "5s"),
            ("discovery-keepalive-time", "2s"),
            ("discovery-keepalive-timeout", "6s"),
            ("discovery-insecure-transport", "true"),
            ("discovery-insecure-skip-tls-verify", "false"),
            ("discovery-cert", ""),
            ("discovery-key", ""),
            ("discovery-cacert", ""),
            ("discovery-user", ""),
            ("discovery-password", ""),
            ("discovery-fallback", "exit"),
            ("discovery-proxy", ""),
            ("discovery-srv-name", ""),
        ],
    ),
    (
        "the certificate of a member is for both directions, and must name the member or its host",
        &[
            ("client-cert-file", ""),
            ("client-key-file", ""),
            ("peer-client-cert-file", ""),
            ("peer-client-key-file", ""),
            ("peer-cert-allowed-cn", ""),
            ("peer-cert-allowed-hostname", ""),
            ("peer-skip-client-san-verification", "false"),
        ],
    ),
    ("a start replaces the certificate if it ends within a day", &[("self-signed-cert-validity", "1")]),
    ("both sides choose the newest version that they know", &[("tls-max-version", "")]),
    ("passwords are hashed with Argon2id", &[("bcrypt-cost", "10")]),
    (
        "the log goes to standard error",
        &[
            ("logger", "zap"),
            ("log-outputs", "default"),
            ("enable-log-rotation", "false"),
            (
                "log-rotation-config-json",
                r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
            ),
            ("log-package-levels", ""),
            ("debug", "false"),
        ],
    ),
    (
        "`/metrics` always has the times of all requests",
        &[("metrics", "basic"), ("warning-apply-duration", "100ms")],
    ),
    (
        "there are no profiles and traces",
        &[
            ("enable-pprof", "false"),
            ("enable-distributed-tracing", "false"),
            ("distributed-tracing-address", "localhost:4317"),
            ("distributed-tracing-service-name", "etcd"),
            ("distributed-tracing-instance-id", ""),
            ("distributed-tracing-sampling-rate", "0"),
        ],
    ),
    (
        "etcd ignores it, too",
        &[
            ("cluster-active-size", "false"),
            ("cluster-remove-delay", "false"),
            ("cluster-sync-interval", "false"),
            ("config", "false"),
            ("force", "false"),
            ("max-result-buffer", "false"),
            ("max-retry-attempts", "false"),
            ("peer-heartbeat-interval", "false"),
            ("peer-election-timeout", "false"),
            ("retry-interval", "false"),
            ("snapshot", "false"),
            ("v", "false"),
            ("vv", "false"),
            ("test.coverprofile", "false"),
            ("test.outputdir", "false"),
        ],
    ),
];

static REFUSED_WHEN_NEW: &[Group] = &[
    (
        "the node would bootstrap a cluster of its own. Name the members in `--initial-cluster`",
        &[("discovery", ""), ("discovery-token", ""), ("discovery-endpoints", ""), ("discovery-srv", "")],
    ),
    ("there is no proxy. Clients can connect to any node", &[("proxy", "off")]),
];

static REFUSED: &[Group] = &[
    (
        "`bellwether recover` makes a cluster from what is left of another one",
        &[("force-new-cluster", "false")],
    ),
    (
        "all clients with a certificate of the CA would be let in. Use another CA for them",
        &[("client-cert-allowed-hostname", "")],
    ),
    ("web pages under any host name could read keys. Turn authentication on", &[("host-whitelist", "*")]),
];

/// All flags, in the order of the tables.
pub fn all() -> impl Iterator<Item = Flag> {
    let sets = SETS.iter().map(|(name, default, setting, convert)| Flag {
        name,
        default,
        effect: Effect::Sets(setting, *convert),
    });
    let works = WORKS.iter().map(|(name, default, text)| Flag { name, default, effect: Effect::Works(text) });
    let refused = grouped(REFUSED_WHEN_NEW, Effect::RefusedWhenNew).chain(grouped(REFUSED, Effect::Refused));
    sets.chain(works).chain(grouped(IGNORED, Effect::Ignored)).chain(refused)
}

fn grouped(groups: &'static [Group], effect: fn(&'static str) -> Effect) -> impl Iterator<Item = Flag> {
    let of_group = move |(why, flags): &'static Group| {
        let effect = effect(why);
        flags.iter().map(move |(name, default)| Flag { name, default, effect })
    };
    groups.iter().flat_map(of_group)
}

/// Finds a flag. Until etcd 3.6, many flags began with `experimental-`.
pub fn find(name: &str) -> Option<Flag> {
    let with_name = |name: &str| all().find(|flag| flag.name == name);
    with_name(name).or_else(|| with_name(name.strip_prefix("experimental-")?))
}

/// Describes an effect, in Markdown.
fn about(effect: Effect) -> String {
    match effect {
        Effect::Sets(setting, _) => format!("sets `BELLWETHER_{}`", setting.replace('-', "_").to_uppercase()),
        Effect::Works(text) => text.to_owned(),
        Effect::Ignored(why) => format!("no effect: {why}"),
        Effect::Refused(why) => format!("refused: {why}"),
        Effect::RefusedWhenNew(why) => format!("no effect with data, and refused without: {why}"),
    }
}

/// The table of all flags in Markdown. Flags with the same text share a row.
pub fn markdown() -> String {
    let mut rows: Vec<(String, String)> = Vec::new();
    for flag in all() {
        let (name, about) = (format!("`--{}`", flag.name), about(flag.effect));
        match rows.last_mut().filter(|(_, last)| *last == about) {
            Some((names, _)) => *names += &format!(", {name}"),
            None => rows.push((name, about)),
        }
    }
    let rows = rows.iter().map(|(names, about)| format!("| {names} | {about} |\n"));
    "| flag | what it does here |\n|---|---|\n".to_owned() + &rows.collect::<String>()
}

const HELP: &str = "\
Run one node with the flags of etcd 3.7

Usage: bellwether etcd [FLAGS]

Each flag also has a variable, such as ETCD_NAME for --name.

";

pub fn help() -> String {
    let line = |flag: Flag| format!("  --{}\n          {}\n", flag.name, about(flag.effect).replace('`', ""));
    HELP.to_owned() + &all().map(line).collect::<String>()
}

fn unchanged(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

fn milliseconds(text: &str) -> Result<String, String> {
    let ms = go::milliseconds(text).ok_or_else(|| format!("{text:?} is not a duration such as 5s or 1h30m"));
    ms.map(|ms| ms.to_string())
}

fn log_level(text: &str) -> Result<String, String> {
    match text {
        "debug" | "info" | "warn" | "error" => Ok(text.to_owned()),
        "dpanic" | "panic" | "fatal" => Ok("error".to_owned()),
        _ => Err(format!("{text:?} is not one of debug, info, warn, error, dpanic, panic, fatal")),
    }
}

fn log_format(text: &str) -> Result<String, String> {
    match text {
        "json" => Ok("etcd".to_owned()),
        "console" => Ok("human".to_owned()),
        _ => Err(format!("{text:?} is not one of json, console")),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::{Args, Command};

    use super::*;
    use bellwether_node::config::Settings;

    /// The flags of `etcd --help` and of its source in version 3.7.3.
    const NAMES: &str = "advertise-client-urls auth-token auth-token-ttl auto-compaction-mode \
        auto-compaction-retention auto-tls backend-batch-interval backend-batch-limit \
        backend-bbolt-freelist-type bcrypt-cost bootstrap-defrag-threshold-megabytes cert-file cipher-suites \
        client-cert-allowed-hostname client-cert-auth client-cert-file client-crl-file client-key-file \
        cluster-active-size cluster-remove-delay cluster-sync-interval compact-hash-check-time \
        compaction-batch-limit compaction-sleep-interval config config-file corrupt-check-time cors data-dir \
        discovery discovery-cacert discovery-cert discovery-dial-timeout discovery-endpoints discovery-fallback \
        discovery-insecure-skip-tls-verify discovery-insecure-transport discovery-keepalive-time \
        discovery-keepalive-timeout discovery-key discovery-password discovery-proxy discovery-request-timeout \
        discovery-srv discovery-srv-name discovery-token discovery-user distributed-tracing-address \
        distributed-tracing-instance-id distributed-tracing-sampling-rate distributed-tracing-service-name \
        downgrade-check-time election-timeout enable-distributed-tracing enable-grpc-gateway \
        enable-log-rotation enable-pprof feature-gates force force-new-cluster grpc-keepalive-interval \
        grpc-keepalive-min-time grpc-keepalive-timeout heartbeat-interval host-whitelist \
        initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token \
        initial-election-tick-advance key-file listen-client-http-urls listen-client-urls listen-metrics-urls \
        listen-peer-urls log-format log-level log-outputs log-rotation-config-json logger \
        max-concurrent-streams max-learners max-request-bytes max-result-buffer max-retry-attempts \
        max-snapshots max-txn-ops max-wals memory-mlock metrics name peer-auto-tls peer-cert-allowed-cn \
        peer-cert-allowed-hostname peer-cert-file peer-client-cert-auth peer-client-cert-file \
        peer-client-key-file peer-crl-file peer-election-timeout peer-heartbeat-interval peer-key-file \
        peer-skip-client-san-verification peer-trusted-ca-file pre-vote quota-backend-bytes raft-read-timeout \
        raft-write-timeout retry-interval self-signed-cert-validity snapshot snapshot-catchup-entries \
        snapshot-count socket-reuse-address socket-reuse-port strict-reconfig-check test.coverprofile \
        test.outputdir tls-max-version tls-min-version trusted-ca-file unsafe-no-fsync v v2-deprecation version \
        vv wal-dir warning-apply-duration warning-unary-request-duration watch-progress-notify-interval";

    #[test]
    fn every_flag_of_etcd_is_in_the_table_once() {
        let mut names = BTreeSet::new();
        for flag in all() {
            assert!(names.insert(flag.name), "{} is there twice", flag.name);
        }
        let missing: Vec<&str> = NAMES.split_whitespace().filter(|name| !names.contains(name)).collect();
        assert!(missing.is_empty(), "{missing:?}");
        assert_eq!(find("experimental-max-learners").map(|flag| flag.name), Some("max-learners"));
        assert!(find("").is_none() && find("experimental-").is_none());
    }

    #[test]
    fn every_flag_sets_a_setting_that_exists() {
        let command = Settings::augment_args(Command::new("serve"));
        let settings: BTreeSet<&str> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
        for (name, default, setting, convert) in SETS {
            assert!(settings.contains(setting), "--{name} sets {setting}");
            assert!(convert(default).is_ok(), "--{name}={default}");
        }
    }
}
