//! One attempt at a stage: the cluster and the stage's state.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Deref;
use std::pin::pin;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::timeout;

use super::super::cluster::{Cluster, OUTPUT_DELAY};
use super::super::network::Rule;
use super::super::{Options, shortage};
use super::{Flaw, Graded, Stage};

/// The number of retries of a stage that failed because of a spurious election.
pub(crate) const FLAKY_RETRIES: usize = 2;
/// The number of attempts to set up a scenario, which an election or a timeout at the wrong moment can spoil.
pub(crate) const ROUNDS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Coverage {
    /// The nodes never got into the stage's situation.
    Untested,
    Tested,
}

impl Coverage {
    pub(crate) fn tested_if(is_tested: bool) -> Self {
        if is_tested { Self::Tested } else { Self::Untested }
    }
}

pub(crate) struct Trial<'a> {
    cluster: &'a Cluster<'a>,
    pub is_chapter_only: bool,
    report_progress: &'a dyn Fn(&str),
    rng: RefCell<SmallRng>,
    next_key: Cell<u32>,
    failure_hint: Cell<Option<&'static str>>,
}

impl<'a> Deref for Trial<'a> {
    type Target = Cluster<'a>;

    fn deref(&self) -> &Self::Target {
        self.cluster
    }
}

/// Runs a stage once. It also fails if a node ends by itself. `report_progress` is called whenever the stage begins to
/// wait.
pub(crate) async fn attempt(
    stage: &Stage,
    cluster: &Cluster<'_>,
    options: &Options,
    report_progress: &dyn Fn(&str),
) -> io::Result<Graded<Coverage>> {
    let trial = Trial {
        cluster,
        is_chapter_only: options.is_chapter_only,
        report_progress,
        // A stage then draws the same numbers when it runs alone.
        rng: RefCell::new(SmallRng::seed_from_u64(options.seed ^ stage.number() as u64)),
        // No earlier run has likely used these keys, even if the node keeps its data in a place of its own.
        next_key: Cell::new(rand::random_range(100..9_000)),
        failure_hint: Cell::new(None),
    };
    trial.reset();

    let graded = tokio::select! { biased;
        graded = trial.run_unless_crashed(stage) => graded,
        never = cluster.watch_roles() => match never {},
    };
    match cluster.own_error.take().or(shortage::take().filter(|_| graded.is_err())) {
        Some(error) => Err(error),
        None => Ok(graded.map_err(|flaw| trial.add_failure_hint(flaw))),
    }
}

impl<'a> Trial<'a> {
    async fn run_unless_crashed(&'a self, stage: &Stage) -> Graded<Coverage> {
        // A crash and the failure of the request that has caused it come at about the same time, in either order.
        let mut running = pin!((stage.run)(self));
        let mut crash = pin!(async { self.explain_crash(self.until_crash().await).await });
        let (crash, flaw) = tokio::select! { biased;
            crash = &mut crash => (crash, None),
            graded = &mut running => match graded {
                Ok(coverage) if self.all().iter().all(|node| self.exit_status(*node).is_none()) => return Ok(coverage),
                graded => match timeout(OUTPUT_DELAY * 2, crash).await {
                    Ok(crash) => (crash, graded.err()),
                    Err(_) => return graded,
                },
            },
        };
        Err(crash.with_evidence(flaw.iter().flat_map(|flaw| &flaw.evidence)))
    }

    /// Names the rule that the stage has just put to the test. A node that breaks it can fail in many ways from now on,
    /// for example by a crash, so this becomes the hint for all of them.
    pub(crate) fn set_failure_hint(&self, hint: &'static str) {
        self.failure_hint.set(Some(hint));
    }

    fn add_failure_hint(&self, mut flaw: Box<Flaw>) -> Box<Flaw> {
        if let Some(hint) = self.failure_hint.get() {
            flaw.hint = if flaw.hint.is_empty() {
                hint.to_owned()
            } else {
                format!("{hint} If that is not it: {}", flaw.hint)
            };
            flaw.may_be_flaky = false;
        }
        flaw
    }

    /// Ends all faults but dead nodes, and begins a new diagram.
    pub(crate) fn reset(&self) {
        self.network.set(|_, _| Rule::default());
        self.all().into_iter().filter(|node| self.is_frozen(*node)).for_each(|node| self.thaw(node));
        self.failure_hint.set(None);
        self.timeline().take();
    }

    /// Repeats `round` until it has reached its scenario. The argument is the number of the round.
    pub(crate) async fn rounds(&self, round: impl AsyncFn(usize) -> Graded<Coverage>) -> Graded<Coverage> {
        for number in 0..ROUNDS {
            self.reset();
            if round(number).await? == Coverage::Tested {
                return Ok(Coverage::Tested);
            }
        }
        Ok(Coverage::Untested)
    }

    pub(crate) fn report_wait(&self, what: &str) {
        (self.report_progress)(what);
    }

    /// The node's shortest election timeout.
    pub(crate) fn timeout(&self) -> Duration {
        self.program.timeout
    }

    /// A number below `limit`, which the seed decides.
    pub(crate) fn draw(&self, limit: usize) -> usize {
        self.rng.borrow_mut().random_range(0..limit)
    }

    /// The two other nodes, in an order that the seed decides.
    pub(crate) fn shuffled_others(&self, node: usize) -> [usize; 2] {
        let others = self.others(node);
        let first = self.draw(2);
        [others[first], others[1 - first]]
    }

    /// A new key.
    pub(crate) fn key(&self, word: &str) -> String {
        self.next_key.update(|next| next + 1);
        format!("{word}{}", self.next_key.get())
    }
}
