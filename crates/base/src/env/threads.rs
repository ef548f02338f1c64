//! Decides which thread does which work.
//!
//! A real node has two kinds of threads that run tasks, each with its own runtime:
//!
//! - The *core* runs consensus: the engine, heartbeats and votes, the connections to peers, the log, and the
//!   batches of writes. It does no work for clients, and nothing that takes longer than about a millisecond.
//! - *Serving* threads own the connections of clients, and do all the work that clients request.
//!
//! In a simulation, and with `--serving-threads 0`, one thread does both.
//!
//! Requests go through queues from one kind to the other. Responses return in batches ([`Answers`]), because waking
//! another thread is a system call, and a batch wakes it only once.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The threads of one node. All clones share them. By default, everything runs on the thread that starts it.
#[derive(Clone, Default)]
pub struct Threads(Option<Arc<Runtimes>>);

struct Runtimes {
    core: Handle,
    serving: Vec<ServingThread>,
    /// The number of connections that serving threads have received.
    connections: AtomicUsize,
}

/// A serving thread. It ends when this value is dropped.
struct ServingThread {
    runtime: Handle,
    _running: oneshot::Sender<()>,
}

impl ServingThread {
    fn start(number: usize) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (running, ended) = oneshot::channel::<()>();
        let thread = std::thread::Builder::new().name(format!("serve-{number}"));
        thread.spawn(move || {
            // An error means that the other end is gone, which is the signal to stop.
            let _ = runtime.block_on(ended);
            runtime.shutdown_background();
        })?;
        Ok(Self { runtime: handle, _running: running })
    }
}

impl Threads {
    /// Makes the calling thread the core, and starts `serving` more threads. With 0, the calling thread does
    /// both. By default, each other processor gets a serving thread. On a single processor, the core and one
    /// serving thread share it, and the system schedules them fairly. Needs a tokio runtime.
    pub fn start(serving: Option<usize>) -> io::Result<Self> {
        let processors = || std::thread::available_parallelism().map_or(1, usize::from);
        let serving = serving.unwrap_or_else(|| (processors() - 1).max(1));
        if serving == 0 {
            return Ok(Self::default());
        }
        let serving = (0..serving).map(ServingThread::start).collect::<io::Result<_>>()?;
        let connections = AtomicUsize::new(0);
        Ok(Self(Some(Arc::new(Runtimes { core: Handle::current(), serving, connections }))))
    }

    /// The runtime of the core.
    pub fn core(&self) -> Handle {
        self.0.as_ref().map_or_else(Handle::current, |runtimes| runtimes.core.clone())
    }

    /// The runtime of the next serving thread, chosen round-robin.
    pub fn next_serving(&self) -> Handle {
        let Some(Runtimes { serving, connections, .. }) = self.0.as_deref() else { return Handle::current() };
        let turn = connections.fetch_add(1, Ordering::Relaxed);
        serving[turn % serving.len()].runtime.clone()
    }
}

/// Runs `work` on another thread, and stops it when the caller stops waiting.
pub async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> io::Result<T> {
    // A set with one task: dropping the set cancels the task.
    let mut tasks = JoinSet::new();
    tasks.spawn_on(work, runtime);
    let ended = || io::Error::other("the thread has ended");
    tasks.join_next().await.ok_or_else(ended)?.map_err(io::Error::other)
}

/// Sends a response to a waiting task, which may run on another thread.
pub struct AnswerSender<T> {
    runtime: Handle,
    answer: oneshot::Sender<T>,
}

/// Creates a channel for one response. The task that waits must call this function, which records its runtime.
pub fn answer_channel<T>() -> (AnswerSender<T>, oneshot::Receiver<T>) {
    let (answer, answered) = oneshot::channel();
    (AnswerSender { runtime: Handle::current(), answer }, answered)
}

impl<T: Send + 'static> AnswerSender<T> {
    /// Sends a single response. The receiver may have given up.
    pub fn answer(self, answer: T) {
        let _ = self.answer.send(answer);
    }
}

/// A batch of responses that are sent together.
pub struct Answers<T>(Vec<ThreadAnswers<T>>);

struct ThreadAnswers<T> {
    runtime: Handle,
    answers: Vec<(oneshot::Sender<T>, T)>,
}

impl<T> Default for Answers<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Send + 'static> Answers<T> {
    pub fn add(&mut self, asker: AnswerSender<T>, answer: T) {
        let AnswerSender { runtime, answer: to } = asker;
        match self.0.iter_mut().find(|thread| thread.runtime.id() == runtime.id()) {
            Some(thread) => thread.answers.push((to, answer)),
            None => self.0.push(ThreadAnswers { runtime, answers: vec![(to, answer)] }),
        }
    }

    /// Sends all responses, and wakes each thread once.
    pub fn send(self) {
        let here = Handle::current().id();
        for thread in self.0 {
            // A single response wakes its thread once in any case.
            if thread.runtime.id() == here || thread.answers.len() == 1 {
                thread.deliver();
            } else {
                thread.runtime.clone().spawn(async move { thread.deliver() });
            }
        }
    }
}

impl<T> ThreadAnswers<T> {
    fn deliver(self) {
        for (asker, answer) in self.answers {
            // The receiver may have given up.
            let _ = asker.send(answer);
        }
    }
}

/// Blocks this thread, as a slow disk does.
pub(crate) fn block_for(time: Duration) {
    std::thread::sleep(time);
}

/// Spins for this duration, so that no other task on this thread can run. Only the lab uses it.
pub fn compute_for(time: Duration) {
    let began = std::time::Instant::now();
    while began.elapsed() < time {
        std::hint::spin_loop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASKERS: usize = 5;

    #[tokio::test]
    async fn answers_reach_tasks_of_other_threads_and_wake_each_thread_once() {
        let threads = Threads::start(Some(2)).expect("two threads");
        let (serving, mut asked) = ([threads.next_serving(), threads.next_serving()], Vec::new());
        let mut waiting = JoinSet::new();
        for number in 0..ASKERS {
            let (tell, told) = oneshot::channel();
            let wait = async move {
                let (asker, answer) = answer_channel();
                tell.send(asker).ok().expect("the test listens");
                (answer.await.expect("answered"), Handle::current().id())
            };
            let runtime = &serving[number % 2];
            waiting.spawn_on(wait, runtime);
            asked.push((told.await.expect("it asks"), (number, runtime.id())));
        }
        let mut answers = Answers::default();
        asked.into_iter().for_each(|(asker, expected)| answers.add(asker, expected));
        assert_eq!(answers.0.len(), 2, "a batch for each thread");
        answers.send();
        while let Some(done) = waiting.join_next().await {
            let ((_, expected), runtime) = done.expect("no panic");
            assert_eq!(runtime, expected);
        }
    }

    #[tokio::test]
    async fn without_serving_threads_one_thread_does_everything() {
        let threads = Threads::start(Some(0)).expect("nothing to start");
        let here = Handle::current().id();
        assert_eq!((threads.core().id(), threads.next_serving().id()), (here, here));
        assert_eq!(run_on(&threads.core(), async { Handle::current().id() }).await.expect("it runs"), here);
    }
}
