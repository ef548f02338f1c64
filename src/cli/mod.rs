//! The command line.
//!
//! `main` parses a [`Cli`] and calls [`Cli::run`]. A command does its work and returns a [`Failure`], which has an exit
//! code. No command decides anything about replication: those for keys, leases, users and members speak HTTP through
//! `bellwether_client`, `serve` calls `bellwether_server::serve`, and `up` runs `serve` as child processes.
//!
//! - `commands`: one module for each command;
//! - `connect`: endpoints, contexts and logins, or a backup in place of the cluster;
//! - `ui`: output, failures, help, prompts and completion;
//! - `local`: the settings and directories of nodes on this machine;
//! - `child`: runs a command of the user;
//! - `group`: the keys that `run --group` writes and `rollout` reads;
//! - `logging`: the log of a node.

mod child;
mod commands;
mod connect;
mod group;
mod local;
mod logging;
mod ui;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

pub use self::commands::docs;
use self::commands::{
    alarm, apply, bench, certs, compact, del, doctor, du, elect, etcd, export, get, healthcheck, history,
    import, incr, lab, leader, lease, lock, login, ls, man, member, node, put, recover, register, resolve,
    revert, rollout, run, serve, snapshot, status, template, top, txn, up, upgrade, users, watch,
};
pub use self::ui::complete::answer_shell;
pub use self::ui::failure::{Exit, Failure, cannot};
use self::ui::{grammar, help, pointers};

/// The version, and the commit if the build knew it (`build.rs`).
static LONG_VERSION: LazyLock<String> = LazyLock::new(|| match option_env!("BUILD_COMMIT") {
    None | Some("") => env!("CARGO_PKG_VERSION").to_owned(),
    Some(commit) => format!("{} ({commit})", env!("CARGO_PKG_VERSION")),
});

const EXAMPLE: &str = "\
Example:
  bellwether up                      start three nodes on this machine
  bellwether put name '\"Alice\"'      store a JSON value (in another terminal)
  bellwether get name                read the value from any node
  bellwether ls                      list the keys
  bellwether node kill node-1        kill one node and watch the others
  bellwether status                  show which node is the leader
  bellwether bench put               measure the speed of writes

Commands that connect to a cluster share --endpoint, the other connection flags and --output (-o). You can put them \
before or after the command.

Exit codes: 0 success, 1 error (also if the output cannot be written), 2 invalid usage, \
3 key not found, 4 precondition failed, 5 no leader, 6 timed out or outcome unknown, \
7 authentication failed or permission denied, 8 a single node lost its directory, \
9 done, but a part of the data is lost, 130 interrupted, 143 terminated";

