//! The targets of log lines: the names by which users filter the log, and which JSON lines show.
//!
//! `tracing` names an event after its module, but users' filters and alerts must survive a move of the code. So
//! [`MOVED`] finds the path that a module had in version 0.2.0, and [`TARGETS`] gives that path a target that never
//! changes. A module that moves needs a row in [`MOVED`], which a test enforces. A module without a target of its own
//! has that of the nearest module above it.

use tracing_subscriber::filter::{LevelFilter, Targets};

/// Each module that has moved, and its path in version 0.2.0.
const MOVED: &[(&str, &str)] = &[
    ("bellwether::cli::local::start", "bellwether::cli::serve"),
    ("bellwether_api", "bellwether_server::api"),
    ("bellwether_base::env", "bellwether_core::env"),
    ("bellwether_base::env::failing_disk", "bellwether_core::node::lab::failing_disk"),
    ("bellwether_etcd", "bellwether_server::api::etcd"),
    ("bellwether_etcd::takeover", "bellwether_core::node::membership::takeover"),
    ("bellwether_http", "bellwether_server::api::http"),
    ("bellwether_http::handlers::lab", "bellwether_server::api::http::lab"),
    ("bellwether_node", "bellwether_core::node"),
    ("bellwether_node::data_dir", "bellwether_core::node::storage"),
    ("bellwether_node::event_log", "bellwether_core::node::narrate"),
    ("bellwether_node::leader_transfer", "bellwether_core::node::hand_over"),
    ("bellwether_node::lifecycle", "bellwether_core::node::life"),
    ("bellwether_node::maintenance", "bellwether_core::node::upkeep"),
    ("bellwether_node::membership::boots::register", "bellwether_core::node::membership::register"),
    ("bellwether_node::membership::changes::join", "bellwether_core::node::membership::join"),
    ("bellwether_node::membership::discovery::addresses", "bellwether_core::node::membership::addresses"),
    ("bellwether_node::session::auth", "bellwether_core::node::session::door"),
    ("bellwether_raft", "bellwether_core::node::consensus"),
    ("bellwether_raft::election::detector", "bellwether_core::node::consensus::detector"),
    ("bellwether_server::transport", "bellwether_server::server"),
    ("bellwether_store", "bellwether_core::node::storage::mvcc"),
    ("bellwether_wal", "bellwether_core::node::storage::log"),
];

/// Each target, and the path in version 0.2.0 of the module that logs under it.
const TARGETS: &[(&str, &str)] = &[
    ("bellwether::api", "bellwether_server::api"),
    ("bellwether::api::http::lab_stall", "bellwether_server::api::http::lab::machine"),
    ("bellwether::cli", "bellwether::cli"),
    ("bellwether::cli::serve", "bellwether::cli::serve"),
    ("bellwether::env", "bellwether_core::env"),
    ("bellwether::env::fresh", "bellwether_core::env::from_files"),
    ("bellwether::env::tls", "bellwether_core::env::tls"),
    ("bellwether::env::workers", "bellwether_core::env::workers"),
    ("bellwether::node", "bellwether_core::node"),
    ("bellwether::node::consensus", "bellwether_core::node::consensus"),
    ("bellwether::node::consensus::detector", "bellwether_core::node::consensus::detector"),
    ("bellwether::node::consensus::network::client", "bellwether_core::node::consensus::network::client"),
    ("bellwether::node::consensus::network::server", "bellwether_core::node::consensus::network::server"),
    ("bellwether::node::consensus::network::snapshot", "bellwether_core::node::consensus::network::snapshot"),
    ("bellwether::node::life", "bellwether_core::node::life"),
    ("bellwether::node::membership", "bellwether_core::node::membership"),
    ("bellwether::node::membership::bootstrap::run", "bellwether_core::node::membership::bootstrap::run"),
    ("bellwether::node::membership::changes", "bellwether_core::node::membership::changes"),
    ("bellwether::node::membership::join", "bellwether_core::node::membership::join"),
    ("bellwether::node::membership::register", "bellwether_core::node::membership::register"),
    ("bellwether::node::peers::addresses", "bellwether_core::node::membership::addresses"),
    ("bellwether::node::peers::service", "bellwether_core::node::peers"),
    ("bellwether::node::session", "bellwether_core::node::session"),
    ("bellwether::node::session::door", "bellwether_core::node::session::door"),
    ("bellwether::node::session::lab", "bellwether_core::node::session::lab"),
    ("bellwether::node::session::login", "bellwether_core::node::session::login"),
    ("bellwether::node::storage", "bellwether_core::node::storage"),
    ("bellwether::node::storage::log", "bellwether_core::node::storage::log"),
    ("bellwether::node::storage::log::flush", "bellwether_core::node::storage::log::flush"),
    ("bellwether::node::storage::log::recover", "bellwether_core::node::storage::log::recover"),
    ("bellwether::node::storage::log::segment", "bellwether_core::node::storage::log::segment"),
    ("bellwether::node::storage::mvcc::state", "bellwether_core::node::storage::mvcc::state"),
    ("bellwether::node::storage::mvcc::worker", "bellwether_core::node::storage::mvcc::worker"),
    ("bellwether::node::upkeep", "bellwether_core::node::upkeep"),
    ("bellwether::node::upkeep::compaction", "bellwether_core::node::upkeep::compaction"),
    ("bellwether::node::upkeep::disk", "bellwether_core::node::upkeep::disk"),
    ("bellwether::node::upkeep::drain", "bellwether_core::node::hand_over"),
    ("bellwether::node::upkeep::failing_disk", "bellwether_core::node::lab::failing_disk"),
    ("bellwether::node::upkeep::narrate", "bellwether_core::node::narrate"),
    ("bellwether::node::upkeep::state_check", "bellwether_core::node::upkeep::state_check"),
    ("bellwether::node::upkeep::state_check::gather", "bellwether_core::node::upkeep::state_check::gather"),
    ("bellwether::node::watch", "bellwether_core::node::watch"),
    ("bellwether::node::watch::feed", "bellwether_core::node::watch::feed"),
    ("bellwether::serve", "bellwether_server::serve"),
    ("bellwether::server", "bellwether_server::server"),
    ("bellwether::server::connection", "bellwether_server::server::connection"),
];

