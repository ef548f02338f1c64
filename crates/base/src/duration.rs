//! Durations as people type them, such as `90s` or `1h 30m`. Settings, commands, HTTP and etcd's flags all use this
//! parser.

use std::time::Duration;

use jiff::civil::{Date, date};
use jiff::fmt::friendly::{SpanParser, SpanPrinter};

/// From this day on, a month has 30 days and a year 365.
const START: Date = date(2001, 4, 1);

/// Returns `None` if the text is not a duration.
pub fn parse(text: &str) -> Option<Duration> {
    match text.trim() {
        "0" => Some(Duration::ZERO),
        // jiff would take a time of day for a duration.
        text if text.contains(':') => None,
        text => SpanParser::new().parse_span(text).ok()?.to_duration(START).ok()?.try_into().ok(),
    }
}

/// The form that [`parse`] reads, such as `1h 30m`.
pub fn format(duration: Duration) -> String {
    SpanPrinter::new().unsigned_duration_to_string(&duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_spans_are_read() {
        let day = 86_400_000;
        let spans = [("0", 0), ("1h30m", 5_400_000), (" 2 min 1.5s ", 121_500), ("1s 2000µs", 1002)];
        for (text, millis) in spans.into_iter().chain([("7d", 7 * day), ("1 month", 30 * day)]) {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
        let too_long = format!("{}s", u64::MAX);
        for text in
            ["", "5", "5M", ".s", "1..5s", "1h30", "s", "-1s", "1s ago", "14:30:05", "1é2s", &too_long]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
