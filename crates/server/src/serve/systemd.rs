//! Reports the node's state to systemd, for units with `Type=notify` such as etcd's (sd_notify(3)).
//!
//! As in etcd, the node is started when it has a leader and its data. A rolling restart with `systemctl restart`
//! therefore waits for each node, and the first node of a new cluster waits for the others.

use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Duration;

use bellwether_base::env::platform;
use bellwether_node::{Caller, Node};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between two requests for more time, and the time that each asks for.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(5);
const EXTENSION: Duration = Duration::from_secs(30);

/// Does nothing without a supervisor.
#[derive(Clone, Default)]
pub(crate) struct Notifier(Option<Arc<UnixDatagram>>);

impl Notifier {
    pub(crate) fn of_process() -> Self {
        let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
            return Self(None);
        };
        let connect = || {
            let socket = UnixDatagram::unbound()?;
            socket.connect_addr(&platform::socket_address(&name)?)?;
            // A supervisor that does not read must not stop the node.
            socket.set_nonblocking(true).map(|()| Arc::new(socket))
        };
        Self(connect().inspect_err(|error| tracing::warn!(%error, "cannot connect to NOTIFY_SOCKET")).ok())
    }

    /// Returns false if the supervisor's queue is full.
    pub(crate) fn send(&self, state: &str) -> bool {
        self.0.as_ref().is_none_or(|socket| socket.send(state.as_bytes()).is_ok())
    }

    /// Keeps the start from timing out while a large store is read. Never returns.
    pub(crate) async fn keep_extending<T>(&self) -> T {
        while self.0.is_some() {
            self.send(&format!("EXTEND_TIMEOUT_USEC={}\nSTATUS=reading the data", EXTENSION.as_micros()));
            tokio::time::sleep(EXTENSION_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// Shows the reason for the wait in `systemctl status`, until the node is ready. A learner counts, too.
    pub(crate) async fn until_ready(self, node: Node) {
        let (session, mut reported) = (node.session(Caller::Anybody), None);
        let mut progress = node.catch_up_progress();
        while self.0.is_some() {
            match session.not_ready_as_replica() {
                None if self.send("READY=1\nSTATUS=") => return,
                Some(why) if reported.as_ref() != Some(&why) => {
                    self.send(&format!("STATUS={}", why.replace('\n', " ")));
                    reported = Some(why);
                }
                _ => {}
            }

            // Catching up may take hours, and would start again after each timeout. A node that is stuck still times
            // out.
            let now = node.catch_up_progress();
            let installs =
                node.metrics().counts.snapshots_installing.get() > 0 && node.disk_stalled_for() < EXTENSION;
            if std::mem::replace(&mut progress, now) != now || installs {
                self.send(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
