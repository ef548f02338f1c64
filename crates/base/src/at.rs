//! A point in the history as people type it: a revision, `10 minutes ago`, or a date and time.
//!
//! The node and the command line share this grammar. Only the command line knows the user's time zone, so it converts
//! local times to UTC, and a node refuses them. Ambiguous input is rejected, never guessed.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use crate::duration;
use crate::types::Revision;

const FORMS: &str = "write a revision, '10 minutes ago', '2026-01-31 14:30' or 2026-01-31T14:30:00Z";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    Revision(Revision),
    /// Counts from the clock of the node that answers, so the client's clock does not matter.
    Ago(Duration),
    Time(Timestamp),
}

/// The form that needs no time zone to be parsed again.
impl Display for At {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            At::Revision(revision) => write!(f, "{revision}"),
            At::Ago(time) => write!(f, "{} ago", duration::format(*time)),
            At::Time(time) => write!(f, "{time}"),
        }
    }
}

impl At {
    /// `local` is the zone of times that name none. The error says what is wrong, and what to write instead.
    pub fn parse(text: &str, now: Timestamp, local: Option<&TimeZone>) -> Result<Self, String> {
        let text = text.trim();
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            let revision = text.parse().ok().filter(|revision| *revision > 0);
            return revision
                .map(At::Revision)
                .ok_or_else(|| "a revision is a number from 1 to 2^64-1".to_owned());
        }
        if let Some(seconds) = text.strip_prefix('@') {
            let time = seconds.parse().ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
            return time.map(At::Time).ok_or_else(|| "@ needs the whole seconds since 1970".to_owned());
        }
        if let Some(time) = ago(text)? {
            return Ok(At::Ago(time));
        }

        let (day, time, zone) = split(&from_program(text).as_deref().unwrap_or(text).to_lowercase())?;
        let time = match (zone, local) {
            (Some(zone), _) => in_zone(day, time, now, &zone.to_time_zone()),
            (None, Some(local)) => in_zone(day, time, now, local),
            (None, None) => {
                Err("the time has no zone; add Z for UTC, or an offset such as +01:00".to_owned())
            }
        };
        time.map(At::Time)
    }
}

/// Rewrites the time in the name of a backup, or the output of `date` or `date -R`, as a person would type it.
fn from_program(text: &str) -> Option<String> {
    if let Ok(time) = DateTime::strptime("%Y-%m-%dT%H%M%SZ", text) {
        // jiff would also accept a missing digit. The name is rounded down, so it means the whole second.
        return (text.len() == "2026-01-31T143000Z".len()).then(|| format!("{time}.999 UTC"));
    }

    let mut words = Vec::from_iter(text.split_whitespace());
    let is_year = words.last()?.bytes().all(|byte| byte.is_ascii_digit());
    let zone = words.remove(words.len().checked_sub(1 + usize::from(is_year))?);
    let formats = [
        "%a %b %d %T %Y",
        "%a %b %d %I:%M:%S %p %Y",
        "%a %d %b %T %Y",
        "%a %d %b %Y %I:%M:%S %p",
        "%a, %d %b %Y %T",
    ];
    let time = formats.iter().find_map(|format| DateTime::strptime(format, words.join(" ")).ok())?;
    Some(format!("{time} {zone}"))
}

/// Parses `now`, `10 minutes ago`, `an hour ago` or `1h30m`.
fn ago(text: &str) -> Result<Option<Duration>, String> {
    let lower = text.to_lowercase();
    if lower == "now" {
        return Ok(Some(Duration::ZERO));
    }
    let span = lower.strip_suffix("ago").unwrap_or(&lower);
    let one = span.strip_prefix("a ").or(span.strip_prefix("an ")).map(|unit| format!("1{unit}"));
    let Some(time) = duration::parse(one.as_deref().unwrap_or(span).trim()) else { return Ok(None) };
    if text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M") {
        return Err("M is ambiguous: it can mean minutes or months; write the word".to_owned());
    }
    Ok(Some(time))
}

enum Day {
    Date(Date),
    Today,
    Yesterday,
}

