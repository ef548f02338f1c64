//! The links between the student's nodes, and the faults that the grader puts on them.
//!
//! Each direction has its own link, which carries the connections that one node opens to another: its *calls*, and the
//! *replies* that come back on them. So a node whose own links are cut can still answer a request for a vote, but
//! cannot ask for one.

mod relay;
mod transcript;

use std::ops::Range;
use std::time::Duration;

use futures::future::select_all;

pub(crate) use self::relay::{Direction, Link, Rule};
use super::name;
use super::timeline::Timeline;

pub(crate) struct Network {
    links: Vec<Link>,
    timeline: Timeline,
}

impl Network {
    /// `targets` has the port of each node, and the links take the ports from `first_port` on.
    pub(crate) fn new(targets: &[u16], first_port: u16, timeline: &Timeline) -> Self {
        let nodes = 0..targets.len();
        let pairs = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to)));
        let links = pairs.filter(|(from, to)| from != to).zip(first_port..);
        let links = links.map(|((from, to), port)| Link::new(from, to, port, targets[to], timeline.clone()));
        Self { links: links.collect(), timeline: timeline.clone() }
    }

    pub(crate) fn links(&self) -> &[Link] {
        &self.links
    }

    pub(crate) fn link(&self, from: usize, to: usize) -> &Link {
        self.links.iter().find(|link| (link.from, link.to) == (from, to)).expect("two different nodes")
    }

    /// Gives each link the rule for its sender and its receiver, without a note in the timeline.
    pub(crate) fn set(&self, rule: impl Fn(usize, usize) -> Rule) {
        self.links.iter().for_each(|link| link.change(|old| *old = rule(link.from, link.to)));
    }

    /// The time range from now on, to pass to [`Self::hold`].
    pub(crate) fn time_from_now(&self) -> Range<Duration> {
        self.timeline.now()..Duration::MAX
    }

    /// The two paths on which bytes travel from one node to another.
    fn ways(&self, from: usize, to: usize) -> [(&Link, Direction); 2] {
        [(self.link(from, to), Direction::Call), (self.link(to, from), Direction::Reply)]
    }

    /// Holds all that one node sends to another in this span, on the connections of either node, and releases the rest.
    pub(crate) fn hold(&self, from: usize, to: usize, span: Range<Duration>) {
        self.ways(from, to).into_iter().for_each(|(link, direction)| link.hold(direction, span.clone()));
    }

    /// Returns when one node has sent anything to another from now on.
    pub(crate) async fn until_sent(&self, from: usize, to: usize) {
        let now = self.timeline.now();
        select_all(self.ways(from, to).map(|(link, direction)| Box::pin(link.until_sent(direction, now))))
            .await;
    }

    /// Cuts the links between a node and all others, which reach each other. Clients still reach all nodes.
    pub(crate) fn isolate(&self, node: usize) {
        self.set(|from, to| Rule::cut_if(from == node || to == node));
        self.timeline.note_fault(format!("only {} is cut off from the other nodes", name(node)));
    }

    pub(crate) fn cut_all(&self) {
        self.set(|_, _| Rule::cut_if(true));
        self.timeline.note_fault("all links are cut".to_owned());
    }

    pub(crate) fn heal(&self) {
        self.set(|_, _| Rule::default());
        self.timeline.note_fault("all links work again".to_owned());
    }

    pub(crate) fn delay(&self, delay: Duration) {
        self.set(|_, _| Rule { delay, ..Rule::default() });
        self.timeline.note_fault(format!("messages take {} ms", delay.as_millis()));
    }
}
