//! A running `bellwether up`, as users start it.

use std::fs::File;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{WAIT_TIMEOUT, eventually, free_ports, search_path};

/// The port of the first node in the documentation.
const FIRST_PORT: u16 = 4001;
const NODES: u16 = 3;
/// One more port than nodes at the start, because a test may add a node.
const PORTS: u16 = NODES + 1;
/// Long timeouts, so that the leader changes only when a test kills it, and not because the machine is busy.
const LONG_TIMEOUT_FLAGS: [&str; 3] = ["--", "--heartbeat-ms=100", "--election-timeout-ms=1000"];
/// At the default size, each cluster would preallocate 200 MB.
const SMALL_SEGMENTS: &str = "--log-segment-bytes=2MiB";

/// A `bellwether up` in its own directory, which stops when it is dropped.
pub struct Up {
    process: Child,
    first_port: u16,
    dir: TempDir,
    speaks_tls: bool,
}

impl Up {
    /// Starts it with these flags for `bellwether serve`.
    pub async fn start(flags: &[&str]) -> Self {
        Self::start_with(&[], flags).await
    }

    /// Starts it with flags for `bellwether up` itself, and for `bellwether serve`.
    pub async fn start_with(own_flags: &[&str], flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let first_port = free_ports(PORTS)[0];
        let log = File::create(dir.path().join("up.log")).expect("a file in the test's own directory");
        let process = Command::new(env!("CARGO_BIN_EXE_bellwether"))
            .args(["up", "--port", &first_port.to_string()])
            .args(own_flags)
            .args(LONG_TIMEOUT_FLAGS)
            .arg(SMALL_SEGMENTS)
            .args(flags)
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stderr(log.try_clone().expect("a second handle"))
            .stdout(log)
            .spawn()
            .expect("the binary under test starts");
        let up = Self { process, first_port, dir, speaks_tls: own_flags.contains(&"--tls") };
        eventually(WAIT_TIMEOUT, || async {
            // Until `up` has written its context, a command would ask the default ports, where the caller's own cluster
            // may run. The socket comes after the context.
            if up.speaks_tls && !up.dir.path().join("bellwether-data/cluster/control.sock").exists() {
                return Err(format!("it has not started: {}", up.log()));
            }
            let table = up.run("bellwether status").unwrap_or_else(|why| why);
            let ready = table.lines().filter(|line| line.ends_with(" yes")).count() == usize::from(NODES);
            if ready { Ok(()) } else { Err(format!("{table}\n{}", up.log())) }
        })
        .await;
        up
    }

    /// The port of the nodes, which are numbered from 1. The port after the last node is free.
    pub fn port(&self, node: u16) -> u16 {
        self.first_port + node - 1
    }

    /// The output so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("up.log")).unwrap_or_default()
    }

    /// Runs a command in a shell in this directory, and returns its output. The ports of the documentation
    /// are replaced by the real ones.
    pub fn run(&self, command: &str) -> Result<String, String> {
        let ports = (0..PORTS).map(|i| (FIRST_PORT + i, self.first_port + i));
        let command = ports.clone().fold(command.to_owned(), |command, (theirs, ours)| {
            let command = command.replace(&format!("localhost:{theirs}"), &format!("localhost:{ours}"));
            command.replace(&format!("--port {theirs}"), &format!("--port {ours}"))
        });
        let urls: Vec<String> =
            ports.take(NODES.into()).map(|(_, ours)| format!("http://127.0.0.1:{ours}")).collect();

        let mut shell = Command::new("sh");
        shell
            .args(["-c", &command])
            .current_dir(self.dir.path())
            .env("PATH", search_path())
            .env("XDG_CONFIG_HOME", self.dir.path());
        // With TLS, `up` itself writes a context with the addresses and the CA.
        if !self.speaks_tls {
            shell.env("BELLWETHER_ENDPOINT", urls.join(","));
        }
        let output = shell.output().expect("a shell starts");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        match output.status.success() {
            true => Ok(text),
            false => Err(format!("{}: {text}{}", output.status, String::from_utf8_lossy(&output.stderr))),
        }
    }
}

impl Drop for Up {
    /// SIGINT has the same effect as Ctrl-C: the process stops its nodes before it ends.
    fn drop(&mut self) {
        // The process may have ended by itself.
        let _ = kill_process(Pid::from_child(&self.process), Signal::INT);
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("--- bellwether up\n{}", self.log());
        }
    }
}
