//! Parses and checks query parameters. The table of routes says which parameters a route has, and which
//! values each of them takes.

use std::borrow::Cow;
use std::time::Duration;

use http::request::Parts;

use super::error::ApiError;
use super::leases::LeaseId;
use super::percent;
use crate::routes::Route;
use crate::routes::params::{Param, Takes};
use bellwether_base::types::{Ack, Consistency, Revision};

/// The time to live that a write asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeToLive {
    Seconds(i64),
    /// The key keeps the lease that it has.
    Keep,
}

/// All parameters of all routes. A missing parameter is `None` or false.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Params<'a> {
    pub ack: Option<Ack>,
    pub consistency: Consistency,
    pub min_revision: Option<Revision>,
    pub revision: Option<Revision>,
    pub forward: bool,
    pub redirect: bool,
    pub timeout: Option<Duration>,
    pub limit: Option<usize>,
    pub since: Option<Revision>,
    pub after: Option<Revision>,
    pub before: Option<Revision>,
    pub by: Option<i64>,
    pub wait: Option<Duration>,
    pub ttl: Option<TimeToLive>,
    pub lease: Option<LeaseId>,
    pub keys_only: bool,
    pub excerpts: bool,
    pub initial: bool,
    pub all: bool,
    pub at: Option<Cow<'a, str>>,
    pub cursor: Option<Cow<'a, str>>,
    pub key: Option<Cow<'a, str>>,
    pub prefix: Option<Cow<'a, str>>,
    pub start: Option<Cow<'a, str>>,
    pub end: Option<Cow<'a, str>>,
    pub to: Option<Cow<'a, str>>,
    pub url: Option<Cow<'a, str>>,
    pub replaces: Option<Cow<'a, str>>,
    pub learner: bool,
    pub voter: bool,
}

/// Parses `query`, which may have each parameter of `known` once, and no others.
pub fn parse<'a>(query: Option<&'a str>, known: &[Param]) -> Result<Params<'a>, ApiError> {
    let mut params = Params::default();
    let mut seen: Vec<&str> = Vec::new();
    for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let param = known.iter().find(|param| param.name == name).ok_or_else(|| unknown(name, known))?;
        if seen.contains(&name) {
            return Err(ApiError::invalid(format!("the parameter {name} must appear only once")));
        }
        seen.push(name);
        let value = percent::decode(value, true)
            .map_err(|why| ApiError::invalid(format!("the parameter {name}: {why}")))?;
        params.set(param, value)?;
    }
    Ok(params)
}

/// All values of a parameter that may appear several times, as in etcd's health checks.
pub fn all<'a>(parts: &'a Parts, name: &str) -> Vec<&'a str> {
    let pairs = parts.uri.query().unwrap_or_default().split('&');
    let named = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    named.filter(|(given, _)| *given == name).map(|(_, value)| value).collect()
}

/// The parameter in the path of a request: the rest of the path, decoded once.
pub fn in_path(parts: &Parts, route: Route) -> Result<Cow<'_, str>, ApiError> {
    let rest = parts.uri.path().strip_prefix(route.surface().prefix()).unwrap_or_default();
    percent::decode(rest, false).map_err(|why| ApiError::invalid(format!("the path: {why}")))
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

