//! Clients that read and write through all nodes while a script breaks things.

use std::rc::Rc;

use bellwether_check::Op;

use super::{Cluster, Pending};
use crate::observer::Observer;
use crate::workload::Workload;

pub struct Clients<'a> {
    cluster: &'a Cluster,
    workload: Rc<Workload>,
    tasks: Vec<Pending<'a, ()>>,
}

impl Cluster {
    pub fn start_clients(&self, count: u32) -> Clients<'_> {
        let workload = Rc::new(Workload::new(&self.plan));
        let observer = self.spawn(Observer::new(&self.plan).run(workload.clone(), self.failures.clone()));
        let clients = (0..count).map(|id| self.spawn(workload.clone().client(self.plan.seed, id)));
        Clients { cluster: self, tasks: clients.chain([observer]).collect(), workload }
    }
}

impl Clients<'_> {
    /// Waits until so many more writes are acknowledged.
    #[track_caller]
    pub fn wait_progress(&self, writes: u64) {
        let goal = self.workload.acknowledged() + writes;
        self.cluster.wait_until("the clients have made progress", || self.workload.acknowledged() >= goal);
    }

    /// Stops the clients, and reads every key through every node, so all faults must have ended. Returns the
    /// history, which must be linearizable.
    #[track_caller]
    pub fn finish(mut self) -> Vec<Op> {
        self.workload.stop();
        self.tasks.drain(..).for_each(Pending::wait);

        let broken = self.workload.verdict();
        assert!(broken.is_empty(), "{}", broken.join("\n"));
        self.workload.recorder.history()
    }
}

impl Drop for Clients<'_> {
    fn drop(&mut self) {
        assert!(self.workload.is_stopped() || std::thread::panicking(), "only `finish` checks the history");
    }
}
