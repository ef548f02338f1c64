//! The protocol by which other processes ask a running `bellwether up` to change one of its nodes. It uses a
//! Unix socket in the cluster's directory, with one JSON line in each direction. A user who may open the
//! directory may control the cluster.

use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

/// Longer than a node may drain before it is killed, and longer than a lesson waits.
const REPLY_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum NodeAction {
    /// SIGKILL: the process ends at once, as in a crash
    Kill,
    /// SIGTERM: the node finishes requests, transfers leadership and exits
    Stop,
    /// Start the node again with its data, and wait until it is ready
    Start,
    /// Stop the node if it runs, start it, and wait until it is ready
    Restart,
    /// SIGSTOP: the process freezes, but its connections stay open
    Pause,
    /// SIGCONT: a paused process continues
    Resume,
    /// Kill the node, delete its data and start it again. The other nodes send it their data
    Wipe,
    /// Add a new node to the cluster, and wait until it is ready. The command needs no name
    Add,
    /// Remove the node from the cluster permanently, and stop it
    Remove,
    /// List all nodes. The command needs no name
    List,
    /// Play a step of a lesson instead, such as `kill-the-leader/2`
    #[value(skip)]
    Play,
    /// Say what a step of a lesson would do now
    #[value(skip)]
    Label,
    /// Return the findings of the lab's checker
    #[value(skip)]
    Judge,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    pub action: NodeAction,
    /// Empty if the action needs no node.
    #[serde(default)]
    pub node: String,
    /// Whether the reply to `start` and `add` waits until the node is ready. Lessons and the page show the start
    /// itself, and do not wait.
    #[serde(default)]
    pub awaits_ready: bool,
}

impl Request {
    pub fn new(action: NodeAction, node: String) -> Self {
        Self { action, node, awaits_ready: false }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProcessState {
    Running,
    Paused,
    Ended,
}

impl ProcessState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Ended => "ended",
        }
    }
}

/// A node's process, as `up` knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeProcess {
    pub node_id: String,
    pub url: String,
    pub state: ProcessState,
}

/// The result of a request, as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Done {
    pub text: String,
    /// All nodes, if the request asked for them.
    pub nodes: Vec<NodeProcess>,
    /// The findings of the checker, if the request asked for them.
    pub findings: Value,
    /// The events of a lesson's step, if the request played one.
    pub events: Vec<Value>,
}

impl From<String> for Done {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

/// The result, or the reason for a failure and how to fix it.
pub type Reply = Result<Done, String>;

/// A path that fits into the address of a socket, which has room for about 100 bytes. A longer path is reached
/// through a symbolic link to its directory. The link exists as long as this value.
struct ShortPath {
    path: PathBuf,
    _link_dir: Option<TempDir>,
}

impl ShortPath {
    fn to(socket: &Path) -> io::Result<Self> {
        if SocketAddr::from_pathname(socket).is_ok() {
            return Ok(Self { path: socket.to_owned(), _link_dir: None });
        }
        let socket = std::path::absolute(socket)?;
        let (dir, name) = socket.parent().zip(socket.file_name()).ok_or(io::ErrorKind::InvalidInput)?;

        // Not in TMPDIR, which may be long itself. The directory is private, so that the link cannot be replaced.
        let private = std::fs::Permissions::from_mode(0o700);
        let link_dir =
            tempfile::Builder::new().prefix("bellwether-").permissions(private).tempdir_in("/tmp")?;
        let link = link_dir.path().join("dir");
        symlink(dir, &link)?;
        Ok(Self { path: link.join(name), _link_dir: Some(link_dir) })
    }
}

/// Creates the socket of an `up`, however long its path is.
pub fn listen(socket: &Path) -> io::Result<UnixListener> {
    UnixListener::bind(&ShortPath::to(socket)?.path)
}

async fn connect(socket: &Path) -> io::Result<UnixStream> {
    let short = ShortPath::to(socket)?;
    UnixStream::connect(&short.path).await
}

/// Sends a request to the `up` that listens at `socket`.
pub async fn ask(socket: &Path, request: &Request) -> io::Result<Reply> {
    let asking = async {
        let mut stream = BufReader::new(connect(socket).await?);
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        stream.write_all(&line).await?;
        let mut reply = String::new();
        stream.read_line(&mut reply).await?;
        Ok(serde_json::from_str(&reply)?)
    };
    tokio::time::timeout(REPLY_TIMEOUT, asking).await?
}
