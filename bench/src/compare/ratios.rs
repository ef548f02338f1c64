//! Tables that have for each system the median of the rounds, and our ratio to it with the spread of the rounds.

use serde::Serialize;

use crate::number::number;

/// The sentence that explains such a table.
pub const ABOUT: &str = "A ratio is Bellwether's figure divided by the one on its left: the median of the rounds, \
    followed by the lowest and the highest round.";

#[derive(Debug, Serialize)]
pub struct Results<Round> {
    pub name: String,
    pub rounds: Vec<Round>,
}

/// This version is the first of `systems`.
pub fn header<Round>(systems: &[Results<Round>], title: &str) -> String {
    let (ours, others) = systems.split_first().expect("this version is always measured");
    let names: String = others.iter().map(|system| format!(" {} | ratio |", system.name)).collect();
    format!("## {title}\n\n| | {} |{names}\n|---|---:|{}", ours.name, "---:|---:|".repeat(others.len()))
}

/// A system has a figure in all of its rounds, or in none.
pub fn row<Round>(
    systems: &[Results<Round>],
    title: &str,
    decimals: usize,
    figure: impl Fn(&Round) -> Option<f64>,
) -> Vec<String> {
    let values = |system: &Results<Round>| system.rounds.iter().filter_map(&figure).collect::<Vec<_>>();
    let ours = values(&systems[0]);
    let others = systems[1..].iter().map(values);
    let others = others.flat_map(|theirs| [number(median(&theirs), decimals), ratios(&ours, &theirs)]);
    [title.to_owned(), number(median(&ours), decimals)].into_iter().chain(others).collect()
}

pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    // With an odd number, both are the same one.
    let (lower, upper) = (sorted.len().checked_sub(1)? / 2, sorted.len() / 2);
    Some(sorted[lower].midpoint(sorted[upper]))
}

/// The median and the extremes of the ratios within each round. There is no ratio to 0.
fn ratios(ours: &[f64], theirs: &[f64]) -> String {
    let ratios = ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs);
    let mut ratios: Vec<f64> = ratios.filter(|ratio| ratio.is_finite()).collect();
    ratios.sort_by(f64::total_cmp);
    let middle = number(median(&ratios), 2);
    match ratios[..] {
        [] => middle,
        [_] => format!("**{middle}**"),
        [lowest, .., highest] => format!("**{middle}** ({lowest:.2}–{highest:.2})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_number_lies_between_two_values() {
        assert_eq!(
            [median(&[]), median(&[5.0, 1.0, 3.0]), median(&[4.0, 1.0])],
            [None, Some(3.0), Some(2.5)]
        );
    }
}