impl<'a> Params<'a> {
    fn set(&mut self, param: &Param, value: Cow<'a, str>) -> Result<(), ApiError> {
        match param.name {
            "ack" => self.ack = Some(ack(&value)?),
            "after" => self.after = Some(number(param, &value)?),
            "all" => self.all = boolean(param, &value)?,
            "at" => self.at = Some(value),
            "before" => self.before = Some(number(param, &value)?),
            "by" => self.by = Some(value.parse().map_err(|_| not_an_integer(param))?),
            "consistency" => self.consistency = consistency(&value)?,
            "cursor" => self.cursor = Some(value),
            "end" => self.end = Some(value),
            "excerpts" => self.excerpts = boolean(param, &value)?,
            "forward" => self.forward = boolean(param, &value)?,
            "initial" => self.initial = boolean(param, &value)?,
            "key" => self.key = Some(value),
            "keys_only" => self.keys_only = boolean(param, &value)?,
            "learner" => self.learner = boolean(param, &value)?,
            "lease" => self.lease = Some(value.parse().map_err(ApiError::invalid)?),
            "limit" => self.limit = Some(number(param, &value)?),
            "min_revision" => self.min_revision = Some(number(param, &value)?),
            "prefix" => self.prefix = Some(value),
            "redirect" => self.redirect = boolean(param, &value)?,
            "replaces" => self.replaces = Some(value),
            "revision" => self.revision = Some(number(param, &value)?),
            "since" => self.since = Some(number(param, &value)?),
            "start" => self.start = Some(value),
            "timeout" => self.timeout = Some(time(param, &value)?),
            "to" => self.to = Some(value),
            "ttl" => self.ttl = Some(time_to_live(param, &value)?),
            "url" => self.url = Some(value),
            "voter" => self.voter = boolean(param, &value)?,
            "wait" => self.wait = Some(time(param, &value)?),
            name => return Err(unknown(name, &[])),
        }
        Ok(())
    }
}

fn ack(value: &str) -> Result<Ack, ApiError> {
    let all = [Ack::Leader, Ack::Quorum, Ack::All];
    let found = all.into_iter().find(|ack| ack.as_str() == value);
    found.ok_or_else(|| ApiError::invalid("ack must be leader, quorum or all"))
}

fn consistency(value: &str) -> Result<Consistency, ApiError> {
    match value {
        "local" => Ok(Consistency::Local),
        "linearizable" => Ok(Consistency::Linearizable),
        "stale" => Ok(Consistency::Stale),
        _ => Err(ApiError::invalid("consistency must be local, linearizable or stale")),
    }
}

fn not_an_integer(param: &Param) -> ApiError {
    ApiError::invalid(format!("{} must be a whole number from -2^63 to 2^63-1", param.name))
}

/// Accepts digits only: no sign, no space.
pub fn digits(value: &str) -> Option<u64> {
    if value.bytes().all(|byte| byte.is_ascii_digit()) { value.parse().ok() } else { None }
}

fn number<T: TryFrom<u64>>(param: &Param, value: &str) -> Result<T, ApiError> {
    let (least, most) = param.takes.bounds();
    let number = digits(value).filter(|number| (least..=most).contains(number));
    number
        .and_then(|number| T::try_from(number).ok())
        .ok_or_else(|| ApiError::invalid(format!("{} must be a number from {least} to {most}", param.name)))
}

fn boolean(param: &Param, value: &str) -> Result<bool, ApiError> {
    match value {
        "true" | "1" | "" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(ApiError::invalid(format!("{} must be true or false", param.name))),
    }
}

/// Accepts `500ms`, `2s`, or a plain number of milliseconds.
fn time(param: &Param, value: &str) -> Result<Duration, ApiError> {
    let (least, most) = param.takes.bounds();
    let (number, unit_ms) = match value.strip_suffix("ms") {
        Some(number) => (number, 1),
        None => value.strip_suffix('s').map_or((value, 1), |number| (number, 1000)),
    };
    let millis = digits(number).and_then(|count| count.checked_mul(unit_ms));
    let allowed = millis.filter(|millis| (least..=most).contains(millis));
    allowed.map(Duration::from_millis).ok_or_else(|| {
        let shown =
            |ms: u64| if ms.is_multiple_of(1000) { format!("{}s", ms / 1000) } else { format!("{ms}ms") };
        let (name, least, most) = (param.name, shown(least), shown(most));
        ApiError::invalid(format!(
            "{name} must be {least} to {most}, such as 2500ms, 30s or 2500 (milliseconds)"
        ))
    })
}

