//! Looks for lost writes, and for nodes that disagree.
//!
//! A node that lacks a key may only not have applied it yet. So an audit first writes a *marker*, and waits until a
//! node shows that. Entries are applied in their order, so whatever that node lacks then is lost.

use std::time::Duration;

use futures::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::super::call::{Call, Request};
use super::super::name;
use super::waits::{SLACK, returned};
use super::{Flaw, Graded, Trial};

const NO_MARKER: &str =
    "The leader must send each write to all followers that it reaches, and they must apply it.";

impl Trial<'_> {
    /// Checks that these nodes, which reach each other, have the result of each of the `observations`: acknowledged
    /// writes, or reads that have shown a value. The hint is that of [`Trial::set_failure_hint`].
    pub(crate) async fn audit(&self, nodes: &[usize], observations: &[&Call]) -> Graded {
        let marker = self.write_new(nodes, "marker").await?;
        let audit_node = async |node: usize| {
            self.wait_replicated_among(nodes, &[node], &marker, NO_MARKER).await?;
            for observation in observations {
                self.expect_kept(node, observation).await?;
            }
            Ok(())
        };
        try_join_all(nodes.iter().copied().map(audit_node)).await.map(drop)
    }

    async fn expect_kept(&self, node: usize, observation: &Call) -> Graded {
        let value = observation.resulting_value();
        let read = Request::Read(observation.key().to_owned());
        // A node may refuse reads during an election, but the first value counts.
        let has_answered = |reads: &[Call]| reads[0].value().map(drop);
        let (Ok((_, reads)) | Err(reads)) =
            self.until(&[node], &read, self.liveness_timeout(), has_answered).await;
        if reads[0].value() == Some(value.as_ref()) {
            return Ok(());
        }

        let verb =
            if matches!(observation.request, Request::Put { .. }) { "acknowledged" } else { "applied" };
        let expected = format!(
            "every node keeps {}, because {} has {verb} that write",
            observation.key(),
            name(observation.node)
        );
        let happened =
            format!("{} {}, although it has applied a later write", name(node), returned(&reads[0]));
        Err(Flaw::new(expected, happened, "").with_evidence([observation, &reads[0]]))
    }

    /// Waits until these nodes return the same for a key, whatever that is.
    pub(crate) async fn agree_on(&self, nodes: &[usize], key: &str, limit: Duration, hint: &str) -> Graded {
        let are_equal = |reads: &[Call]| {
            reads.iter().all(|read| read.value().is_some() && read.value() == reads[0].value()).then_some(())
        };
        let Err(mut reads) = self.until(nodes, &Request::Read(key.to_owned()), limit, are_equal).await else {
            return Ok(());
        };

        // The node that has the write is the outlier.
        reads.sort_by_key(|read| read.value().flatten().is_some());
        let says: Vec<String> =
            reads.iter().map(|read| format!("{} {}", name(read.node), returned(read))).collect();
        let expected = format!("all nodes agree on {key}, which the old leader was asked to write");
        Err(Flaw::new(expected, says.join(", "), hint).with_evidence(&reads))
    }

    /// Like [`Trial::agree_on`], after an audit of these nodes.
    pub(crate) async fn agree_after_audit(&self, nodes: &[usize], key: &str) -> Graded {
        self.agree_on(nodes, key, SLACK * 3, "").await
    }

    /// Runs `steps` while a request waits for its reply, and gives that a moment more afterwards.
    pub(crate) async fn while_pending<T>(
        &self,
        node: usize,
        request: Request,
        steps: impl Future<Output = Graded<T>>,
    ) -> Graded<(Call, T)> {
        let (done, is_done) = oneshot::channel::<()>();
        let giving_up = async {
            let _ = is_done.await;
            sleep((self.timeout() / 2).min(SLACK)).await;
        };
        let stepping = async {
            let result = steps.await;
            drop(done);
            result
        };
        let (call, result) = tokio::join!(self.ask_until(giving_up, node, request), stepping);
        self.timeline().show(&call);
        Ok((call, result?))
    }
}
