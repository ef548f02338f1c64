//! A user with a node, a home directory, and a terminal.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::LazyLock;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::support::{Cluster, WAIT_TIMEOUT, child, eventually, search_path};

/// The interpreter itself. The wrapper of a version manager would take longer than most commands in a terminal.
static PYTHON: LazyLock<String> = LazyLock::new(|| {
    let script = "import sys; print(sys.executable, end='')";
    let output = std::process::Command::new("python3").args(["-c", script]).output();
    String::from_utf8(output.expect("Python starts").stdout).expect("a path")
});

pub struct User {
    pub node: Cluster,
    home: TempDir,
}

/// The end of a script.
#[derive(Debug)]
pub struct ScriptOutput {
    pub code: Option<i32>,
    pub out: String,
    pub stderr: String,
}

impl User {
    pub async fn new() -> Self {
        Self::of(Cluster::started(1, &[]).await)
    }

    pub fn of(node: Cluster) -> Self {
        Self { node, home: tempfile::tempdir().expect("a directory") }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).expect("written");
    }

    /// A missing file is empty.
    pub fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path(name)).unwrap_or_default()).into_owned()
    }

    /// Waits until the file has a whole line, and returns the file.
    pub async fn wait_for(&self, name: &str) -> String {
        let has_line =
            || async { Some(self.read(name)).filter(|text| text.contains('\n')).ok_or(format!("no {name}")) };
        eventually(WAIT_TIMEOUT, has_line).await
    }

    pub async fn put(&self, key: &str, json: &str) {
        let key = bellwether_client::internal::encode_key(key).expect("a key");
        self.node.put(0, &format!("/key/{key}"), json).await.expect(200);
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs([("PATH", search_path()), ("BELLWETHER_ENDPOINT", self.node.url(0))]);
        command
            .envs([("TERM", "xterm"), ("LANG", "C.UTF-8"), ("SHELL", "/bin/sh")])
            .env("HOME", self.home.path());
        command
            .current_dir(self.home.path())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    pub fn start(&self, script: &str) -> Child {
        self.command("bash").args(["-c", script]).stdin(Stdio::null()).spawn().expect("bash starts")
    }

    pub async fn run(&self, script: &str) -> ScriptOutput {
        ScriptOutput::of(self.start(script)).await
    }

    /// Runs a script that must succeed.
    pub async fn run_ok(&self, script: &str) -> ScriptOutput {
        let ran = self.run(script).await;
        assert_eq!(ran.code, Some(0), "{script}: {ran:?}");
        ran
    }

    /// Runs a script in a terminal of its own. Unlike `script`, Python's is the same on Linux and macOS.
    pub fn terminal(&self, script: &str) -> Terminal {
        const IN_TERMINAL: &str = "import os, pty, signal, sys
signal.signal(signal.SIGPIPE, signal.SIG_DFL)
code = os.waitstatus_to_exitcode(pty.spawn(['sh', '-c', sys.argv[1]]))
sys.exit(code if code >= 0 else 128 - code)";
        let mut command = self.command(&PYTHON);
        command.args(["-S", "-c", IN_TERMINAL, &format!("stty cols 200 rows 50; {script}")]);
        Terminal { child: command.stdin(Stdio::piped()).spawn().expect("Python starts"), screen: Vec::new() }
    }
}

impl ScriptOutput {
    pub async fn of(child: Child) -> Self {
        let output = child::finish(child).await;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self { code: output.status.code(), out: text(&output.stdout), stderr: text(&output.stderr) }
    }
}

pub struct Terminal {
    child: Child,
    /// The output that no call has returned yet.
    screen: Vec<u8>,
}

impl Terminal {
    pub async fn press(&mut self, keys: &str) {
        self.child.stdin.as_mut().expect("piped").write_all(keys.as_bytes()).await.expect("it still runs");
    }

    /// Waits until the terminal shows a string. Returns the output up to its end.
    pub async fn until(&mut self, text: &str) -> String {
        loop {
            if let Some(at) = self.screen.windows(text.len()).position(|part| part == text.as_bytes()) {
                let shown: Vec<u8> = self.screen.drain(..at + text.len()).collect();
                return String::from_utf8_lossy(&shown).into_owned();
            }
            let read =
                timeout(WAIT_TIMEOUT, self.child.stdout.as_mut().expect("piped").read_buf(&mut self.screen))
                    .await;
            assert!(
                matches!(read, Ok(Ok(1..))),
                "no {text:?} in {:?}",
                String::from_utf8_lossy(&self.screen)
            );
        }
    }

    pub async fn exit_code(mut self) -> Option<i32> {
        let _keyboard = self.child.stdin.take();
        ScriptOutput::of(self.child).await.code
    }
}
