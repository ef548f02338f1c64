//! Turns the flags of etcd into settings of Bellwether.
//!
//! A member of etcd has addresses for members and others for clients. Here, `PORT` is for members, and
//! `LISTEN_CLIENT_URLS` for clients. For example, `--initial-cluster=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380`
//! on the node `a` becomes `PEERS=http://10.0.0.2:2380`.

use std::path::{Path, PathBuf};

use super::go;
use super::parsed::ParsedFlags;
use super::table::Effect;
use bellwether_base::env::etcd_around;
use bellwether_node::config::{ListenAddress, ListenUrl, WrittenSettings, nearest_allowed};
use bellwether_node::has_node;

/// The directory in etcd's data directory that belongs to Bellwether. The files of etcd stay as they are.
const DATA_DIR: &str = "bellwether";
/// The quota of etcd without a flag: 2 GiB.
const DEFAULT_QUOTA_BYTES: &str = "2147483648";
const EXISTING: &str = "existing";
/// etcd's default for `--initial-cluster`, which many files repeat. It stands for this member alone.
const DEFAULT_INITIAL_CLUSTER: &str = "default=http://localhost:2380";
/// etcd 3.7 does not know these flags any more, and only warns of their variables.
const DROPPED: [&str; 2] = ["discovery", "proxy"];

/// Adds the settings for these flags. Returns a line about each flag that has no effect, for the log.
pub fn translate(parsed: &ParsedFlags, settings: &mut WrittenSettings) -> Vec<String> {
    let mut warnings = Vec::new();
    for (form, why) in &parsed.problems {
        settings.refuse(form, why);
    }
    if !parsed.unknown.is_empty() {
        warnings.push(format!("etcd has no such flags: {}", parsed.unknown.join(", ")));
    }
    let own_dir = data_dir(parsed);
    let is_new = !has_node(&own_dir) && etcd_around(&own_dir).is_ok_and(|etcd| etcd.is_none());
    if is_new {
        check_new(parsed, settings);
    }

    let peer_urls = [peer_url(parsed), parsed.text("listen-peer-urls")];
    let members_use_tls = peer_urls.iter().any(|url| url.starts_with("https"));
    for (flag, given) in parsed.all() {
        let (value, form) = (given.value.as_str(), given.form.as_str());
        match flag.effect {
            Effect::Sets(..) if flag.name.starts_with("peer-") && !members_use_tls => {
                let warning = || format!("{form} has no effect: the URL for members begins with http://");
                warnings.extend((value != flag.default).then(warning));
            }
            // For etcd, this means its default.
            Effect::Sets(..) if flag.name == "snapshot-count" && value == "0" => {}
            Effect::Sets(setting, convert) => {
                match convert(value) {
                    Ok(value) => {
                        // etcd starts with any number.
                        let nearest = nearest_allowed(setting, &value);
                        warnings.extend(nearest.map(|nearest| {
                            format!("{form} is beyond the limit of Bellwether: using {nearest}")
                        }));
                        settings.set(setting, nearest.map_or(value, |nearest| nearest.to_string()), form);
                    }
                    Err(why) => settings.refuse(form, why),
                }
            }
            Effect::Ignored(_) | Effect::Refused(_) | Effect::RefusedWhenNew(_) if value == flag.default => {}
            Effect::RefusedWhenNew(why) => {
                let is_leftover =
                    DROPPED.contains(&flag.name) && !form.starts_with("--") && !members(parsed).is_empty();
                match is_new && !is_leftover {
                    true => settings.refuse(form, why),
                    false => warnings.push(format!("{form} has no effect: the members are known")),
                }
            }
            Effect::Ignored(why) => warnings.push(format!("{form} has no effect: {why}")),
            Effect::Refused(why) => settings.refuse(form, why),
            Effect::Works(_) => {}
        }
    }
    set_files(parsed, settings);
    set_members(parsed, settings);
    set_addresses(parsed, settings);
    set_limits(parsed, settings);
    warnings
}

