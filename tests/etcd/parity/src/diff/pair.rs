//! Sends one sequence to both sides, step by step, until they differ.

use std::fmt::{self, Display, Formatter};

use anyhow::{Context, Result};

use super::alter::Alteration;
use super::coverage::Coverage;
use super::normal::normal;
use super::op::{EtcdRequest, Op, Outcome, Sequence, shorten};
use super::proto::*;
use super::side::Side;
use super::speaker::ROOT;
use super::users::UsersRequest;
use crate::known;

/// The cluster under test and the reference.
pub struct Pair {
    pub tested: Side,
    pub reference: Side,
    /// Applied to the tested side's replies.
    pub alteration: Option<Alteration>,
    pub coverage: Coverage,
}

#[derive(Debug)]
pub enum Verdict {
    Same,
    Differs(Box<Difference>),
    /// An election or a busy machine disturbed the sequence, so it proves nothing.
    Disturbed(String),
}

/// The first step with different outcomes.
#[derive(Debug)]
pub struct Difference {
    /// The position of the operation in the original sequence.
    pub place: usize,
    pub op: Op,
    pub tested: String,
    pub reference: String,
}

impl Pair {
    pub fn new(tested: Side, reference: Side) -> Self {
        Self { tested, reference, alteration: None, coverage: Coverage::default() }
    }

    pub async fn run(&mut self, sequence: &Sequence) -> Result<Verdict> {
        let (tested, reference) = tokio::join!(self.tested.begin(), self.reference.begin());
        if let Err(error) = tested.context("the tested side").and(reference.context("the reference")) {
            return Ok(Verdict::Disturbed(format!("{error:#}")));
        }
        let [settle, agree] =
            [EtcdRequest::Settle, EtcdRequest::Agree].map(|action| Op { who: Some(ROOT), ..Op::of(action) });
        let end = sequence.ops.last().map_or(0, |(place, _)| place + 1);
        for (place, op) in sequence.ops.iter().chain(&[(end, settle.clone()), (end, agree)]) {
            let settle = (races_with_events(&op.action) && self.reference.watches()).then_some(&settle);
            for op in settle.into_iter().chain([op]) {
                match self.step(*place, op).await {
                    Verdict::Same => {}
                    other => return Ok(other),
                }
            }
        }
        Ok(Verdict::Same)
    }

    async fn step(&mut self, place: usize, op: &Op) -> Verdict {
        let (mut tested, reference) = tokio::join!(self.tested.play(op), self.reference.play(op));
        for (side, outcome) in [("the tested side", &tested), ("the reference", &reference)] {
            if let Err(refusal) = outcome
                && refusal.is_passing()
            {
                return Verdict::Disturbed(format!("{side}, {op}: {:?}: {}", refusal.code, refusal.message));
            }
        }
        self.coverage.add(&op.action, &reference);
        if let Some(alteration) = self.alteration {
            alteration.alter(&mut tested);
        }
        let show = |outcome: Outcome| {
            let shown = match outcome {
                Ok(reply) => shorten(&format!("{:#?}", normal(&op.action, reply))),
                Err(refusal) => format!("{:?}: {}", refusal.code, refusal.message),
            };
            known::rewrite(op.action.kind(), &shown)
        };
        let (tested, reference) = (show(tested), show(reference));
        let is_user_get_of_nobody =
            matches!(&op.action, EtcdRequest::Users(UsersRequest::UserGet(user)) if user.name.is_empty());
        if tested == reference || known::asks_earlier(&tested, &reference, is_user_get_of_nobody) {
            return Verdict::Same;
        }
        Verdict::Differs(Box::new(Difference { place, op: op.clone(), tested, reference }))
    }
}

/// Whether this action could remove or cut off events that have not arrived yet.
fn races_with_events(action: &EtcdRequest) -> bool {
    match action {
        EtcdRequest::Compact(_) => true,
        EtcdRequest::Watch(request) => matches!(
            request.request_union,
            Some(
                WatchUnion::CancelRequest(_)
                    | WatchUnion::CreateRequest(WatchCreateRequest { watch_id: 1.., .. })
            )
        ),
        _ => false,
    }
}

impl Display for Difference {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "they differ at operation {}", self.place)?;
        let (tested, reference): (Vec<_>, Vec<_>) =
            (self.tested.lines().collect(), self.reference.lines().collect());
        // The debug output of a message has one line for each field. The equal lines around the difference
        // are its context.
        let same = tested.iter().zip(&reference).take_while(|(a, b)| a == b).count();
        let shown = same.saturating_sub(CONTEXT_LINES);
        let part = |lines: &[&str]| lines[shown.min(lines.len())..].join("\n    ");
        writeln!(f, "  Bellwether (after {shown} equal lines):\n    {}", part(&tested))?;
        write!(f, "  etcd:\n    {}", part(&reference))
    }
}

/// The number of equal lines that are shown before the first different one.
const CONTEXT_LINES: usize = 12;
