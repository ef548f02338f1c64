//! Durations as people type them, such as `90s` or `1h 30m`. Settings, commands, HTTP and etcd's flags all use this
//! parser.

use std::time::Duration;

/// Returns `None` if the string is not a duration, or if it overflows a [`Duration`]. That includes `5M`, which would be
/// five months, and is more often a mistake for five minutes.
///
/// jiff's parser would read `3,600s` as 3.6 seconds, and has no fixed length for a month.
#[expect(clippy::disallowed_methods, reason = "this is the guard around it")]
pub fn parse(text: &str) -> Option<Duration> {
    let text = Some(from_go(text)).filter(|text| !text.contains('M'))?;
    // humantime panics if its terms add up to just beyond the longest duration. A single term cannot do that.
    let add = |sum: Duration, term| sum.checked_add(humantime::parse_duration(term).ok()?);
    terms(&text).try_fold(Duration::ZERO, add)?;
    humantime::parse_duration(&text).ok()
}

/// The form that [`parse`] reads, such as `1h 30m`.
pub fn format(duration: Duration) -> String {
    humantime::format_duration(duration).to_string()
}

/// Rewrites the spellings that only Go has: `.5s`, `5.s`, and a Greek mu instead of the micro sign.
fn from_go(text: &str) -> String {
    let mut usual = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        let follows_digit = usual.ends_with(|it: char| it.is_ascii_digit());
        let next = chars.peek();
        match char {
            '.' if follows_digit && next.is_some_and(|it| it.is_alphabetic()) => {}
            '.' if !follows_digit && next.is_some_and(char::is_ascii_digit) => usual.push_str("0."),
            '\u{3bc}' => usual.push('\u{b5}'),
            _ => usual.push(char),
        }
    }
    usual
}

/// Splits the text before each number that follows a unit.
fn terms(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let unit = rest.find(char::is_alphabetic)?;
        let end = rest[unit..].find(|c: char| c.is_ascii_digit()).map_or(rest.len(), |number| unit + number);
        let term;
        (term, rest) = rest.split_at(end);
        Some(term)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_spans_are_read() {
        for (text, millis) in [("0", 0), ("1h30m", 5_400_000), (" 2 min 1.5s ", 121_500), ("1s 2000µs", 1002)]
        {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
        assert_eq!(parse("1m.5s"), parse("60.s 500000\u{3bc}s"));
        assert_eq!(parse(".5s"), Some(Duration::from_millis(500)));
        for text in ["", "5", "5M", "3,600s", ".s", "1..5s", "1h30", "s", "-1s", "1s,2s", "1é2s"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn no_sum_near_the_longest_duration_panics() {
        let most = format!("{}s", u64::MAX);
        let terms =
            [&most, "18446744073709551614s", "1s", "1000ms", "500ms", "0.5s", "1000000000ns", "1ns", "1", ""];
        for (a, b, c) in terms.iter().flat_map(|a| terms.iter().flat_map(move |b| terms.map(|c| (a, b, c)))) {
            let text = format!("{a}{b} {c}");
            assert!(parse(&text).is_none_or(|span| !span.is_zero()), "{text}");
        }
        assert_eq!(parse(&format!("{most}1000ms")), None);
        assert_eq!(parse(&format!("{most}999ms")), Some(Duration::new(u64::MAX, 999_000_000)));
    }
}
