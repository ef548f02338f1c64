//! Parses and checks the query of a request. The table of routes says which parameters a route has, and which
//! values each of them takes.

use std::borrow::Cow;
use std::time::Duration;

use super::params::{LEASE, LIMIT, Param, ParamType, TTL};
use crate::percent;
use crate::reply::error::ApiError;
use crate::reply::lease::LeaseId;
use bellwether_base::duration;

/// Seconds that a lease lives if the client does not say how long, as in etcd's services for locks and
/// elections.
const DEFAULT_TTL_S: i64 = 60;

/// The time to live that a write asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeToLive {
    Seconds(i64),
    /// The key keeps the lease that it has.
    Keep,
}

/// A parsed value of one of the types in [`ParamType`].
#[derive(Debug, PartialEq, Eq)]
enum Value<'a> {
    Text(Cow<'a, str>),
    Flag(bool),
    Number(u64),
    Integer(i64),
    Time(Duration),
    TimeToLive(TimeToLive),
    Lease(LeaseId),
}

/// The parameters that a request has, each with a valid value.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Query<'a> {
    values: Vec<(&'static str, Value<'a>)>,
    warning: Option<String>,
}

/// The value of a parameter, if the request has it.
macro_rules! value {
    ($query:expr, $param:expr, $kind:ident) => {
        $query.values.iter().find(|(name, _)| *name == $param.name).map(|(name, value)| match value {
            Value::$kind(value) => value,
            other => unreachable!("the table gives {name} another type: {other:?}"),
        })
    };
}

impl<'a> Query<'a> {
    /// Parses `query`, which may have each parameter of `known` once, and no others.
    pub(crate) fn parse(query: Option<&'a str>, known: &[Param]) -> Result<Self, ApiError> {
        let mut parsed = Self::default();
        for (name, value) in pairs(query) {
            let param = known.iter().find(|param| param.name == name).ok_or_else(|| unknown(name, known))?;
            if parsed.values.iter().any(|(seen, _)| *seen == name) {
                return Err(ApiError::invalid(format!("the parameter {name} must appear only once")));
            }

            let value = percent::decode(value, true)
                .map_err(|why| ApiError::invalid(format!("the parameter {name}: {why}")))?;
            parsed.warning = parsed.warning.take().or_else(|| warning_about(param, &value));
            parsed.values.push((param.name, Value::parse(param, value)?));
        }
        Ok(parsed)
    }

    /// Says that a valid value probably does not mean what the client intended.
    pub(crate) fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    pub(crate) fn has(&self, param: Param) -> bool {
        self.values.iter().any(|(name, _)| *name == param.name)
    }

    pub(crate) fn text(&self, param: Param) -> Option<&str> {
        value!(self, param, Text).map(|text| &**text)
    }

    /// False if the request does not have it.
    pub(crate) fn flag(&self, param: Param) -> bool {
        self.chosen_flag(param).unwrap_or(false)
    }

    pub(crate) fn chosen_flag(&self, param: Param) -> Option<bool> {
        value!(self, param, Flag).copied()
    }

    pub(crate) fn number(&self, param: Param) -> Option<u64> {
        value!(self, param, Number).copied()
    }

    pub(crate) fn integer(&self, param: Param) -> Option<i64> {
        value!(self, param, Integer).copied()
    }

    pub(crate) fn time(&self, param: Param) -> Option<Duration> {
        value!(self, param, Time).copied()
    }

    pub(crate) fn lease(&self) -> Option<LeaseId> {
        value!(self, LEASE, Lease).copied()
    }

    pub(crate) fn ttl(&self) -> Option<TimeToLive> {
        value!(self, TTL, TimeToLive).copied()
    }

    /// The seconds for a new lease.
    pub(crate) fn ttl_s(&self) -> i64 {
        match self.ttl() {
            Some(TimeToLive::Seconds(ttl_s)) => ttl_s,
            Some(TimeToLive::Keep) | None => DEFAULT_TTL_S,
        }
    }

    pub(crate) fn limit_or(&self, default: usize) -> usize {
        // The bounds of every limit fit any machine.
        self.number(LIMIT).map_or(default, |limit| limit as usize)
    }
}

/// The names and values of a query, still percent-encoded.
pub(crate) fn pairs(query: Option<&str>) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query.into_iter().flat_map(|query| query.split('&')).filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

fn unknown(name: &str, known: &[Param]) -> ApiError {
    let names: Vec<&str> = known.iter().map(|param| param.name).collect();
    let hint = match names[..] {
        [] => "this route has no parameters".to_owned(),
        _ => format!("the parameters of this route are: {}", names.join(", ")),
    };
    // The name keeps its percent-encoding, because it is only shown.
    ApiError::invalid(format!("unknown parameter {name:?}")).with_hint(hint)
}

