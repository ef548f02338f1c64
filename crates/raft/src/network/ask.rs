//! The frequent requests (`Question` in the protocol) to a peer: heartbeats, pings, read indexes and forwarded
//! writes. They share one stream per connection, because a call for each would cost several times as much. A
//! response names its question, so responses may come in any order.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

use bellwether_base::proto::peer as pb;

use super::connection::Client;

pub use pb::answer::Answer;
pub use pb::question::Question;

/// Limit of questions to one peer that wait for responses, and of questions that a node answers at the same time.
/// Each question has a deadline, so only a peer that hangs has so many.
pub const MAX_QUESTIONS: usize = 1024;

/// Whether the peer has answered that it cannot handle a question. The connection is then still healthy.
pub(crate) fn is_about_one_question(status: &Status) -> bool {
    status.code() == tonic::Code::Aborted
}

/// One stream of questions. When it is dropped, all waiting questions fail.
pub(crate) struct Questions {
    queue: mpsc::UnboundedSender<pb::Question>,
    waiting: Arc<Mutex<Waiting>>,
    listening: AbortHandle,
}

type Answered = Result<Answer, Status>;

#[derive(Default)]
struct Waiting {
    last_id: u64,
    by_id: BTreeMap<u64, oneshot::Sender<Answered>>,
    /// The reason why no more responses will come.
    ended: Option<Status>,
}

impl Questions {
    /// Starts the stream. The first message has only the header.
    pub(crate) fn start(client: Client, header: pb::Header) -> Self {
        let (queue, questions) = mpsc::unbounded_channel();
        // The receiver still exists, so this cannot fail.
        let _ = queue.send(pb::Question { header: Some(header), id: 0, question: None });
        let waiting = Arc::<Mutex<Waiting>>::default();
        let listening = tokio::spawn(listen(client, questions, waiting.clone())).abort_handle();
        Self { queue, waiting, listening }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.waiting.lock().ended.is_some()
    }

    /// Sends the question before this function returns. The future waits for the response.
    pub(crate) fn ask(&self, question: Question) -> impl Future<Output = Answered> + Send + use<> {
        let asked = self.waiting.lock().admit().map(|(id, answer)| {
            let question = pb::Question { header: None, id, question: Some(question) };
            // If the stream has ended in the meantime, the response is an error.
            let _ = self.queue.send(question);
            answer
        });
        async move { asked?.await.unwrap_or_else(|_| Err(connection_closed())) }
    }
}

impl Drop for Questions {
    fn drop(&mut self) {
        self.listening.abort();
        self.waiting.lock().end(connection_closed());
    }
}

fn connection_closed() -> Status {
    Status::unavailable("the connection was closed")
}

impl Waiting {
    /// Returns the id for a new question, and the receiver of its response.
    fn admit(&mut self) -> Result<(u64, oneshot::Receiver<Answered>), Status> {
        if let Some(why) = &self.ended {
            return Err(why.clone());
        }
        if self.by_id.len() >= MAX_QUESTIONS {
            self.by_id.retain(|_, asker| !asker.is_closed());
        }
        if self.by_id.len() >= MAX_QUESTIONS {
            return Err(Status::unavailable("too many requests are waiting for a reply"));
        }
        self.last_id += 1;
        let (asker, answer) = oneshot::channel();
        self.by_id.insert(self.last_id, asker);
        Ok((self.last_id, answer))
    }

    fn deliver(&mut self, answer: pb::Answer) {
        let outcome = match answer.answer {
            Some(Answer::Failed(why)) => Err(Status::aborted(why)),
            Some(answer) => Ok(answer),
            None => Err(Status::internal("the reply is unknown to this version")),
        };
        if let Some(asker) = self.by_id.remove(&answer.id) {
            // The caller may have given up.
            let _ = asker.send(outcome);
        }
    }

    fn end(&mut self, why: Status) {
        for asker in std::mem::take(&mut self.by_id).into_values() {
            let _ = asker.send(Err(why.clone()));
        }
        self.ended = Some(why);
    }
}

/// Passes on the responses until the stream ends.
async fn listen(
    mut client: Client,
    questions: mpsc::UnboundedReceiver<pb::Question>,
    waiting: Arc<Mutex<Waiting>>,
) {
    let ended = match client.ask(UnboundedReceiverStream::new(questions)).await {
        Err(status) => status,
        Ok(response) => {
            let mut answers = response.into_inner();
            loop {
                match answers.message().await {
                    Ok(Some(answer)) => waiting.lock().deliver(answer),
                    Ok(None) => break Status::unavailable("the peer closed the connection"),
                    Err(status) => break status,
                }
            }
        }
    };
    waiting.lock().end(ended);
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn asked(waiting: &mut Waiting) -> (u64, oneshot::Receiver<Answered>) {
        waiting.admit().expect("room")
    }

    fn read_index(id: u64, lease_clock_ms: u64) -> pb::Answer {
        let reply = pb::ReadIndexReply { lease_clock_ms, ..Default::default() };
        pb::Answer { id, answer: Some(Answer::ReadIndex(reply)) }
    }

    fn heard(answered: &mut oneshot::Receiver<Answered>) -> Option<Result<Answer, tonic::Code>> {
        answered.now_or_never().map(|answer| answer.expect("never dropped").map_err(|status| status.code()))
    }

    #[test]
    fn answers_reach_their_questions_in_any_order() {
        let mut waiting = Waiting::default();
        let ((first, mut to_first), (second, mut to_second)) = (asked(&mut waiting), asked(&mut waiting));
        waiting.deliver(read_index(second, 2));
        waiting.deliver(read_index(second, 3));
        assert_eq!(heard(&mut to_first), None);
        assert_eq!(heard(&mut to_second), Some(Ok(read_index(0, 2).answer.expect("set"))));
        waiting.deliver(pb::Answer { id: first, answer: Some(Answer::Failed("no".to_owned())) });
        assert_eq!(heard(&mut to_first), Some(Err(tonic::Code::Aborted)));
    }

    #[test]
    fn the_end_of_the_stream_fails_waiting_and_later_questions() {
        let mut waiting = Waiting::default();
        let (_, mut answered) = asked(&mut waiting);
        waiting.end(Status::aborted("over"));
        assert_eq!(heard(&mut answered), Some(Err(tonic::Code::Aborted)));
        assert!(waiting.admit().is_err_and(|why| why.code() == tonic::Code::Aborted));
    }

    #[test]
    fn open_questions_have_a_limit_that_abandoned_ones_do_not_count_for() {
        let mut waiting = Waiting::default();
        let all: Vec<_> = (0..MAX_QUESTIONS).map(|_| asked(&mut waiting)).collect();
        assert!(waiting.admit().is_err());
        drop(all);
        asked(&mut waiting);
        assert_eq!(waiting.by_id.len(), 1);
    }
}