/// Splits lowercase text such as `2026-01-31t14:30z`, `yesterday 14:30` or `14:30:05 +01:00`.
fn split(text: &str) -> Result<(Day, Time, Option<Offset>), String> {
    let (day, rest) = if let Some((date, rest)) = beginning("%Y-%m-%d", text)
        && let Ok(date) = date.to_date()
        && text.find('-') == Some("2026".len())
    {
        (Day::Date(date), rest.strip_prefix('t').unwrap_or(rest))
    } else if let Some(rest) = text.strip_prefix("yesterday") {
        (Day::Yesterday, rest)
    } else {
        (Day::Today, text.strip_prefix("today").unwrap_or(text))
    };
    if rest.is_empty() && !text.is_empty() {
        return Err(
            "a day is ambiguous: it can mean its beginning or its end; add a time such as 14:30".to_owned()
        );
    }

    let clock = |format| {
        let (time, zone) = beginning(format, rest.trim_start())?;
        Some((time.to_time().ok()?, zone))
    };
    let Some((time, zone)) = clock("%H:%M:%S%.f").or_else(|| clock("%H:%M")) else {
        let numbers: Vec<&str> = text.split(' ').next().unwrap_or_default().split(['/', '.', '-']).collect();
        return Err(match numbers[..] {
            [first, _, _] if first.len() <= 2 && first.parse::<u8>().is_ok() => {
                "the date is ambiguous: the day or the month can come first; write it as 2026-01-31"
                    .to_owned()
            }
            _ => format!("this is no valid time or revision; {FORMS}"),
        });
    };
    Ok((day, time, offset(zone.trim())?))
}

/// Parses the beginning of the text, and returns the rest too.
fn beginning<'a>(format: &str, text: &'a str) -> Option<(BrokenDownTime, &'a str)> {
    let (parsed, length) = BrokenDownTime::parse_prefix(format, text).ok()?;
    Some((parsed, text.get(length..)?))
}

fn offset(zone: &str) -> Result<Option<Offset>, String> {
    let offset = match zone {
        "" => return Ok(None),
        "z" | "utc" | "gmt" => Some(Offset::UTC),
        "am" | "pm" => return Err("write the time with 24 hours, such as 14:30".to_owned()),
        _ if zone.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
            let why = "zone names are ambiguous, as CST is in both Chicago and China";
            return Err(format!("{why}; write UTC, or an offset such as +01:00"));
        }
        _ => ["%z", "%:::z"].iter().find_map(|format| BrokenDownTime::parse(format, zone).ok()?.offset()),
    };
    let offset = offset.filter(|offset| offset.seconds().abs() < 24 * 3600);
    offset.map(Some).ok_or_else(|| "the zone is not valid; write UTC, or an offset such as +01:00".to_owned())
}