/// The first URL of a list.
fn first(urls: &str) -> &str {
    urls.split(',').map(str::trim).find(|url| !url.is_empty()).unwrap_or_default()
}

/// The members of `--initial-cluster`, each with one URL.
fn members(parsed: &ParsedFlags) -> Vec<(&str, &str)> {
    let mut members: Vec<(&str, &str)> = Vec::new();
    let list = Some(parsed.text("initial-cluster"))
        .filter(|list| *list != DEFAULT_INITIAL_CLUSTER)
        .unwrap_or_default();
    let pairs = list.split(',').filter_map(|pair| pair.trim().split_once('='));
    for (name, url) in pairs {
        if members.iter().all(|(known, _)| *known != name) {
            members.push((name, url));
        }
    }
    members
}

/// The URL at which other members reach this node. Empty if no flag says it.
fn peer_url(parsed: &ParsedFlags) -> &str {
    let own = parsed.text("name");
    match parsed.get("initial-advertise-peer-urls") {
        Some(given) => first(&given.value),
        None => members(parsed).into_iter().find(|(name, _)| *name == own).map_or("", |(_, url)| url),
    }
}

fn etcd_dir(parsed: &ParsedFlags) -> PathBuf {
    match parsed.text("data-dir") {
        "" => format!("{}.etcd", parsed.text("name")).into(),
        dir => dir.into(),
    }
}

/// Refuses flags with which a node without data would hide other data, or bootstrap the wrong cluster.
fn check_new(parsed: &ParsedFlags, settings: &mut WrittenSettings) {
    let (name, members, dir) = (parsed.text("name"), members(parsed), etcd_dir(parsed));
    if !members.is_empty() && members.iter().all(|(member, _)| *member != name) {
        let why = format!("it has no member {name:?}: add this member, or correct {}", parsed.form("name"));
        settings.refuse(&parsed.form("initial-cluster"), why);
    }
    if has_node(&dir) {
        let dir = dir.display();
        let why = format!(
            "{dir} has the data of `bellwether serve`: start that command, or move the files to {dir}/{DATA_DIR}"
        );
        settings.refuse(&parsed.form("data-dir"), why);
    }
    if let Some(given) = parsed.get("wal-dir") {
        let mut files = Path::new(&given.value).read_dir().into_iter().flatten().flatten();
        if files.any(|file| file.path().extension().is_some_and(|end| end == "wal")) {
            let why =
                format!("it has a log of etcd, but {} has no database: put etcd's files back", dir.display());
            settings.refuse(&given.form, why);
        }
    }
}

fn set_files(parsed: &ParsedFlags, settings: &mut WrittenSettings) {
    settings.set("node-id", parsed.text("name"), &parsed.form("name"));
    settings.set("data-dir", data_dir(parsed), &parsed.form("data-dir"));
    let auto = ["auto-tls", "peer-auto-tls"].into_iter().find(|name| parsed.is_on(name));
    if let Some(name) = auto.filter(|_| parsed.get("cert-file").is_none()) {
        settings.set("auto-tls", "true", &parsed.form(name));
    }
}

fn set_members(parsed: &ParsedFlags, settings: &mut WrittenSettings) {
    let form = parsed.form("initial-cluster");
    let (state, own, url) = (parsed.text("initial-cluster-state"), parsed.text("name"), peer_url(parsed));
    settings.set("advertise-url", url, &parsed.form("initial-advertise-peer-urls"));
    let others = members(parsed).into_iter().filter(|(name, _)| *name != own).map(|(_, url)| url);
    let others: Vec<&str> = others.collect();
    let is_joining = state == EXISTING;
    if !is_joining && state != "new" {
        settings
            .refuse(&parsed.form("initial-cluster-state"), format!("{state:?} is not one of new, existing"));
    }
    let (setting, other) = if is_joining { ("join", "peers") } else { ("peers", "join") };
    // The last comma keeps JOIN from being empty: a node without data then waits, instead of bootstrapping a cluster.
    settings.set(setting, others.join(",") + ",", &form);
    settings.set(other, "", &form);
}

