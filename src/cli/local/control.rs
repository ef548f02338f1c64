//! The socket on which `up` takes requests from other terminals and from its own nodes ([`supervisor`]).

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call};
use bellwether_base::env::supervisor::{self, Done, Reply, Request};

/// The default directory for the data of `up`, where `bellwether node` looks for a running cluster.
pub(crate) const DEFAULT_DIR: &str = "./bellwether-data/cluster";
pub(crate) const SOCKET: &str = "control.sock";
/// Limit of a request's length. Requests are one short line.
const MAX_LINE_BYTES: u64 = 4096;

/// A request for the supervisor, with the channel for its reply.
pub(crate) struct ControlRequest {
    pub request: Request,
    pub reply: oneshot::Sender<Reply>,
}

/// Opens the socket. The caller holds the directory's lock, so an existing file is left over from an earlier
/// run.
pub(crate) fn open(dir: &Path) -> Result<UnixListener, Failure> {
    let path = dir.join(SOCKET);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(no_socket(&path, &error)),
        _ => {}
    }
    supervisor::listen(&path).map_err(|error| no_socket(&path, &error))
}

fn no_socket(path: &Path, error: &std::io::Error) -> Failure {
    Failure::error(format!("cannot create the control socket {}: {error}", path.display()))
        .hint("choose another --data-dir, on a local disk. In WSL, a Windows drive such as /mnt/c has no sockets, so use --data-dir ~/bellwether-data, or run `cd ~` first")
}

/// Accepts requests until the supervisor is gone.
pub(crate) async fn serve(listener: UnixListener, requests: mpsc::UnboundedSender<ControlRequest>) {
    while !requests.is_closed() {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(handle_connection(stream, requests.clone()))),
            // This can mean that no file descriptor is free. The pause avoids a busy loop.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn handle_connection(mut stream: UnixStream, requests: mpsc::UnboundedSender<ControlRequest>) {
    let (reader, mut writer) = stream.split();
    let mut line = String::new();
    let mut reader = tokio::io::BufReader::new(reader.take(MAX_LINE_BYTES));
    if reader.read_line(&mut line).await.is_err() {
        return;
    }
    let reply = match serde_json::from_str::<Request>(&line) {
        Err(error) => {
            Err(format!("invalid request: {error}; use the same version of bellwether as the running `up`"))
        }
        Ok(request) => forward(request, &requests).await,
    };
    if let Ok(mut line) = serde_json::to_string(&reply) {
        line.push('\n');
        // The client may have disconnected. The request is executed anyway.
        let _ = writer.write_all(line.as_bytes()).await;
    }
}

async fn forward(request: Request, requests: &mpsc::UnboundedSender<ControlRequest>) -> Reply {
    let (reply, response) = oneshot::channel();
    let gone = || "`bellwether up` is stopping".to_owned();
    requests.send(ControlRequest { request, reply }).map_err(|_| gone())?;
    response.await.unwrap_or_else(|_| Err(gone()))
}

/// Whether an `up` runs in `dir`. The socket alone does not tell, because a killed `up` leaves it behind.
pub(crate) fn is_running(dir: &Path) -> bool {
    std::os::unix::net::UnixStream::connect(dir.join(SOCKET)).is_ok()
}

/// Sends a request to the `up` that runs in `dir`.
pub(crate) fn ask(dir: &Path, request: &Request) -> Result<Done, Failure> {
    let failed = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            Failure::error(format!("no `bellwether up` is running in {}", dir.display()))
                .hint("start one with `bellwether up`, or name its directory with --data-dir")
        }
        _ => Failure::error(format!("the `bellwether up` in {} does not answer: {error}", dir.display())),
    };
    let socket = dir.join(SOCKET);
    let asking = async { supervisor::ask(&socket, request).await.map_err(failed)?.map_err(Failure::error) };
    endpoints::run(Call::Write, asking)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Exit;
    use bellwether_base::env::supervisor::NodeAction;

    fn request() -> Request {
        Request::new(NodeAction::Kill, "node-1".to_owned())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_request_reaches_the_supervisor_and_its_reply_comes_back() {
        let dir = tempfile::tempdir().expect("a directory");
        // A killed `up` has left its socket file behind.
        std::fs::write(dir.path().join(SOCKET), "").expect("written");
        let (sender, mut requests) = mpsc::unbounded_channel();
        tokio::spawn(serve(open(dir.path()).expect("opens"), sender));
        let path = dir.path().to_owned();
        let asking = tokio::task::spawn_blocking(move || ask(&path, &request()));
        let ControlRequest { request, reply } = requests.recv().await.expect("asked");
        assert_eq!((request.action, request.node.as_str()), (NodeAction::Kill, "node-1"));
        reply.send(Ok("node-1 was killed".to_owned().into())).expect("waits");
        assert_eq!(asking.await.expect("no panic").expect("done").text, "node-1 was killed");
    }

    #[test]
    fn without_an_up_the_error_says_the_fix() {
        let dir = tempfile::tempdir().expect("a directory");
        let failure = ask(dir.path(), &request()).expect_err("nobody there");
        assert_eq!(failure.exit(), Exit::Error);
        assert!(format!("{failure:?}").contains("bellwether up"));
    }
}
