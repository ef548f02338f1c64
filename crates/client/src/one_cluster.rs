//! Keeps a client with several endpoints within one cluster.
//!
//! Two clusters have different keys and locks, so a client that used whichever answers first would lose writes
//! without an error. Before its first request, a client therefore compares the clusters of its endpoints, and refuses
//! to work if they differ. From then on, each request names that cluster, so a node that has come to belong to
//! another one refuses it, and counts as unreachable. If the whole cluster was replaced, the client follows.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{Response, StatusCode};
use tokio::time::{Instant, timeout_at};

use crate::client::lock;
use crate::download::Download;
use crate::options::DEFAULT_TIMEOUT;
use crate::reply::CLUSTER;
use crate::status_poll::{Status, StatusPoll, require_response};
use crate::transport::{OVERDUE, RawRequest, SendError};
use crate::{Cause, Client, Error, Reason};

/// The time for the other endpoints after the first one has answered, so that a paused node costs little.
const GRACE: Duration = Duration::from_millis(200);
/// A wiped node may form a cluster of its own for this long, before it rejoins the one that contacts it.
const REJOIN_TIME: Duration = Duration::from_millis(500);

/// The cluster that a client uses.
#[derive(Clone, Debug, Default)]
pub(crate) struct HomeCluster {
    /// `None` if its nodes report no cluster id, as before their first election.
    id: Option<String>,
    /// The endpoints that belonged to it.
    endpoints: Vec<String>,
}

/// The cluster of each endpoint that answers, if it names one.
type EndpointClusters = BTreeMap<String, Option<String>>;

impl Client {
    /// Fails if the endpoints belong to different clusters. All calls for keys, leases and operators do this first.
    /// After one success, it returns at once.
    pub async fn check_endpoints(&self) -> Result<(), Error> {
        match self.reach_cluster(DEFAULT_TIMEOUT).await {
            Err(silence) if silence.is_temporary() => Ok(()),
            checked => checked,
        }
    }

    /// Like [`Client::check_endpoints`], but also fails if this has used up the caller's time.
    pub(crate) async fn reach_cluster(&self, timeout: Duration) -> Result<(), Error> {
        let (transport, endpoints) = (&self.inner.transport, self.endpoints());
        if timeout == DEFAULT_TIMEOUT {
            transport.resolve_first(endpoints).await;
        }

        let deadline = Instant::now() + timeout.max(OVERDUE);
        let silence = || transport.timed_out(endpoints, Reason::silence_of(&endpoints.join(", ")));
        timeout_at(deadline, transport.keep_login(endpoints)).await.map_err(|_| silence())?;
        if endpoints.len() == 1 || lock(&self.inner.home).is_some() {
            return Ok(());
        }

        let statuses = self.survey(deadline - Instant::now()).await;
        if Instant::now() >= deadline {
            require_response(&statuses)?;
        }
        let mut survey = cluster_ids(statuses);
        if clusters(&survey).len() > 1 {
            tokio::time::sleep(REJOIN_TIME).await;
            survey = cluster_ids(self.survey(timeout).await);
        }

        let clusters = clusters(&survey);
        if clusters.len() > 1 {
            let groups: Vec<String> = clusters.values().map(|endpoints| endpoints.join(",")).collect();
            return Err(Error::Invalid {
                message: format!("the endpoints belong to different clusters: {}", groups.join(" and "))
                    .into(),
                hint: Some(
                    "name only the nodes of one cluster; `bellwether doctor` shows each of them".to_owned(),
                ),
            });
        }
        // If no endpoint responds, the call itself reports the error.
        let responding =
            self.inner.endpoints.iter().enumerate().filter_map(|(i, it)| Some((i, survey.get(it)?)));
        if let Some((first, _)) = responding.min_by_key(|(_, cluster)| cluster.is_none()) {
            // A paused node, or one that waits for its cluster, would cost each kind of request its timeout.
            self.inner.reader.store(first, Ordering::Relaxed);
            let home = clusters
                .into_iter()
                .next()
                .map(|(id, at)| HomeCluster { id: Some(id.clone()), endpoints: at });
            *lock(&self.inner.home) = Some(home.unwrap_or_default());
        }
        Ok(())
    }

