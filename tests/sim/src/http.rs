//! Sends HTTP requests over the simulated network.

use std::time::Duration;

use bellwether_base::env::Net;
use bellwether_testkit::{Failure, Reply, Request, connected};

use crate::cluster::authority;
use crate::world::SimNet;

/// Longer than any round trip of the simulated network.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// The user of a request, for clusters with authentication.
#[derive(Clone, Copy, Debug)]
pub enum Login {
    Root,
    Guest,
}

impl Login {
    /// The header for basic authentication. Each user's password is the user's name.
    pub fn basic(self) -> &'static str {
        match self {
            Login::Root => "Basic cm9vdDpyb290",
            Login::Guest => "Basic Z3Vlc3Q6Z3Vlc3Q=",
        }
    }
}

/// Sends a request to a node as root, and waits at most `timeout` for the whole response.
pub async fn send(node: usize, request: Request, timeout: Duration) -> Result<Reply, Failure> {
    send_as(Login::Root, node, request, timeout).await
}

pub async fn send_as(
    login: Login,
    node: usize,
    request: Request,
    timeout: Duration,
) -> Result<Reply, Failure> {
    let connecting = async { SimNet.connect(&authority(node)).await.map_err(|error| error.kind()) };
    let stream = connected(CONNECT_TIMEOUT, connecting).await?;
    let request = request.header("host", "sim").header("authorization", login.basic());
    request.timeout(timeout).send_on(stream).await
}