/// The rest of `module` after `outer`, if it is that module or inside it.
fn inside<'a>(module: &'a str, outer: &str) -> Option<&'a str> {
    module.strip_prefix(outer).filter(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// Replaces the longest beginning of `module` that is on the left side of a row with that row's right side.
fn renamed<'a>(module: &str, rows: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let fitting = rows.filter_map(|(from, to)| Some((to, inside(module, from)?)));
    fitting
        .min_by_key(|(_, rest)| rest.len())
        .map_or_else(|| module.to_owned(), |(to, rest)| [to, rest].concat())
}

fn released_path(module: &str) -> String {
    renamed(module, MOVED.iter().copied())
}

/// The target for the events of a module. Libraries keep their own.
pub fn of(module: &str) -> &str {
    let released = released_path(module);
    let rows = TARGETS.iter().filter(|(_, outer)| inside(&released, outer).is_some());
    rows.max_by_key(|(_, outer)| outer.len()).map_or(module, |(target, _)| target)
}

/// The level for the events of a module: that of the most specific name in the filter that fits.
pub fn level(filter: &Targets, module: &str) -> LevelFilter {
    let (target, released) = (of(module), released_path(module));
    // Filters for released versions also have these names.
    let in_one_crate = released.replacen("bellwether_core::", "bellwether::", 1).replacen(
        "bellwether_server::",
        "bellwether::",
        1,
    );
    let at_top =
        target.replacen("::node::consensus", "::consensus", 1).replacen("::node::storage", "::storage", 1);
    let names = [target, module, &released, &in_one_crate, &at_top];

    let fitting = filter.iter().filter(|(prefix, _)| names.iter().any(|name| name.starts_with(prefix)));
    let best = fitting.max_by_key(|(prefix, _)| (prefix.matches("::").count(), prefix.len()));
    best.map(|(_, level)| level).or(filter.default_level()).unwrap_or(LevelFilter::OFF)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn each_module_of_the_table_exists() {
        let logging =
            TARGETS.iter().map(|(_, old)| renamed(old, MOVED.iter().map(|(now, old)| (*old, *now))));
        for module in logging.chain(MOVED.iter().map(|(now, _)| (*now).to_owned())) {
            let (name, path) = module.split_once("::").unwrap_or((&module, "lib"));
            let dir = name.strip_prefix("bellwether_").map_or(String::new(), |name| format!("crates/{name}"));
            let path =
                Path::new(env!("CARGO_MANIFEST_DIR")).join(dir).join("src").join(path.replace("::", "/"));
            assert!(
                path.is_dir() || path.with_extension("rs").exists(),
                "{module} has moved: add it to MOVED"
            );
        }
    }

    #[test]
    fn a_module_has_its_own_target_or_that_of_its_parent() {
        assert_eq!(of("bellwether_node::event_log"), "bellwether::node::upkeep::narrate");
        assert_eq!(of("bellwether_raft::any::other"), "bellwether::node::consensus");
        assert_eq!(of("bellwether_server::transport"), "bellwether::server");
        assert_eq!([of("bellwether::writes"), of("h2::codec")], ["bellwether::writes", "h2::codec"]);
    }

    #[test]
    fn filters_for_every_released_version_work() {
        let (narrate, log) = ("bellwether_node::event_log", "bellwether_wal");
        for (filter, module, expected) in [
            ("warn,bellwether::node::upkeep=debug", narrate, LevelFilter::DEBUG),
            ("warn,bellwether::node::narrate=debug", narrate, LevelFilter::DEBUG),
            ("warn,bellwether_core::node=debug", narrate, LevelFilter::DEBUG),
            ("warn,bellwether::storage=debug", log, LevelFilter::DEBUG),
            ("warn,bellwether::storage=debug", narrate, LevelFilter::WARN),
            ("bellwether::node=debug,bellwether::node::storage=error", log, LevelFilter::ERROR),
            ("bellwether=info", log, LevelFilter::INFO),
            ("bellwether::api=info", log, LevelFilter::OFF),
        ] {
            assert_eq!(level(&filter.parse().expect("a filter"), module), expected, "{filter} for {module}");
        }
    }
}