/// Leases live for whole seconds, so a part of a second counts as a whole one.
fn time_to_live(param: &Param, value: &str) -> Result<TimeToLive, ApiError> {
    if param.takes == Takes::TimeToLiveOrKeep && value == "keep" {
        return Ok(TimeToLive::Keep);
    }
    let seconds = time(param, value)?.as_millis().div_ceil(1000);
    Ok(TimeToLive::Seconds(i64::try_from(seconds).unwrap_or(i64::MAX)))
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

    fn ok(query: &str) -> Params<'_> {
        parse(Some(query), ALL).expect(query)
    }

    #[test]
    fn values_are_typed() {
        let params = ok("ack=all&forward&timeout=2s&min_revision=7&consistency=linearizable&prefix=a%2Fb+c");
        assert_eq!(params.ack, Some(Ack::All));
        assert!(params.forward);
        assert_eq!(params.timeout, Some(Duration::from_secs(2)));
        assert_eq!(params.min_revision, Some(7));
        assert_eq!(params.consistency, Consistency::Linearizable);
        assert_eq!(params.prefix.as_deref(), Some("a/b c"));
        assert_eq!(ok("timeout=500").timeout, ok("timeout=500ms").timeout);
        assert_eq!(parse(None, &[]).expect("empty"), Params::default());
        assert_eq!(ok("ttl=keep").ttl, Some(TimeToLive::Keep));
        assert_eq!(ok("ttl=2001ms").ttl, Some(TimeToLive::Seconds(3)));
        assert_eq!(ok("lease=32695410dcc0ca06").lease, Some(LeaseId(0x3269_5410_dcc0_ca06)));
    }

    /// The values that the table names must be those that are accepted.
    #[test]
    fn each_parameter_takes_what_the_table_says() {
        // Health checks read these by themselves, because etcd's may appear several times.
        let is_read_here = |param: &&Param| !["verbose", "exclude", "serializable"].contains(&param.name);
        for param in HTTP.iter().flat_map(|surface| surface.query).filter(is_read_here) {
            let (least, most) = param.takes.bounds();
            let (good, bad) = match param.takes {
                Takes::Text => (vec!["a".to_owned()], vec!["%ff".to_owned()]),
                Takes::Flag => (vec!["true".into(), "false".into(), String::new()], vec!["maybe".into()]),
                Takes::Lease => (vec!["7fa".into()], vec![String::new(), "0".into(), "lease".into()]),
                Takes::OneOf(values) => (values.iter().map(|v| (*v).to_owned()).collect(), vec!["x".into()]),
                Takes::Integer => (
                    vec![i64::MIN.to_string(), i64::MAX.to_string()],
                    vec!["1.5".into(), (i128::from(i64::MAX) + 1).to_string()],
                ),
                Takes::Number(..) | Takes::Time(..) | Takes::TimeToLive | Takes::TimeToLiveOrKeep => {
                    let above = u128::from(most) + 1;
                    let below = i128::from(least) - 1;
                    (vec![least.to_string(), most.to_string()], vec![above.to_string(), below.to_string()])
                }
            };
            for (values, accepted) in [(good, true), (bad, false)] {
                for value in values {
                    let query = format!("{}={value}", param.name);
                    assert_eq!(parse(Some(&query), &[*param]).is_ok(), accepted, "{query}");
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
            assert!(parse(Some(bad), ALL).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_unknown_parameter_names_the_known_ones() {
        let error = parse(Some("forwrd=true"), &[FORWARD, ACK]).expect_err("misspelt");
        assert!(error.hint().is_some_and(|hint| hint.contains("forward, ack")));
    }

    proptest! {
        #[test]
        fn never_panics(query in ".{0,60}") {
            let _ = parse(Some(&query), ALL);
        }

        #[test]
        fn numbers_survive(n in any::<u64>()) {
            let query = format!("min_revision={n}");
            prop_assert_eq!(ok(&query).min_revision, Some(n));
        }
    }
}