/// The node's own directory.
pub fn data_dir(parsed: &ParsedFlags) -> PathBuf {
    etcd_dir(parsed).join(DATA_DIR)
}

/// In Go, and so in etcd, `0.0.0.0` listens on IPv6, too. Here that is `[::]`.
pub(super) fn dual_stack(urls: &str) -> String {
    urls.replace("://0.0.0.0:", "://[::]:")
}

fn set_addresses(parsed: &ParsedFlags, settings: &mut WrittenSettings) {
    let (urls, form) = (dual_stack(parsed.text("listen-peer-urls")), parsed.form("listen-peer-urls"));
    match first(&urls).parse::<ListenUrl>().map(|url| url.address) {
        Ok(ListenAddress::Tcp(address)) => {
            settings.set("listen", address.ip().to_string(), &form);
            settings.set("port", address.port().to_string(), &form);
        }
        Ok(ListenAddress::Unix(_)) => settings.refuse(&form, "members on other machines need an IP address"),
        Err(why) => settings.refuse(&form, why),
    }
    settings.set("listen-peer-urls", urls.split_once(',').map_or("", |(_, more)| more), &form);
    let form = parsed.form("listen-client-urls");
    let urls = ["listen-client-urls", "listen-client-http-urls"].map(|name| parsed.text(name));
    settings.set("listen-client-urls", dual_stack(&urls.join(",")), &form);
    if parsed.get("advertise-client-urls").is_none() {
        // A list of members with `localhost` would misdirect clients on other machines.
        if parsed.get("listen-client-urls").is_some() && !parsed.is_file {
            settings.refuse("--advertise-client-urls", format!("{form} needs this flag, too"));
        }
        settings.set("advertise-client-urls", parsed.text("advertise-client-urls"), &form);
    }
}

fn set_limits(parsed: &ParsedFlags, settings: &mut WrittenSettings) {
    // These two must fit to each other.
    for (given, other, setting) in [
        ("heartbeat-interval", "election-timeout", "election-timeout-ms"),
        ("election-timeout", "heartbeat-interval", "heartbeat-ms"),
    ] {
        if parsed.get(given).is_some() && parsed.get(other).is_none() {
            settings.set_default(setting, parsed.text(other));
        }
    }
    settings.set_default("max-learners", parsed.text("max-learners"));
    settings.set_default("strict-learner", "true");
    // Programs that read the log of etcd can go on.
    settings.set_default("log-format", "etcd");
    let form = parsed.form("quota-backend-bytes");
    match parsed.text("quota-backend-bytes").parse::<i64>() {
        Ok(0) => settings.set_default("quota-backend-bytes", DEFAULT_QUOTA_BYTES),
        Ok(bytes) => settings.set("quota-backend-bytes", bytes.max(0).to_string(), &form),
        Err(error) => settings.refuse(&form, error),
    }
    if let Some(given) = parsed.get("auto-compaction-retention") {
        match history(parsed.text("auto-compaction-mode"), &given.value) {
            Ok((age_ms, revisions)) => {
                settings.set("history-age-ms", age_ms.to_string(), &given.form);
                settings.set("history-revisions", revisions.to_string(), &given.form);
            }
            Err(why) => settings.refuse(&given.form, why),
        }
    }
}

