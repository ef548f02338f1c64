//! The grader as a client of the student's nodes.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::api::Route;
use super::call::{Call, Request};
use super::cluster::Cluster;
use super::http::exchange;

/// A server with one thread may first wait a second for each of two peers.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(4);

impl Cluster<'_> {
    /// Sends a request, and shows it in the diagram.
    pub(crate) async fn call(&self, node: usize, request: Request) -> Call {
        self.call_within(REPLY_TIMEOUT, node, request).await
    }

    pub(crate) async fn call_within(&self, limit: Duration, node: usize, request: Request) -> Call {
        let call = self.ask_until(sleep(limit), node, request).await;
        self.timeline().show(&call);
        call
    }

    /// Sends a request that the grader repeats while it waits, and that would only fill the diagram.
    pub(crate) async fn ask(&self, node: usize, request: Request) -> Call {
        self.ask_until(sleep(REPLY_TIMEOUT), node, request).await
    }

    /// Asks these nodes at the same time.
    pub(crate) async fn poll(&self, nodes: &[usize], request: &Request) -> Vec<Call> {
        join_all(nodes.iter().map(|node| self.ask(*node, request.clone()))).await
    }

    /// Waits for the reply until `giving_up` is ready.
    pub(crate) async fn ask_until(
        &self,
        giving_up: impl Future<Output = ()>,
        node: usize,
        request: Request,
    ) -> Call {
        let api = self.program.api;
        let began = self.timeline().now();
        let mut route = api.route(&request);
        let asking = async {
            let reply = self.send(node, &route).await;
            match api.other_route(&request).filter(|_| matches!(reply, Ok((404, _)))) {
                Some(other) => {
                    route = other;
                    self.send(node, &route).await
                }
                None => reply,
            }
        };
        let reply = tokio::select! { biased;
            reply = asking => reply,
            () = giving_up => Err(format!("the grader waited {:.1?}", self.timeline().now() - began)),
        };

        let parsed =
            reply.as_ref().map(|(status, body)| api.parse_reply(&request, *status, body)).unwrap_or_default();
        let line = format!("{} {} {}", route.method, route.path, route.body).trim_end().to_owned();
        let call = Call { node, request, line, began, ended: self.timeline().now(), reply, parsed };
        self.timeline().observe(&call);
        call
    }

    async fn send(&self, node: usize, route: &Route) -> Result<(u16, String), String> {
        exchange(self.port(node), route.method.clone(), &route.path, &route.body).await
    }

    /// Whether a node's status is served on this port.
    pub(crate) async fn serves_status(&self, port: u16) -> bool {
        let api = self.program.api;
        let Route { method, path, body } = api.route(&Request::Status);
        let reply = timeout(Duration::from_secs(1), exchange(port, method, &path, &body)).await;
        matches!(reply, Ok(Ok((status, body))) if api.parse_reply(&Request::Status, status, &body).role.is_some())
    }

    /// Keeps asking each node for its status, so that the timeline has every role.
    pub(crate) async fn watch_roles(&self) -> Infallible {
        let interval =
            (self.program.timeout / 3).clamp(Duration::from_millis(50), Duration::from_millis(250));
        let watch = async |node: usize| {
            loop {
                // A stage may be asking anyway, and each request is a line in many students' logs.
                let is_known = self
                    .timeline()
                    .last_status(node)
                    .is_some_and(|it| self.timeline().now() < it.began + interval);
                if self.runs(node) && !self.is_frozen(node) && !is_known {
                    self.ask(node, Request::Status).await;
                }
                sleep(interval).await;
            }
        };
        join_all(self.all().into_iter().map(watch)).await.swap_remove(0)
    }
}
