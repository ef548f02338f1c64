//! Groups of clients that share a connection, and the task that drives it.
//!
//! On one thread, tasks run in the order in which they were woken. First all connections would read everything that has
//! arrived, then all clients would take their responses and send new requests, and then all connections would write. So
//! servers would wait for each other's clients, and then receive all requests at once. Instead, each connection has a
//! separate queue for itself and its clients: the responses that it has read lead to new requests, which are written
//! before another connection runs. On two cores, three nodes serve a sixth more local reads this way, and etcd serves a
//! twentieth more.

use anyhow::Result;
use tokio::task::{JoinHandle, LocalSet};

/// The clients of one connection.
pub struct Group<S> {
    /// The tasks of the clients and of their connection must run in this set.
    pub tasks: LocalSet,
    pub sessions: Vec<S>,
}

/// Runs the future that `work` makes for each session and its number, together with the session's connection.
/// Everything runs in `tasks`.
pub(crate) fn spawn_each<S, F: Future<Output: 'static> + 'static>(
    groups: Vec<Group<S>>,
    tasks: &LocalSet,
    mut work: impl FnMut(S, usize) -> Result<F>,
) -> Result<Vec<JoinHandle<F::Output>>> {
    let mut running = Vec::new();
    for group in groups {
        for session in group.sessions {
            running.push(group.tasks.spawn_local(work(session, running.len())?));
        }
        tasks.spawn_local(group.tasks);
    }
    Ok(running)
}

/// Distributes `clients` over the connections. Yields the number of each connection, and the number of its
/// clients.
pub(super) fn spread(clients: usize, connections: usize) -> impl ExactSizeIterator<Item = (usize, usize)> {
    let connections = connections.clamp(1, clients.max(1));
    (0..connections).map(move |connection| (connection, (connection..clients).step_by(connections).len()))
}

/// The task that drives a connection.
#[derive(Clone, Copy, Debug)]
pub enum Driver {
    /// A normal task of the runtime.
    Runtime,
    /// A task of the group in which the connection is opened.
    Group,
}

impl Driver {
    pub(super) fn drive(self, connection: impl Future<Output: Send> + Send + 'static) {
        match self {
            Self::Runtime => drop(tokio::spawn(connection)),
            Self::Group => drop(tokio::task::spawn_local(connection)),
        }
    }
}
