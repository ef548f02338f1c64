//! Mistakes that `explore` plants, one at a time, to prove that it notices the violation of each rule.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlantedBug {
    /// Two clusters serve if nothing decides between them.
    TieIgnored,
    /// The winner serves before the loser has stopped.
    WinnerDoesNotWait,
    /// A restart forgets that the node has yielded.
    YieldForgotten,
    /// An emptied node bootstraps although its old cluster calls it.
    CallersIgnored,
    /// It is enough that one cluster names the other.
    OneSideSuffices,
    /// An empty node joins a caller, whatever its settings say.
    CallerBeatsSettings,
    /// A cluster without data counts like any other.
    EmptinessIgnored,
    /// Any member that knows of a later boot stops a node.
    AnyWitnessWins,
    /// Only boots are compared, so a copy of a running node passes.
    AppliedIgnored,
    /// Logs are not compared, so only boots show a rollback.
    LogsIgnored,
}

#[cfg(test)]
thread_local! {
    pub static PLANTED: std::cell::Cell<Option<PlantedBug>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub(crate) fn is_planted(mistake: PlantedBug) -> bool {
    PLANTED.get() == Some(mistake)
}

#[cfg(not(test))]
pub(crate) const fn is_planted(_: PlantedBug) -> bool {
    false
}