impl<'a> Value<'a> {
    fn parse(param: &Param, text: Cow<'a, str>) -> Result<Self, ApiError> {
        Ok(match param.takes {
            ParamType::OneOf(choices @ [others @ .., last]) if !choices.contains(&&*text) => {
                return Err(ApiError::invalid(format!(
                    "{} must be {} or {last}",
                    param.name,
                    others.join(", ")
                )));
            }
            ParamType::Text | ParamType::OneOf(_) => Self::Text(text),
            ParamType::Flag => Self::Flag(boolean(param, &text)?),
            ParamType::Number(..) => Self::Number(number(param, &text)?),
            ParamType::Integer => Self::Integer(text.parse().map_err(|_| not_an_integer(param))?),
            ParamType::Time(..) => Self::Time(time(param, &text)?),
            ParamType::TimeToLive | ParamType::TimeToLiveOrKeep => {
                Self::TimeToLive(time_to_live(param, &text)?)
            }
            ParamType::Lease => Self::Lease(text.parse().map_err(ApiError::invalid)?),
        })
    }
}

fn not_an_integer(param: &Param) -> ApiError {
    ApiError::invalid(format!("{} must be a whole number from -2^63 to 2^63-1", param.name))
}

/// Accepts digits only: no sign, no space.
pub(crate) fn digits(value: &str) -> Option<u64> {
    if value.bytes().all(|byte| byte.is_ascii_digit()) { value.parse().ok() } else { None }
}

fn number(param: &Param, value: &str) -> Result<u64, ApiError> {
    let (least, most) = param.takes.bounds();
    let number = digits(value).filter(|number| (least..=most).contains(number));
    number.ok_or_else(|| ApiError::invalid(format!("{} must be a number from {least} to {most}", param.name)))
}

fn boolean(param: &Param, value: &str) -> Result<bool, ApiError> {
    match value {
        "true" | "1" | "" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(ApiError::invalid(format!("{} must be true or false", param.name))),
    }
}

/// Accepts a duration such as `500ms` or `1h30m`, or a plain number of milliseconds.
fn time(param: &Param, value: &str) -> Result<Duration, ApiError> {
    let (least, most) = param.takes.bounds();
    let time = digits(value).map(Duration::from_millis).or_else(|| duration::parse(value));
    let allowed = Duration::from_millis(least)..=Duration::from_millis(most);
    time.filter(|time| allowed.contains(time)).ok_or_else(|| {
        let shown =
            |ms: u64| if ms.is_multiple_of(1000) { format!("{}s", ms / 1000) } else { format!("{ms}ms") };
        let (name, least, most) = (param.name, shown(least), shown(most));
        ApiError::invalid(format!("{name} must be {least} to {most}, such as 2500ms or 30s"))
    })
}

/// A bare number is milliseconds. Returns a warning if it looks like seconds.
fn warning_about(param: &Param, value: &str) -> Option<String> {
    let ParamType::Time(_, most_ms) = param.takes else { return None };
    let (name, number) = (param.name, digits(value).filter(|number| (1..=most_ms / 1000).contains(number))?);
    Some(format!("{name}={number} means {number} milliseconds; for seconds, write {name}={number}s"))
}

/// Parses a time to live, in seconds. It needs a unit, because people mean seconds where other times are milliseconds.
pub(crate) fn seconds_to_live(value: &str) -> Result<i64, ApiError> {
    if digits(value).is_some() {
        let why = format!("ttl needs a unit: write {value}s for seconds, or {value}ms for milliseconds");
        return Err(ApiError::invalid(why));
    }
    time(&TTL, value).map(whole_seconds)
}

fn time_to_live(param: &Param, value: &str) -> Result<TimeToLive, ApiError> {
    if param.takes == ParamType::TimeToLiveOrKeep && value == "keep" {
        return Ok(TimeToLive::Keep);
    }
    seconds_to_live(value).map(TimeToLive::Seconds)
}

