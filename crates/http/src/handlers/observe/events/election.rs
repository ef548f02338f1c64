//! The `told` event for a line about an election. It has the line's facts as fields, so that no reader has to
//! parse the sentence.

use serde::Serialize;

use bellwether_base::types::Term;
use bellwether_node::session::observe::{ElectionLine, ElectionStep};

#[derive(Serialize)]
pub(crate) struct ElectionEvent<'a> {
    ms: u64,
    line: &'a str,
    election: Election<'a>,
}

#[derive(Serialize)]
struct Election<'a> {
    step: &'static str,
    term: Term,
    candidate: &'a str,
}

impl<'a> ElectionEvent<'a> {
    pub(crate) fn of(ms: u64, line: &'a ElectionLine) -> Self {
        let step = match line.step {
            ElectionStep::Started => "started",
            ElectionStep::Voted => "voted",
            ElectionStep::Won => "won",
            ElectionStep::Resumed => "resumed",
            ElectionStep::Followed => "followed",
        };
        Self {
            ms,
            line: &line.text,
            election: Election { step, term: line.term, candidate: &line.candidate },
        }
    }
}
