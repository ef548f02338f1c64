//! A rule that a node has violated, and the requests that prove it.

use super::super::call::Call;

pub(crate) type Graded<T = ()> = Result<T, Box<Flaw>>;

#[derive(Debug, Default)]
pub(crate) struct Flaw {
    pub expected: String,
    pub happened: String,
    pub hint: String,
    /// The last one is the contradiction.
    pub evidence: Vec<Call>,
    /// The nodes whose output is of interest.
    pub nodes: Vec<usize>,
    /// True if an election that a busy machine has caused would look the same.
    pub may_be_flaky: bool,
    /// True if no later stage can pass either.
    pub is_fatal: bool,
}

impl Flaw {
    pub(crate) fn new(
        expected: impl Into<String>,
        happened: impl Into<String>,
        hint: impl Into<String>,
    ) -> Box<Self> {
        Box::new(Self {
            expected: expected.into(),
            happened: happened.into(),
            hint: hint.into(),
            ..Self::default()
        })
    }

    pub(crate) fn about(mut self: Box<Self>, node: usize) -> Box<Self> {
        if !self.nodes.contains(&node) {
            self.nodes.push(node);
        }
        self
    }

    pub(crate) fn with_evidence<'c>(self: Box<Self>, calls: impl IntoIterator<Item = &'c Call>) -> Box<Self> {
        calls.into_iter().fold(self, |mut flaw, call| {
            flaw.evidence.push(call.clone());
            flaw.about(call.node)
        })
    }

    pub(crate) fn possibly_flaky(mut self: Box<Self>) -> Box<Self> {
        self.may_be_flaky = true;
        self
    }

    pub(crate) fn fatal_if(mut self: Box<Self>, is_fatal: bool) -> Box<Self> {
        self.is_fatal |= is_fatal;
        self
    }
}
