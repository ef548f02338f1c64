//! The targets of log lines: the names by which users filter the log, and which JSON lines show.
//!
//! `tracing` names an event after its module, but users' filters and alerts must survive a move of the code. So
//! [`TARGETS`] gives each module a target that never changes. When a module moves, only the right side of its row
//! changes, which a test enforces. A module without a row has the target of the nearest module above it.

use tracing_subscriber::filter::{LevelFilter, Targets};

/// Each target, and the module that logs under it.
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

/// The target for the events of a module. Libraries keep their own.
pub fn of(module: &str) -> &str {
    let is_inside = |outer: &str| {
        module.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    let rows = TARGETS.iter().filter(|(_, outer)| is_inside(outer));
    rows.max_by_key(|(_, outer)| outer.len()).map_or(module, |(target, _)| target)
}

/// The level for the events of a module: that of the most specific name in the filter that fits.
pub fn level(filter: &Targets, module: &str) -> LevelFilter {
    let target = of(module);
    // Filters for released versions also have these names.
    let in_one_crate = module.replacen("bellwether_core::", "bellwether::", 1).replacen(
        "bellwether_server::",
        "bellwether::",
        1,
    );
    let at_top =
        target.replacen("::node::consensus", "::consensus", 1).replacen("::node::storage", "::storage", 1);
    let names = [target, module, &in_one_crate, &at_top];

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
        for (target, module) in TARGETS {
            let (name, path) = module.split_once("::").expect("a crate and a path");
            let dir = name.strip_prefix("bellwether_").map_or(String::new(), |name| format!("crates/{name}"));
            let path =
                Path::new(env!("CARGO_MANIFEST_DIR")).join(dir).join("src").join(path.replace("::", "/"));
            assert!(path.is_dir() || path.with_extension("rs").exists(), "name the new module of {target}");
        }
    }

    #[test]
    fn a_module_has_its_own_target_or_that_of_its_parent() {
        assert_eq!(of("bellwether_core::node::narrate"), "bellwether::node::upkeep::narrate");
        assert_eq!(of("bellwether_core::node::consensus::any::other"), "bellwether::node::consensus");
        assert_eq!(of("bellwether_server::server"), "bellwether::server");
        assert_eq!([of("bellwether::writes"), of("h2::codec")], ["bellwether::writes", "h2::codec"]);
    }

    #[test]
    fn filters_for_every_released_version_work() {
        let (narrate, log) = ("bellwether_core::node::narrate", "bellwether_core::node::storage::log");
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
