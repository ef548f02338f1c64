//! Values in the form in which Go's flags have them.

/// Parses `true`, `1`, `f` and the like.
pub fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// The units of durations, in milliseconds.
const UNITS: [(&str, f64); 8] = [
    ("ns", 1e-6),
    ("us", 1e-3),
    ("µs", 1e-3),
    ("μs", 1e-3),
    ("ms", 1.0),
    ("s", 1e3),
    ("m", 60e3),
    ("h", 3600e3),
];

/// Parses a duration such as `1h30m`, `1.5s` or `0`, in milliseconds. Negative durations are invalid.
pub fn milliseconds(text: &str) -> Option<u64> {
    let (mut rest, mut sum) = (text, 0.0);
    while !rest.is_empty() && text != "0" {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let end = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(end);
        let (_, ms) = UNITS.iter().find(|(name, _)| *name == unit)?;
        sum += number.parse::<f64>().ok()? * ms;
        rest = after;
    }
    (!text.is_empty()).then_some(sum.round() as u64)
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
            ("5 s", None),
            ("1d", None),
            ("1.2.3s", None),
        ] {
            assert_eq!(milliseconds(text), ms, "{text:?}");
        }
    }
}
