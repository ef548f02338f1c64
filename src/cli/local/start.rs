//! Starts a node, for `serve` and `etcd`: prepares settings, logging and the runtime. `bellwether_server::serve` does
//! the rest.

use std::io::Read;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::cli::connect::endpoints;
use crate::cli::local::{dry_run, settings};
use crate::cli::ui::output;
use crate::cli::{Exit, Failure, logging};
use bellwether_base::env::log_queue;
use bellwether_base::types::{DEFAULT_LEADER_PRIORITY, ElectionPolicy};
use bellwether_config::{Config, WrittenSettings};
use bellwether_server::serve::OnlyDirectoryLost;

/// The time for which a node may drain after its parent has ended. After that, the process exits immediately.
const ORPHAN_GRACE: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(crate) struct Start {
    #[command(flatten)]
    settings: WrittenSettings,

    /// Check the settings, the files that they name and the data directory, and exit. Changes nothing
    #[arg(long)]
    check: bool,

    /// Stop when standard input ends. `up` holds the other end of that pipe, and the
    /// kernel closes it however `up` dies, so no node is left behind even after kill -9.
    /// (A parent-death signal would need code between fork and exec, which is unsafe.)
    #[arg(long, hide = true)]
    exit_with_stdin: bool,

    /// The socket of the `up` that runs this node: with --lab its page may kill nodes
    #[arg(long, hide = true, value_name = "SOCKET")]
    control: Option<PathBuf>,
}

impl Start {
    /// A node with these settings, to which the environment and a file may add others.
    pub(crate) fn with(settings: WrittenSettings) -> Self {
        Self { settings, check: false, exit_with_stdin: false, control: None }
    }

    /// Runs the node. Its log begins with these warnings.
    pub(crate) fn run(self, mut warnings: Vec<String>) -> Result<(), Failure> {
        let mut written = self.settings;
        settings::complete(&mut written);
        settings::keep_name(&mut written);
        let (given, mut config) = written.resolve().map_err(Failure::usage)?;
        let ignored = config.ignored_variables.iter();
        warnings.extend(
            ignored.map(|name| format!("{name} has no effect: the setting is called BELLWETHER_{name}")),
        );
        if config.election != ElectionPolicy::Raft && config.leader_priority != DEFAULT_LEADER_PRIORITY {
            let policy = config.election.as_str();
            warnings.push(format!(
                "BELLWETHER_LEADER_PRIORITY has no effect with BELLWETHER_ELECTION={policy}, where the names decide"
            ));
        }
        if self.check {
            warnings.iter().for_each(output::note);
            return dry_run::describe(&config, true);
        }
        config.supervisor = self.control;
        logging::init(&given.log, config.name.as_str()).map_err(|error| {
            Failure::error(format!("cannot start the thread that writes the log: {error}"))
        })?;
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        if let Some(peer) = unreachable_for(&config) {
            tracing::warn!(
                "This node listens on {} only, so {peer} can't reach it. Set BELLWETHER_CLUSTER_SECRET_FILE on all nodes, or LISTEN to ::",
                config.listen
            );
        }

        // Standard error may have no reader, so even the final error message must not block.
        let failure = serve(config, self.exit_with_stdin).err();
        let exit = failure.as_ref().map(Failure::exit);
        log_queue::finish(move || {
            failure.as_ref().map(Failure::report);
        });
        exit.map_or(Ok(()), |exit| Err(Failure::passed(exit as u8)))
    }
}

fn serve(config: Config, exit_with_stdin: bool) -> Result<(), Failure> {
    if exit_with_stdin {
        watch_stdin()?;
    }
    // The runtime of the core. `bellwether_server::serve` starts the serving threads (`bellwether_base::env::threads`).
    let runtime = endpoints::runtime()?;
    // A separate task, because waking the future inside `block_on` costs a system call.
    let serving = runtime.spawn(bellwether_server::serve::run(config));
    let outcome = runtime.block_on(serving);
    runtime.shutdown_background();
    let outcome = outcome.map_err(|error| Failure::error(format!("this node stopped: {error}")))?;
    outcome.map_err(|error| {
        let exit = if error.is::<OnlyDirectoryLost>() { Exit::DirectoryLost } else { Exit::Error };
        Failure::new(exit, format!("{error:#}"))
    })
}

/// Returns a peer on another machine, if this node accepts connections from its own machine only.
fn unreachable_for(config: &Config) -> Option<&String> {
    let is_local = |host: &str| {
        let host = host.trim_matches(['[', ']']);
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    let host = |url: &str| {
        let address = url.split("://").last().unwrap_or_default();
        address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned()
    };
    let is_elsewhere = |peer: &&String| !is_local(&host(peer));
    let is_only_here = is_local(&config.listen) && config.listeners.members.is_empty();
    if is_only_here { config.peers.iter().find(is_elsewhere) } else { None }
}

/// Reads standard input on its own thread. At its end, stops this process as SIGTERM would, so that a node
/// drains in only one way.
fn watch_stdin() -> Result<(), Failure> {
    let watch = || {
        let mut sink = [0; 256];
        let mut stdin = std::io::stdin().lock();
        loop {
            match stdin.read(&mut sink) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
        }
        tracing::warn!("Stopping: standard input was closed, because the parent process has ended");
        if rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM).is_ok() {
            std::thread::sleep(ORPHAN_GRACE);
        }
        std::process::exit(1);
    };
    let thread = std::thread::Builder::new().name("stdin-watch".to_owned()).spawn(watch);
    thread.map(|_| ()).map_err(|error| {
        Failure::error(format!("cannot start the thread that watches standard input: {error}"))
    })
}