/// A replicated key-value store with leader election: one binary, JSON over HTTP, Raft
/// underneath.
#[derive(Debug, Parser)]
#[command(name = "bellwether", version, long_version = LONG_VERSION.as_str(), after_help = EXAMPLE, max_term_width = 100)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a local cluster and show its logs
    Up(up::Up),
    /// Kill, stop, start, pause, resume or wipe a node of a running `up`
    Node(node::Node),
    /// Play lessons that cause real faults in a local cluster
    Lab(lab::Lab),
    /// Print the value of a key, or all keys with a prefix
    Get(get::Get),
    /// Store a value under a key
    Put(put::Put),
    /// Delete a key, or all keys with a prefix
    Del(del::Del),
    /// List keys by their prefixes
    #[command(alias = "list")]
    Ls(ls::Ls),
    /// Add a number to a counter
    Incr(incr::Incr),
    /// Run a transaction: several operations at once, under conditions
    Txn(txn::Txn),
    /// Show the recent changes of a key, or of all keys with a prefix
    History(history::History),
    /// Restore a key, or all keys with a prefix, to an earlier state
    Revert(revert::Revert),
    /// Print changes as they happen, or run a command for each
    Watch(watch::Watch),
    /// Export keys to a JSON, JSON Lines, YAML, .env or .properties file
    Export(export::Export),
    /// Import keys from a JSON, YAML, TOML, .env or .properties file, a dump, or etcd
    Import(import::Import),
    /// Make a folder equal to some files, in one revision
    Apply(apply::Apply),
    /// Render a file from a template and keys, optionally after each change
    Template(template::Template),
    /// Run a command with the keys of folders as its environment
    Run(run::Run),
    /// Show which instances of `run --group` have a release, or wait for all
    Rollout(rollout::Rollout),
    /// Hold a lock while a command runs, or list the locks
    Lock(lock::Lock),
    /// Run a command only while this machine is the leader, or show the leader
    Elect(elect::Elect),
    /// Keep a key while a command runs, to register a service
    Register(register::Register),
    /// Grant, renew, revoke or show leases, or keep one alive while a command runs
    Lease(lease::Lease),
    /// Find out why the cluster is slow or at risk, and what to do next
    Doctor(doctor::Doctor),
    /// Show the role, term and readiness of every node
    Status(status::Status),
    /// List or clear the alarms that refuse writes
    #[command(after_help = "Example:\n  bellwether alarm list")]
    Alarm(alarm::Alarm),
    /// Show how much space the keys take, by prefix, and their history
    #[command(after_help = "Example:\n  bellwether du app/")]
    Du(du::Du),
    /// Delete the history of the keys, to free its space
    Compact(compact::Compact),
    /// Show the busiest clients and key prefixes of the last ten seconds
    Top(top::Top),
    /// List, add, promote, replace or remove the members of a running cluster
    Member(member::Member),
    /// Save, check or restore a backup
    Snapshot(snapshot::Snapshot),
    /// Create a new cluster from the remaining nodes after a permanent quorum loss
    Recover(Box<recover::Recover>),
    /// Choose whose data to keep when the nodes have different histories
    Resolve(resolve::Resolve),
    /// Transfer the leadership to another node
    Leader(leader::Leader),
    /// Show whether an upgrade can still be rolled back, or finish it
    Upgrade(upgrade::Upgrade),
    /// Turn authentication on or off
    Auth(users::Auth),
    /// Add, change or delete users
    User(users::User),
    /// Add, change or delete roles, which give permissions to users
    Role(users::Role),
    /// Log in and save a token, so that later commands need no password
    Login(login::Login),
    /// Create a CA and certificates for a test of TLS
    Certs(certs::Certs),
    /// Measure the throughput and latency of a running cluster
    Bench(bench::Bench),
    /// Run one node
    Serve(serve::Serve),
    /// Run one node with the flags and variables of etcd
    Etcd(etcd::Etcd),
    /// Check only the node on this machine, as the health check of a container
    #[command(after_help = "Example:\n  bellwether healthcheck --url http://localhost:4001")]
    Healthcheck(healthcheck::Healthcheck),
    /// Print a shell completion script
    #[command(
        after_help = "Example:\n  bellwether completions fish > ~/.config/fish/completions/bellwether.fish"
    )]
    Completions(man::Completions),
    /// Write the manual pages
    #[command(after_help = "Example:\n  bellwether man ~/.local/share/man/man1")]
    Man(man::Man),
    /// Print a part of the manual that is generated from the code
    #[command(hide = true)]
    #[command(after_help = "Example:\n  bellwether docs routes")]
    Docs(docs::Docs),
}

impl Cli {
    /// Parses the arguments of a process. Under the name `etcd`, they are those of `bellwether etcd`.
    pub fn of_process(arguments: impl Iterator<Item = OsString>) -> Self {
        let mut arguments: Vec<OsString> = arguments.collect();
        let program = arguments.first().and_then(|program| Path::new(program).file_name());
        if program == Some(OsStr::new(etcd::PROGRAM)) {
            arguments.insert(1, etcd::PROGRAM.into());
        }

        let mut program = help::arranged(Self::command());
        let arguments = grammar::with_flags_after_command(&program, arguments);
        let matches = program.try_get_matches_from_mut(&arguments).or_else(|error| {
            grammar::with_hyphenated_values(Self::command())
                .try_get_matches_from(&arguments)
                .map_err(|_| error)
                .inspect(|_| grammar::note_stored_flag(&arguments))
        });
        matches.and_then(|matches| Self::from_arg_matches(&matches)).unwrap_or_else(|error| {
            pointers::for_usage_error(&program, &error, &arguments)
                .unwrap_or_else(|| help::print(&error))
                .end_process()
        })
    }

