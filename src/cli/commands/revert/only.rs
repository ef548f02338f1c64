//! `bellwether revert --only`: one revert for each range of revisions.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bellwether_client::internal::{Difference, Revert, RevertAction};
use bellwether_client::{Cause, Client, Error, Key};

use super::prefix::{PartError, Parts};
use crate::cli::connect::revisions::Revisions;
use crate::cli::ui::output;
use crate::cli::{Exit, Failure};
use bellwether_backup::KeyFilter;

/// So few keys cannot fill the memory of any node.
const FEW_KEYS: usize = 1000;

/// Undoes each range by itself, the oldest first. That would be wrong for a key that two of them have changed: undoing
/// the second would bring back the value of the first. So the preview refuses such a list.
pub(crate) struct Undo {
    ranges: Vec<(RangeInclusive<u64>, Revert)>,
    /// The number of ranges that have ended.
    ended: usize,
    /// The keys of the ranges so far that were changed again, which a later range may have done. `None` after the preview.
    changed_again: Option<BTreeSet<Key>>,
    /// The number of keys that the ranges so far have changed.
    keys: usize,
    /// For several ranges, the preview of one that covers them all. The node judges each request alone, so only this
    /// one tells whether it has the memory for their sum.
    span: Option<(RangeInclusive<u64>, Revert)>,
    /// For one key, the failure if the revisions have not changed it. The user has probably forgotten `--prefix`.
    unchanged_key: Option<Failure>,
}

impl Undo {
    pub(crate) fn new(client: &Client, wanted: KeyFilter<'_>, revisions: &Revisions) -> Self {
        let preview = |range: RangeInclusive<u64>| {
            let undo = client.preview_undo(wanted.key, range.clone());
            (range, if wanted.is_prefix { undo } else { undo.of_one_key() })
        };
        let unchanged_key = (!wanted.is_prefix).then(|| {
            let why = format!("{} did not change the key {:?}", revisions.describe(), wanted.key);
            Failure::new(Exit::NotFound, why).hint("for all keys that begin with it, add --prefix")
        });
        let span = match revisions.ranges() {
            [first, .., last] => Some(preview(*first.start()..=*last.end())),
            _ => None,
        };
        let ranges = revisions.ranges().iter().cloned().map(preview).collect();
        Self { ranges, ended: 0, changed_again: Some(BTreeSet::new()), keys: 0, span, unchanged_key }
    }
}

/// The node's own hints are about its parameters, which the user has not typed.
fn explain(error: Error, range: &RangeInclusive<u64>) -> PartError {
    let before = range.start() - 1;
    let hint = match &error {
        _ if error.cause() == Some(Cause::FutureRevision) => {
            "`bellwether history` with --prefix lists the revisions".to_owned()
        }
        Error::Compacted { .. } => format!(
            "the undo needs the state at revision {before}, which only a backup has now. `--from BACKUP` instead of --only also undoes later changes, so try it with --dry-run"
        ),
        _ => return error.into(),
    };
    PartError::from(error).hint(hint)
}

fn changed_twice(key: &Key) -> PartError {
    let key = output::cell(&key.to_string()).into_owned();
    let failure = Failure::usage(format!(
        "{key} was changed in more than one of these ranges, so nothing was reverted"
    ));
    failure
        .hint("one range that covers them also undoes the revisions in between, so try it with --dry-run")
        .into()
}

impl Parts for Undo {
    const AFTER_COMPACTION: &str = Revert::AFTER_COMPACTION;

    async fn next(&mut self) -> Result<Option<Vec<Difference>>, PartError> {
        while let Some((range, revert)) = self.ranges.get_mut(self.ended) {
            let known = revert.already_reverted().len();
            let Some(part) = revert.next().await.map_err(|error| explain(error, range))? else {
                self.ended += 1;
                continue;
            };

            if let Some(changed_again) = &mut self.changed_again {
                let reverted = &revert.already_reverted()[known..];
                if let Some(key) =
                    part.iter().map(|it| &it.key).chain(reverted).find(|key| changed_again.contains(key))
                {
                    return Err(changed_twice(key));
                }
                let conflicts = part.iter().filter(|it| it.action == RevertAction::Conflict);
                changed_again.extend(conflicts.map(|it| &it.key).chain(reverted).cloned());
            }
            self.keys += part.len();
            return Ok(Some(part));
        }

        let is_unchanged = self.keys == 0 && self.already_reverted() == 0 && self.places() == 0;
        if let Some(failure) = self.unchanged_key.take().filter(|_| is_unchanged) {
            return Err(failure.into());
        }
        if let Some((range, span)) = self.span.as_mut().filter(|_| self.keys > FEW_KEYS) {
            span.next().await.map_err(|error| explain(error, range))?;
        }
        Ok(None)
    }

    fn since(&self) -> Option<u64> {
        self.ranges.last().map(|(range, _)| *range.end())
    }

    fn places(&self) -> u64 {
        self.ranges.iter().map(|(_, revert)| revert.places()).sum()
    }

    fn already_reverted(&self) -> u64 {
        self.ranges.iter().map(|(_, revert)| revert.already_reverted().len() as u64).sum()
    }

    fn confirm(self) -> Self {
        let ranges = self.ranges.into_iter().map(|(range, revert)| (range, revert.confirm()));
        Self {
            ranges: ranges.collect(),
            ended: 0,
            changed_again: None,
            keys: 0,
            span: None,
            unchanged_key: None,
        }
    }
}
