//! The headings under which `--help` and the reference list the settings.

use clap::Arg;

/// The sections, most used first. A setting belongs to the first section that has a part of its
/// flag, and otherwise to [`OTHER_SETTINGS`].
const SECTIONS: [(&str, &[&str]); 7] = [
    (
        "Cluster",
        &[
            "config",
            "node-id",
            "cluster-name",
            "peers",
            "join",
            "data-dir",
            "secret",
            "autopilot",
            "learner",
            "peer-ids",
            "stateful",
        ],
    ),
    ("Network", &["port", "listen", "advertise", "cors"]),
    ("TLS", &["tls", "cert", "key-file", "ca-file", "crl", "cipher"]),
    ("Authentication", &["auth", "login"]),
    (
        "Elections and replication",
        &["election", "heartbeat", "--leader", "--ack", "--forward", "--consistency", "hash-check"],
    ),
    ("Disk and history", &["segment", "entries", "log-max", "min-free", "quota", "history", "scrub"]),
    ("Limits", &["--max", "timeout", "threads", "cache", "watch"]),
];
const OTHER_SETTINGS: &str = "Logging and experiments";

/// The position of a setting's section among the others, and its heading.
pub(crate) fn section(setting: &Arg) -> (usize, &'static str) {
    let flag = format!("--{}", setting.get_long().unwrap_or_default());
    let position = SECTIONS.iter().position(|(_, parts)| parts.iter().any(|part| flag.contains(part)));
    position.map_or((SECTIONS.len(), OTHER_SETTINGS), |position| (position, SECTIONS[position].0))
}
