//! Parses values as Go's `flag` package does.

/// Parses `true`, `1`, `f` and the like.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Parses a duration such as `1h30m`, `1.5s` or `0`, rounded to milliseconds. Negative durations are invalid.
pub(crate) fn milliseconds(text: &str) -> Option<u64> {
    let micros = bellwether_base::duration::parse(text)?.as_micros();
    u64::try_from((micros + 500) / 1000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_go_s_units() {
        for (text, ms) in [
            ("0", Some(0)),
            ("0s", Some(0)),
            ("100ms", Some(100)),
            ("1.5s", Some(1500)),
            ("1h30m", Some(5_400_000)),
            ("5000000000ns", Some(5000)),
            ("2µs", Some(0)),
            ("", None),
            ("5", None),
            ("-1s", None),
            (".5s", Some(500)),
            ("5M", None),
            ("1.2.3s", None),
        ] {
            assert_eq!(milliseconds(text), ms, "{text:?}");
        }
    }
}