/// The age in milliseconds and the number of revisions that compaction keeps. 0 means no limit.
fn history(mode: &str, retention: &str) -> Result<(u64, u64), String> {
    const HOUR_MS: u64 = 3600 * 1000;
    let number = retention.parse::<u64>().ok();
    match mode {
        "revision" => number.map(|revisions| (0, revisions)).ok_or(format!("{retention:?} is not a number")),
        "periodic" => {
            // Without a unit, the number means hours.
            let age_ms =
                number.map_or_else(|| go::milliseconds(retention), |hours| hours.checked_mul(HOUR_MS));
            age_ms
                .map(|age_ms| (age_ms, 0))
                .ok_or(format!("{retention:?} is not a duration such as 5m or 1h"))
        }
        _ => Err(format!("--auto-compaction-mode: {mode:?} is not one of periodic, revision")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use bellwether_node::config::Config;

    fn resolve(flags: &str) -> (Result<Config, String>, Vec<String>) {
        let flags: Vec<String> = flags.split_whitespace().map(str::to_owned).collect();
        let parsed = ParsedFlags::read(&flags, std::iter::empty(), |_| Ok(Vec::new()));
        let mut settings = WrittenSettings::default();
        let warnings = translate(&parsed, &mut settings);
        let resolved = settings.resolve().map(|(_, config)| config);
        (resolved.map_err(|problems| problems.to_string()), warnings)
    }

    fn config(flags: &str) -> Config {
        resolve(flags).0.unwrap_or_else(|why| panic!("{flags}: {why}"))
    }

    #[test]
    fn without_flags_a_node_uses_etcd_s_defaults() {
        let config = config("");
        assert_eq!(
            (config.name.as_str(), config.listen.as_str(), config.port),
            ("default", "127.0.0.1", 2380)
        );
        assert_eq!(config.data_dir, Path::new("default.etcd/bellwether"));
        assert_eq!(config.listeners.clients[0].to_string(), "http://127.0.0.1:2379");
        assert_eq!(config.listeners.client_urls, ["http://localhost:2379"]);
        assert!(config.peers.is_empty() && !config.joins && config.separates_clients());
        assert!(config.strict_learner);
        assert_eq!((config.quota_backend_bytes, config.max_learners), (2 << 30, Some(1)));
    }

    #[test]
    fn a_member_bootstraps_a_cluster_with_the_others_or_joins_it() {
        const FLAGS: &str = "--name b --listen-peer-urls=http://10.0.0.2:2380,http://127.0.0.1:2380 \
            --initial-advertise-peer-urls=http://10.0.0.2:2380 \
            --initial-cluster=a=http://10.0.0.1:2380,a=http://a:2380,b=http://10.0.0.2:2380,c=http://c:2380,";
        for (state, joins) in
            [("", false), ("--initial-cluster-state=new", false), ("--initial-cluster-state=existing", true)]
        {
            let config = config(&format!("{FLAGS} {state}"));
            assert_eq!((config.listen.as_str(), config.port, config.joins), ("10.0.0.2", 2380, joins));
            assert_eq!(config.peers, ["http://10.0.0.1:2380", "http://c:2380"]);
            assert_eq!(config.own_url(), "http://10.0.0.2:2380");
            assert_eq!(config.listeners.members[0].to_string(), "http://127.0.0.1:2380");
        }
        let restarted =
            config("--name=b --initial-cluster-state=existing --listen-peer-urls=http://0.0.0.0:2380");
        assert!(
            restarted.joins && restarted.peers.is_empty(),
            "without data, it must not bootstrap a cluster"
        );
    }

    #[test]
    fn values_are_converted() {
        let config = config(
            "--heartbeat-interval=250 --quota-backend-bytes=-1 --auto-compaction-retention=8 --log-level=fatal \
             --watch-progress-notify-interval=5s --corrupt-check-time=0s --max-txn-ops=1024",
        );
        assert_eq!(
            (config.heartbeat, config.election_timeout),
            (Duration::from_millis(250), Duration::from_secs(1))
        );
        assert_eq!((config.quota_backend_bytes, config.max_txn_ops), (0, 1024));
        assert_eq!(
            (config.watch_progress_interval, config.hash_check_interval),
            (Duration::from_secs(5), Duration::ZERO)
        );
        assert_eq!(
            (config.history_age, config.history_revisions),
            (Some(Duration::from_secs(8 * 3600)), Some(0))
        );
        assert_eq!(history("revision", "1000"), Ok((0, 1000)));
        assert_eq!(history("periodic", "1h30m"), Ok((5_400_000, 0)));
    }

    #[test]
    fn a_flag_without_an_effect_is_named_with_the_reason() {
        let (resolved, warnings) = resolve(
            "--snapshot-count=10000 --feature-gates=InitialCorruptCheck=true --logger=zap --force-new-cluster=false \
             --max-wals=0 --peer-cert-file=a.crt",
        );
        resolved.expect("valid");
        let named =
            ["--feature-gates has no effect", "--max-wals has no effect", "--peer-cert-file has no effect"];
        assert_eq!(warnings.len(), named.len(), "{warnings:?}");
        for name in named {
            assert!(warnings.iter().any(|warning| warning.starts_with(name)), "{name}: {warnings:?}");
        }
    }

    #[test]
    fn flags_that_etcd_only_warns_about_do_not_abort_startup() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::create_dir_all(dir.path().join("member/wal")).expect("created");
        let with_data = format!("--data-dir={}", dir.path().display());
        for (flag, name, value) in [
            ("--name=a", "ETCD_ENABLE_V2", "true"),
            ("--name=a", "ETCD_DEBUG", "yes"),
            ("--name=a", "ETCD_MAX_REQUEST_BYTES", "33554432"),
            ("--name=a", "ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", "1ms"),
            ("--initial-cluster=default=http://a:1", "ETCD_DISCOVERY", "https://discovery.example.org/1"),
            (&with_data, "ETCD_DISCOVERY_SRV", "example.org"),
            (&with_data, "ETCD_PROXY", "on"),
        ] {
            let parsed = ParsedFlags::read(
                &[flag.to_owned()],
                [(name.to_owned(), value.to_owned())].into_iter(),
                |_| Ok(Vec::new()),
            );
            let mut settings = WrittenSettings::default();
            let warnings = translate(&parsed, &mut settings);
            assert!(warnings.len() == 1 && warnings[0].starts_with(name), "{name}: {warnings:?}");
            settings.resolve().unwrap_or_else(|problems| panic!("{name}: {problems}"));
        }
        assert_eq!(config("--max-request-bytes=33554432").max_request_bytes, 10 << 20);
        assert!(config(&format!("--name=a --initial-cluster={DEFAULT_INITIAL_CLUSTER}")).peers.is_empty());
        config(&format!("--name=c --initial-cluster=a=http://a:1 {with_data}"));
    }

    #[test]
    fn all_problems_have_the_names_of_etcd_s_flags() {
        for (flags, says) in [
            ("--force-new-cluster", "--force-new-cluster: `bellwether recover`"),
            ("--discovery-srv=example.org", "--initial-cluster"),
            ("--election-timeout=99999999999", "--election-timeout: 99999999999 is out of range"),
            ("--listen-peer-urls=unix://a", "--listen-peer-urls: members"),
            ("--listen-client-urls=http://0.0.0.0:1", "--advertise-client-urls: --listen-client-urls needs"),
            ("--initial-cluster-state=old", "--initial-cluster-state: \"old\" is not one of"),
            ("--log-level=loud", "--log-level: \"loud\" is not one of"),
            ("--auto-compaction-retention=soon", "--auto-compaction-retention: \"soon\" is not"),
            (
                "--name=c --initial-cluster=a=http://a:1,b=http://b:1",
                "--initial-cluster: it has no member \"c\"",
            ),
            ("--no-such-flag", "--no-such-flag: etcd 3.7 has no such flag"),
        ] {
            let problem = resolve(flags).0.expect_err(flags);
            assert!(problem.contains(says), "{flags}: {problem}");
        }
    }
}
