//! The value of `revert --only`, which `import` prints.

use std::fmt::{self, Display, Formatter};
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::cli::ui::output::{self, shell};

/// The revision of the first write to an empty store.
const FIRST_WRITE: u64 = 2;

/// Revisions as users write them: `106`, `106..108` or `106,108..110`. The ranges ascend, and do not touch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Revisions(Vec<RangeInclusive<u64>>);

impl Revisions {
    pub(crate) fn ranges(&self) -> &[RangeInclusive<u64>] {
        &self.0
    }

    /// Such as `revision 106` or `revisions 106..108`.
    pub(crate) fn describe(&self) -> String {
        match self.ranges() {
            [one] if one.start() == one.end() => format!("revision {self}"),
            _ => format!("revisions {self}"),
        }
    }
}

impl FromIterator<RangeInclusive<u64>> for Revisions {
    fn from_iter<I: IntoIterator<Item = RangeInclusive<u64>>>(ranges: I) -> Self {
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_by_key(|range| *range.start());
        ranges.dedup_by(|later, earlier| {
            let touches = *later.start() <= earlier.end().saturating_add(1);
            if touches {
                *earlier = *earlier.start()..=*earlier.end().max(later.end());
            }
            touches
        });
        Self(ranges)
    }
}

impl FromStr for Revisions {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.split(',').map(parse_range).collect()
    }
}

fn parse_range(text: &str) -> Result<RangeInclusive<u64>, &'static str> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first), Ok(last)) if first > last => {
            Err("a range begins with its older revision, as in 106..108")
        }
        (Ok(..FIRST_WRITE), Ok(_)) => Err("the first change has revision 2"),
        (Ok(first), Ok(last)) => Ok(first..=last),
        _ => Err("expected a revision such as 106, a range such as 106..108, or a list such as 106,108"),
    }
}

impl Display for Revisions {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ranges = self.0.iter().map(|range| match (range.start(), range.end()) {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}..{last}"),
        });
        f.write_str(&ranges.collect::<Vec<_>>().join(","))
    }
}

/// Prints the command that undoes these revisions of a prefix.
pub(crate) fn note_undo(revisions: &Revisions, prefix: &str) {
    let keys = match prefix {
        "" | "/" => format!("--prefix {} --all --only {revisions}", shell::word(prefix)),
        _ if prefix.starts_with('-') => format!("--prefix --only {revisions} -- {}", shell::word(prefix)),
        _ => format!("--prefix {} --only {revisions}", shell::word(prefix)),
    };
    output::note(format_args!(
        "note: this run wrote {}. To undo it, run `bellwether revert {keys}`",
        revisions.describe()
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_are_sorted_and_joined() {
        for (typed, meant) in
            [("7", "7"), ("7..9", "7..9"), ("9, 7,8", "7..9"), ("12,7..10,8..9", "7..10,12")]
        {
            assert_eq!(typed.parse::<Revisions>().map(|it| it.to_string()).as_deref(), Ok(meant));
        }
        for typed in ["", "1", "0..5", "9..7", "7..", "7-9", "7.1", "7,"] {
            assert!(typed.parse::<Revisions>().is_err(), "{typed}");
        }
    }
}