fn in_zone(day: Day, time: Time, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, String> {
    let today = zone.to_datetime(now).date();
    let date = match day {
        Day::Date(date) => date,
        Day::Today => today,
        Day::Yesterday => today.yesterday().unwrap_or(today),
    };
    let time = zone.to_ambiguous_timestamp(date.to_datetime(time));
    match time.offset() {
        AmbiguousOffset::Unambiguous { .. } => time.unambiguous().map_err(|error| error.to_string()),
        AmbiguousOffset::Fold { before, after } => Err(format!(
            "the time is ambiguous: it occurs twice, because the clocks were set back; add {before} or {after}"
        )),
        AmbiguousOffset::Gap { .. } => {
            Err("the time does not exist, because the clocks were set forward".to_owned())
        }
    }
}

/// A stored time, in milliseconds since 1970. A wrong clock may have stored one beyond the year 9999.
pub fn timestamp(time_ms: u64) -> Timestamp {
    time_ms.try_into().ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
}

/// Formats a stored time as RFC 3339, rounded down to seconds.
pub fn format_time(time_ms: u64) -> String {
    format!("{:.0}", timestamp(time_ms))
}

/// Names the revision that was found for the time `asked`, with its own time.
pub fn describe_revision(
    asked: Option<&str>,
    revision: u64,
    time: Option<String>,
    earliest_revision: u64,
) -> String {
    let written = time.map(|time| format!(", written at {time}")).unwrap_or_default();
    let asked = asked.map(|asked| format!("{asked} is ")).unwrap_or_default();
    let mut note = format!("note: {asked}revision {revision}{written}");
    if earliest_revision < revision {
        note += &format!(
            "\nnote: recorded times are not exact, so this may include changes from just after that time; \
             --at {earliest_revision} includes none"
        );
    }
    note
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In a zone that is two hours ahead, it is already February.
    fn parse(text: &str) -> Result<At, String> {
        At::parse(
            text,
            "2026-01-31T23:00:00Z".parse().expect("a time"),
            Some(&jiff::tz::offset(2).to_time_zone()),
        )
    }

    #[test]
    fn the_times_that_programs_print_are_accepted() {
        let at = |text| At::parse(text, Timestamp::UNIX_EPOCH, None).map(|at| at.to_string());
        for text in [
            "Sat Jan  3 14:30:05 UTC 2026",
            "Sat Jan  3 02:30:05 PM UTC 2026",
            "Sat  3 Jan 14:30:05 GMT 2026",
            "Sat, 03 Jan 2026 15:30:05 +0100",
        ] {
            assert_eq!(at(text).as_deref(), Ok("2026-01-03T14:30:05Z"), "{text}");
        }
        assert!(at("Sat Jan  3 14:30:05 CST 2026").is_err_and(|why| why.contains("ambiguous")));
        assert_eq!(at("2026-01-03T143005Z").as_deref(), Ok("2026-01-03T14:30:05.999Z"));
        assert!(at("2026-01-03T14305Z").is_err());
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, meant) in [
            ("42", "42"),
            ("now", "0s ago"),
            ("10 minutes ago", "10m ago"),
            ("10 Minutes Ago", "10m ago"),
            ("an hour ago", "1h ago"),
            ("1 hour 30 min ago", "1h 30m ago"),
            ("90s", "1m 30s ago"),
            ("2 days ago", "2days ago"),
            ("@1769860800", "2026-01-31T12:00:00Z"),
            ("2026-01-31T12:00:00Z", "2026-01-31T12:00:00Z"),
            ("2026-01-31T12:00:00.25-01:30", "2026-01-31T13:30:00.25Z"),
            ("2026-01-31 12:00:00 +0100", "2026-01-31T11:00:00Z"),
            ("2026-01-31 12:00+01", "2026-01-31T11:00:00Z"),
            ("2026-01-31 12:00 UTC", "2026-01-31T12:00:00Z"),
            ("2026-01-31 12:00", "2026-01-31T10:00:00Z"),
            ("2026-01-31T12:00:05", "2026-01-31T10:00:05Z"),
            ("0:30", "2026-01-31T22:30:00Z"),
            ("today 14:30Z", "2026-01-31T14:30:00Z"),
            ("yesterday 14:30", "2026-01-31T12:30:00Z"),
        ] {
            let at = parse(text).expect(text);
            assert_eq!(at.to_string(), meant, "{text}");
            assert_eq!(At::parse(meant, Timestamp::UNIX_EPOCH, None), Ok(at), "a node reads {meant}");
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        for (text, cause) in [
            ("5M ago", "minutes or months"),
            ("2026-01-31", "its beginning or its end"),
            ("yesterday", "its beginning or its end"),
            ("03/04/2026 12:00", "the day or the month"),
            ("03-04-26 12:00", "the day or the month"),
            ("2026-01-31 12:00 CST", "zone names"),
            ("2026-01-31 2:00 pm", "24 hours"),
            ("2026-01-31 12:00 +1", "zone is not valid"),
            ("2026-02-30 12:00", "no valid time"),
            ("in 10 minutes", "no valid time"),
            ("", "no valid time"),
            ("0", "from 1"),
        ] {
            assert!(parse(text).is_err_and(|why| why.contains(cause)), "{text}: {:?}", parse(text));
        }
        let at_a_node = At::parse("2026-01-31 12:00", Timestamp::UNIX_EPOCH, None);
        assert!(at_a_node.is_err_and(|why| why.contains("no zone")));
    }
}