/// Leases live for whole seconds, so a part of a second counts as a whole one.
fn whole_seconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis().div_ceil(1000)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::routes::HTTP;
    use crate::routes::params::{self, ACK, FORWARD};

    const ALL: &[Param] = &[
        ACK,
        FORWARD,
        params::TIMEOUT,
        params::MIN_REVISION,
        params::REVISION,
        params::CONSISTENCY,
        params::PREFIX,
        params::LIMIT,
        params::TTL_OR_KEEP,
        params::LEASE,
    ];

    fn ok(query: &str) -> Query<'_> {
        Query::parse(Some(query), ALL).expect(query)
    }

    #[test]
    fn values_are_typed() {
        let query = ok("ack=all&forward&timeout=2s&min_revision=7&prefix=a%2Fb+c");
        assert_eq!(query.text(ACK), Some("all"));
        assert!(query.flag(FORWARD));
        assert_eq!(query.time(params::TIMEOUT), Some(Duration::from_secs(2)));
        assert_eq!(query.number(params::MIN_REVISION), Some(7));
        assert_eq!(query.text(params::PREFIX), Some("a/b c"));
        assert_eq!(ok("timeout=500"), ok("timeout=500ms"));
        assert_eq!(Query::parse(None, &[]).expect("empty"), Query::default());
        assert_eq!(ok("ttl=keep").ttl(), Some(TimeToLive::Keep));
        assert_eq!(ok("ttl=2001ms").ttl(), Some(TimeToLive::Seconds(3)));
        assert_eq!(ok("lease=32695410dcc0ca06").lease(), Some(LeaseId(0x3269_5410_dcc0_ca06)));
    }

    #[test]
    fn a_time_to_live_needs_a_unit() {
        assert_eq!(ok("ttl=1h").ttl(), Some(TimeToLive::Seconds(3600)));
        for bare in ["ttl=3600", "ttl=30000", "ttl=30", "ttl=0", "ttl=2.5"] {
            assert!(Query::parse(Some(bare), ALL).is_err(), "{bare}");
        }
    }

    #[test]
    fn a_bare_number_that_looks_like_seconds_gets_a_warning() {
        assert!(ok("timeout=5").warning().is_some_and(|it| it.ends_with("timeout=5s")));
        for plain in ["ttl=3600s", "timeout=500", "limit=5"] {
            assert_eq!(ok(plain).warning(), None, "{plain}");
        }
    }

    /// The values that the table names must be those that are accepted.
    #[test]
    fn each_parameter_takes_what_the_table_says() {
        for param in HTTP.iter().flat_map(|spec| spec.query) {
            let (least, most) = param.takes.bounds();
            let (good, bad) = match param.takes {
                ParamType::Text => (vec!["a".to_owned()], vec!["%ff".to_owned()]),
                ParamType::Flag => (vec!["true".into(), "false".into(), String::new()], vec!["maybe".into()]),
                ParamType::Lease => (vec!["7fa".into()], vec![String::new(), "0".into(), "lease".into()]),
                ParamType::OneOf(values) => {
                    (values.iter().map(|v| (*v).to_owned()).collect(), vec!["x".into()])
                }
                ParamType::Integer => (
                    vec![i64::MIN.to_string(), i64::MAX.to_string()],
                    vec!["1.5".into(), (i128::from(i64::MAX) + 1).to_string()],
                ),
                ParamType::TimeToLive | ParamType::TimeToLiveOrKeep => {
                    let ms = |numbers: [u64; 2]| numbers.map(|ms| format!("{ms}ms")).to_vec();
                    (ms([least, most]), ms([least - 1, most + 1]))
                }
                ParamType::Number(..) | ParamType::Time(..) => {
                    let above = u128::from(most) + 1;
                    let below = i128::from(least) - 1;
                    (vec![least.to_string(), most.to_string()], vec![above.to_string(), below.to_string()])
                }
            };
            for (values, accepted) in [(good, true), (bad, false)] {
                for value in values {
                    let query = format!("{}={value}", param.name);
                    assert_eq!(Query::parse(Some(&query), &[*param]).is_ok(), accepted, "{query}");
                }
            }
        }
    }

    #[test]
    fn nonsense_is_refused() {
        for bad in [
            "ack=most",
            "ack",
            "timeout=0",
            "timeout=-1",
            "timeout=61s",
            "timeout=s",
            "timeout=99999999999999999999s",
            "min_revision=+1",
            "min_revision=1.5",
            "revision=0",
            "limit=18446744073709551616",
            "limit=0",
            "limit=10001",
            "ttl=1s",
            "ttl=never",
            "forward=maybe",
            "ack=all&ack=all",
            "since=1",
            "prefix=%zz",
        ] {
            assert!(Query::parse(Some(bad), ALL).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_unknown_parameter_names_the_known_ones() {
        let error = Query::parse(Some("forwrd=true"), &[FORWARD, ACK]).expect_err("misspelt");
        assert!(error.hint().is_some_and(|hint| hint.contains("forward, ack")));
    }

    proptest! {
        #[test]
        fn never_panics(query in ".{0,60}") {
            let _ = Query::parse(Some(&query), ALL);
        }

        #[test]
        fn numbers_survive(n in any::<u64>()) {
            let query = format!("min_revision={n}");
            prop_assert_eq!(ok(&query).number(params::MIN_REVISION), Some(n));
        }
    }
}