    /// Begins a backup at this endpoint, unless another cluster has taken that address.
    #[doc(hidden)]
    pub async fn download_at(&self, endpoint: &str, path: &str) -> Result<Download, Error> {
        let download = self.of([endpoint])?.download(path).await?;
        match self.accepts(download.cluster()).await {
            true => Ok(download),
            false => Err(Error::Unreachable {
                why: another_cluster().reworded(format!(
                    "{endpoint}: {}. To back that one up, start this command again",
                    another_cluster()
                )),
            }),
        }
    }

    /// Sends a request with `send`, unless `node` belongs to another cluster.
    pub(crate) async fn within_cluster<B, F: Future<Output = Result<Response<B>, SendError>>>(
        &self,
        node: &str,
        request: &RawRequest,
        send: impl Fn(RawRequest) -> F,
    ) -> Result<Response<B>, SendError> {
        let id = self.home_id();
        let response = send(with_cluster_header(request, id.clone())).await?;
        if id.is_none() || response.status() != StatusCode::GONE {
            return Ok(response);
        }

        // The same status reports a compacted revision.
        let theirs = self.status_of(node).await.ok().and_then(|status| status.cluster_id);
        if theirs.is_none() || theirs == id {
            return Ok(response);
        }
        match self.accepts(theirs.as_deref()).await {
            true => send(with_cluster_header(request, theirs)).await,
            false => Err(SendError::NotSent(another_cluster())),
        }
    }

    /// Whether this client may use a node of this cluster: it is the client's own, or has replaced that.
    pub(crate) async fn accepts(&self, id: Option<&str>) -> bool {
        let home = lock(&self.inner.home).clone();
        let Some((id, home)) = id.zip(home) else { return true };
        if home.id.as_deref() == Some(id) {
            return true;
        }

        // A single node of another cluster is not a replacement, even if the client's own cluster is down at the
        // moment.
        let survey = cluster_ids(self.survey(DEFAULT_TIMEOUT).await);
        let clusters = clusters(&survey);
        let endpoints =
            clusters.iter().find(|(other, _)| **other == id).map_or(Vec::new(), |(_, at)| at.clone());
        let has_most_of =
            |all: &[String]| all.iter().filter(|it| endpoints.contains(it)).count() > all.len() / 2;
        let is_first = home.id.is_none() && !endpoints.is_empty();
        let has_replaced = clusters.len() == 1
            && (is_first || has_most_of(&home.endpoints) || has_most_of(&self.inner.endpoints));
        if has_replaced {
            *lock(&self.inner.home) = Some(HomeCluster { id: Some(id.to_owned()), endpoints });
        }
        has_replaced
    }

    fn home_id(&self) -> Option<String> {
        lock(&self.inner.home).as_ref()?.id.clone()
    }

    async fn survey(&self, timeout: Duration) -> BTreeMap<String, Status> {
        let mut statuses = BTreeMap::new();
        let mut poll = StatusPoll::new(self, timeout);
        poll.begin_round();
        poll.finish_round(GRACE, &mut statuses).await;
        statuses
    }
}

fn cluster_ids(statuses: BTreeMap<String, Status>) -> EndpointClusters {
    statuses.into_iter().filter_map(|(endpoint, status)| Some((endpoint, status.ok()?.cluster_id))).collect()
}

/// Follows the address in an [`Error::Unreachable`].
pub(crate) fn another_cluster() -> Reason {
    Reason::new("it belongs to another cluster than the other endpoints", Cause::AnotherCluster)
}

/// The endpoints of each cluster.
fn clusters(survey: &EndpointClusters) -> BTreeMap<&String, Vec<String>> {
    let mut clusters: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for (endpoint, id) in survey {
        id.iter().for_each(|id| clusters.entry(id).or_default().push(endpoint.clone()));
    }
    clusters
}

/// Adds the cluster header, unless the request continues from an earlier reply and already has one.
fn with_cluster_header(request: &RawRequest, cluster: Option<String>) -> RawRequest {
    let mut request = request.clone();
    if request.headers.iter().all(|(name, _)| *name != CLUSTER) {
        request.headers.extend(cluster.map(|id| (CLUSTER, id)));
    }
    request
}
