//! A point in the history as people type it: a revision, `10 minutes ago`, or a date and time.
//!
//! The node and the command line share this grammar. Only the command line knows the user's time zone, so it converts
//! local times to UTC, and a node refuses them. Ambiguous input is rejected, never guessed.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use chrono::{
    DateTime, FixedOffset, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime, Offset, SecondsFormat,
    TimeZone, Utc,
};

use crate::duration;
use crate::types::Revision;

const FORMS: &str = "write a revision, '10 minutes ago', '2026-01-31 14:30' or 2026-01-31T14:30:00Z";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    Revision(Revision),
    /// Counts from the clock of the node that answers, so the client's clock does not matter.
    Ago(Duration),
    Time(DateTime<Utc>),
}

/// The form that needs no time zone to be parsed again.
impl Display for At {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            At::Revision(revision) => write!(f, "{revision}"),
            At::Ago(time) => write!(f, "{} ago", humantime::format_duration(*time)),
            At::Time(time) => f.write_str(&time.to_rfc3339_opts(SecondsFormat::AutoSi, true)),
        }
    }
}

impl At {
    /// `local` is the zone of times that name none. The error says what is wrong, and what to write instead.
    pub fn parse(text: &str, now: DateTime<Utc>, local: Option<&impl TimeZone>) -> Result<Self, String> {
        let text = text.trim();
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            let revision = text.parse().ok().filter(|revision| *revision > 0);
            return revision
                .map(At::Revision)
                .ok_or_else(|| "a revision is a number from 1 to 2^64-1".to_owned());
        }
        if let Some(seconds) = text.strip_prefix('@') {
            let time = seconds.parse().ok().and_then(|seconds| DateTime::from_timestamp(seconds, 0));
            return time.map(At::Time).ok_or_else(|| "@ needs the whole seconds since 1970".to_owned());
        }
        if let Some(time) = ago(text)? {
            return Ok(At::Ago(time));
        }

        let (day, time, zone) = split(&from_program(text).as_deref().unwrap_or(text).to_lowercase())?;
        let time = match (zone, local) {
            (Some(zone), _) => in_zone(day, time, now, &zone),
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
    if let Ok(time) = NaiveDateTime::parse_from_str(text, "%Y-%m-%dT%H%M%SZ") {
        // chrono would also accept a missing digit. The name is rounded down, so it means the whole second.
        return (text.len() == "2026-01-31T143000Z".len()).then(|| format!("{time}.999 UTC"));
    }

    let mut words = Vec::from_iter(text.split_whitespace());
    let is_year = words.last()?.bytes().all(|byte| byte.is_ascii_digit());
    let zone = words.remove(words.len().checked_sub(1 + usize::from(is_year))?);
    let formats = ["%a %b %d %T %Y", "%a %b %d %r %Y", "%a %d %b %T %Y", "%a %d %b %Y %r", "%a, %d %b %Y %T"];
    let time =
        formats.iter().find_map(|format| NaiveDateTime::parse_from_str(&words.join(" "), format).ok())?;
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
    Date(NaiveDate),
    Today,
    Yesterday,
}

/// Splits lowercase text such as `2026-01-31t14:30z`, `yesterday 14:30` or `14:30:05 +01:00`.
fn split(text: &str) -> Result<(Day, NaiveTime, Option<FixedOffset>), String> {
    let (day, rest) = if let Ok((date, rest)) = NaiveDate::parse_and_remainder(text, "%Y-%m-%d")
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

    let clock = |format| NaiveTime::parse_and_remainder(rest.trim_start(), format).ok();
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

fn offset(zone: &str) -> Result<Option<FixedOffset>, String> {
    let digits = zone.strip_prefix(['+', '-']).map(|digits| digits.replacen(':', "", 1));
    let is_offset =
        |digits: &String| matches!(digits.len(), 2 | 4) && digits.bytes().all(|it| it.is_ascii_digit());
    let offset = match zone {
        "" => return Ok(None),
        "z" | "utc" | "gmt" => Some(Utc.fix()),
        "am" | "pm" => return Err("write the time with 24 hours, such as 14:30".to_owned()),
        _ if zone.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
            let why = "zone names are ambiguous, as CST is in both Chicago and China";
            return Err(format!("{why}; write UTC, or an offset such as +01:00"));
        }
        _ => digits.filter(is_offset).and_then(|digits| format!("{}{digits:0<4}", &zone[..1]).parse().ok()),
    };
    offset.map(Some).ok_or_else(|| "the zone is not valid; write UTC, or an offset such as +01:00".to_owned())
}

fn in_zone(
    day: Day,
    time: NaiveTime,
    now: DateTime<Utc>,
    zone: &impl TimeZone,
) -> Result<DateTime<Utc>, String> {
    let today = now.with_timezone(zone).date_naive();
    let date = match day {
        Day::Date(date) => date,
        Day::Today => today,
        Day::Yesterday => today.pred_opt().unwrap_or(today),
    };
    match zone.from_local_datetime(&date.and_time(time)) {
        MappedLocalTime::Single(time) => Ok(time.to_utc()),
        MappedLocalTime::Ambiguous(one, other) => Err(format!(
            "the time is ambiguous: it occurs twice, because the clocks were set back; add {} or {}",
            one.offset().fix(),
            other.offset().fix()
        )),
        MappedLocalTime::None => {
            Err("the time does not exist, because the clocks were set forward".to_owned())
        }
    }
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
        At::parse(text, "2026-01-31T23:00:00Z".parse().expect("a time"), FixedOffset::east_opt(7200).as_ref())
    }

    #[test]
    fn the_times_that_programs_print_are_accepted() {
        let at = |text| At::parse(text, DateTime::UNIX_EPOCH, None::<&Utc>).map(|at| at.to_string());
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
            ("2026-01-31T12:00:00.25-01:30", "2026-01-31T13:30:00.250Z"),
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
            assert_eq!(At::parse(meant, DateTime::UNIX_EPOCH, None::<&Utc>), Ok(at), "a node reads {meant}");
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
        let at_a_node = At::parse("2026-01-31 12:00", DateTime::UNIX_EPOCH, None::<&Utc>);
        assert!(at_a_node.is_err_and(|why| why.contains("no zone")));
    }
}