    /// Whether the command makes this process a node.
    pub fn is_node(&self) -> bool {
        matches!(self.command, Command::Serve(_) | Command::Etcd(_))
    }

    pub fn run(self) -> Result<(), Failure> {
        match self.command {
            Command::Up(up) => up.run(),
            Command::Node(node) => node.run(),
            Command::Lab(lab) => lab.run(),
            Command::Get(get) => get.run(),
            Command::Put(put) => put.run(),
            Command::Del(del) => del.run(),
            Command::Ls(ls) => ls.run(),
            Command::Incr(incr) => incr.run(),
            Command::Txn(txn) => txn.run(),
            Command::History(history) => history.run(),
            Command::Revert(revert) => revert.run(),
            Command::Watch(watch) => watch.run(),
            Command::Export(export) => export.run(),
            Command::Import(import) => import.run(),
            Command::Apply(apply) => apply.run(),
            Command::Template(template) => template.run(),
            Command::Run(run) => run.run(),
            Command::Rollout(rollout) => rollout.run(),
            Command::Lock(lock) => lock.run(),
            Command::Elect(elect) => elect.run(),
            Command::Register(register) => register.run(),
            Command::Lease(lease) => lease.run(),
            Command::Doctor(doctor) => doctor.run(),
            Command::Status(status) => status.run(),
            Command::Alarm(alarm) => alarm.run(),
            Command::Du(du) => du.run(),
            Command::Compact(compact) => compact.run(),
            Command::Top(top) => top.run(),
            Command::Member(member) => member.run(),
            Command::Snapshot(snapshot) => snapshot.run(),
            Command::Recover(recover) => recover.run(),
            Command::Resolve(resolve) => resolve.run(),
            Command::Leader(leader) => leader.run(),
            Command::Upgrade(upgrade) => upgrade.run(),
            Command::Auth(auth) => auth.run(),
            Command::User(user) => user.run(),
            Command::Role(role) => role.run(),
            Command::Login(login) => login.run(),
            Command::Certs(certs) => certs.run(),
            Command::Bench(bench) => bench.run(),
            Command::Serve(serve) => serve.run(),
            Command::Etcd(etcd) => etcd.run(),
            Command::Healthcheck(healthcheck) => healthcheck.run(),
            Command::Completions(completions) => completions.run(),
            Command::Man(man) => man.run(),
            Command::Docs(docs) => docs.run(),
        }
    }
}

/// Parses the arguments of one command.
#[cfg(test)]
fn parse<T: clap::Args>(arguments: &[&str]) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("test").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(arguments)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn help_shows_commands_and_an_example() {
        let help = Cli::command().render_help().to_string();
        for word in ["up", "serve", "get", "put", "del", "status", "node", "bench", "Example:"] {
            assert!(help.contains(word), "{word} is missing in:\n{help}");
        }
        assert!(!help.contains("docs/"), "hidden commands stay hidden");
    }

    #[test]
    fn every_argument_is_described() {
        fn check(command: &clap::Command) {
            for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
                assert!(argument.get_help().is_some(), "{}: {}", command.get_name(), argument.get_id());
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }

    /// Longer examples would be wrapped.
    #[test]
    fn examples_fit_into_the_width_of_the_help() {
        fn check(command: &clap::Command) {
            let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for line in text.lines().filter(|line| line.starts_with("  ")) {
                assert!(line.chars().count() <= 100, "{}: {line}", command.get_name());
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }

    #[test]
    fn under_the_name_of_etcd_the_flags_are_etcd_s() {
        for start in [&["/usr/local/bin/etcd"][..], &["bellwether", "etcd"]] {
            let arguments = [start, &["--name", "a", "-help", "--auto-tls"]].concat();
            let cli = Cli::of_process(arguments.into_iter().map(OsString::from));
            assert!(matches!(cli.command, Command::Etcd(_)), "{cli:?}");
        }
    }

    #[test]
    fn usage_errors_exit_with_2() {
        let error = Cli::try_parse_from(["bellwether", "put", "key"]).expect_err("no value");
        assert_eq!(error.exit_code(), i32::from(Exit::Usage as u8));
    }
}
