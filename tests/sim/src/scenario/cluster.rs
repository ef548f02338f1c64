//! The cluster of a scenario: its time, its processes, and requests to them.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use bellwether_base::env::Net;
use bellwether_testkit::{Failure, Reply, Request, connected};
use tokio::sync::{mpsc, oneshot};

use super::WAIT_TIMEOUT;
use crate::cluster::{self, Failures, authority, host};
use crate::lab::Lab;
use crate::plan::{Fault, Plan, Sleep, Target};
use crate::tally::Tally;
use crate::world::SimNet;
use crate::{runner, trace};

/// Has the verbs of the testkit's `Cluster` and `Lab`. The nodes are numbered from 0, so `n1` is number 0.
pub struct Cluster {
    machines: RefCell<cluster::Cluster<'static>>,
    /// To the host on which all clients run.
    tasks: mpsc::UnboundedSender<Pin<Box<dyn Future<Output = ()>>>>,
    pub(super) plan: Plan,
    pub(super) failures: Failures,
}

/// Work of a client that goes on while the script continues. If this is dropped, the client gives up.
#[must_use]
pub struct Pending<'a, T> {
    cluster: &'a Cluster,
    result: oneshot::Receiver<T>,
}

impl<T> Pending<'_, T> {
    pub fn is_finished(&self) -> bool {
        !self.result.is_empty()
    }

    pub fn wait(mut self) -> T {
        while !self.is_finished() {
            self.cluster.step();
        }
        self.result.try_recv().expect("it has finished")
    }
}

impl Cluster {
    pub(super) fn started(mut sim: turmoil::Sim<'static>, plan: &Plan) -> Self {
        let (tasks, mut queued) = mpsc::unbounded_channel();
        sim.client("test", async move {
            while let Some(task) = queued.recv().await {
                tokio::task::spawn_local(task);
            }
            Ok(())
        });

        let failures = Failures::default();
        let machines =
            cluster::Cluster::new(sim, plan, &failures, Rc::new(Lab::new(plan)), &Tally::default());
        let cluster = Self { machines: machines.into(), tasks, plan: plan.clone(), failures };
        cluster.nodes().for_each(|i| cluster.wait_status(i, |_| true));
        cluster
    }

    pub fn nodes(&self) -> std::ops::Range<usize> {
        0..self.plan.nodes()
    }

    /// For the random choices of a script.
    pub fn seed(&self) -> u64 {
        self.plan.seed
    }

    pub fn name(&self, i: usize) -> String {
        host(i)
    }

    pub fn url(&self, i: usize) -> String {
        format!("http://{}", authority(i))
    }

    /// The node's log, across all its boots.
    pub fn log(&self, i: usize) -> String {
        trace::log(&host(i))
    }

    pub fn has_logged(&self, i: usize, what: &str) -> bool {
        self.log(i).contains(what)
    }

    // ---- time

    /// The simulated time since the start.
    pub fn now(&self) -> Duration {
        self.machines.borrow().sim.elapsed()
    }

    pub fn sleep(&self, time: Duration) {
        let end = self.now() + time;
        while self.now() < end {
            self.step();
        }
    }

    fn step(&self) {
        let stepped = runner::step(&mut self.machines.borrow_mut());
        let mut failures = self.failures.take();
        failures.extend(stepped.err());
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    // ---- processes

    /// Whether the process of a node exists and is not paused.
    pub fn runs(&self, i: usize) -> bool {
        self.machines.borrow().runs(i)
    }

    pub fn kill9(&self, i: usize) {
        trace::event(|| format!("FAULT kill -9 {}", host(i)));
        self.machines.borrow_mut().kill(i);
    }

    /// Sends SIGTERM, and waits until the node has ended.
    pub fn stop(&self, i: usize) {
        self.machines.borrow_mut().inject(Fault::Stop(Target::Node(i)));
        self.wait_until("it has ended", || !self.machines.borrow_mut().sim.is_host_running(host(i)));
        self.machines.borrow_mut().kill(i);
    }

    /// Restarts a node with a disk whose syncs take this long.
    pub fn slow_disk(&self, i: usize, sync_delay: fn() -> Duration) {
        self.stop(i);
        self.machines.borrow().machines[i].sync_delay.set(sync_delay);
        self.start(i);
    }

    /// Starts a node again, and waits until it responds.
    pub fn start(&self, i: usize) {
        assert!(!self.runs(i), "{} runs already", host(i));
        self.machines.borrow_mut().start(i);
        self.wait_status(i, |_| true);
    }

    /// Like SIGSTOP.
    pub fn pause(&self, i: usize) {
        let until_resumed = Sleep { ms: u64::MAX, clock_goes_on: true };
        self.machines.borrow_mut().inject(Fault::Pause(Target::Node(i), until_resumed));
    }

    pub fn resume(&self, i: usize) {
        self.machines.borrow_mut().wake(i);
    }

    // ---- requests

    /// Starts work on the clients' host.
    pub(super) fn spawn<T: 'static>(&self, work: impl Future<Output = T> + 'static) -> Pending<'_, T> {
        let (mut sender, result) = oneshot::channel();
        let task = async move {
            tokio::select! { biased;
                () = sender.closed() => {}
                output = work => drop(sender.send(output)),
            }
        };
        assert!(self.tasks.send(Box::pin(task)).is_ok(), "the clients' host runs until the end");
        Pending { cluster: self, result }
    }

    pub fn send(&self, i: usize, request: Request) -> Result<Reply, Failure> {
        self.spawn(send(i, request)).wait()
    }

    /// Sends a request that must be answered, with any status, but does not wait for that.
    pub fn begin(&self, i: usize, request: Request) -> Pending<'_, Reply> {
        self.spawn(async move {
            let reply = send(i, request.clone()).await;
            reply.unwrap_or_else(|failure| panic!("{} did not answer {request}: {failure}", host(i)))
        })
    }

    pub fn ask(&self, i: usize, request: Request) -> Reply {
        self.begin(i, request).wait()
    }

    pub fn get(&self, i: usize, target: &str) -> Reply {
        self.ask(i, Request::get(target))
    }

    pub fn put(&self, i: usize, target: &str, body: &str) -> Reply {
        self.ask(i, Request::put(target, body.to_owned()))
    }

    pub fn post(&self, i: usize, target: &str, body: &str) -> Reply {
        self.ask(i, Request::post(target, body.to_owned()))
    }

    pub fn delete(&self, i: usize, target: &str) -> Reply {
        self.ask(i, Request::delete(target))
    }
}

async fn send(i: usize, request: Request) -> Result<Reply, Failure> {
    let line = format!("{request} at {}", host(i));
    let stream = connected(WAIT_TIMEOUT, SimNet.connect(&authority(i))).await?;
    let reply = request.send_on(stream).await;
    trace::event(|| format!("{line} -> {:?}", reply.as_ref().map(|reply| reply.status)));
    reply
}
