//! etcd's individual health checks, such as `/readyz?verbose` and `/readyz/linearizable_read`.

use axum::body::Body;
use http::{Response, StatusCode};

use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use crate::request::params::{EXCLUDE, VERBOSE};
use bellwether_node::Session;
use bellwether_node::session::ReadOptions;
use bellwether_node::session::ops::AlarmKind;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    /// Whether the process works. It also succeeds in alarm, because a restart would not help.
    Alive,
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    /// Our own: whether a voter or a learner serves reads and has the newest data.
    Replica,
}

pub(crate) const LIVE: &[Check] = &[Check::Alive];
pub(crate) const READY: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];
/// The checks that have a path below `/readyz`.
pub(crate) const READY_PATHS: &[Check] = &[
    Check::DataCorruption,
    Check::SerializableRead,
    Check::LinearizableRead,
    Check::NonLearner,
    Check::Replica,
];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::Alive | Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
            Check::Replica => "replica",
        }
    }

    async fn run(self, session: &Session) -> Result<(), String> {
        match self {
            Check::Alive => session.alive().await.map_err(|error| error.to_string()),
            Check::DataCorruption => match session.state_alarm() {
                Some(alarm) => Err(alarm.to_string()),
                None if session.alarms().iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) => {
                    Err("alarm activated: CORRUPT".to_owned())
                }
                None => Ok(()),
            },
            Check::SerializableRead => read(session, true).await,
            Check::LinearizableRead => read(session, false).await,
            // A replica that knows a leader may still be far behind it, which only a linearizable read shows.
            Check::Replica => match session.not_ready_as_replica() {
                Some(why) => Err(why),
                None => read(session, false).await,
            },
            Check::NonLearner => match session.votes() {
                true => Ok(()),
                false => Err("this member does not vote yet".to_owned()),
            },
        }
    }
}

/// Whether this node can read its own data or, if the read is not serializable, the newest data of the
/// cluster.
pub(crate) async fn read(session: &Session, serializable: bool) -> Result<(), String> {
    session.require_let_in().map_err(|error| error.to_string())?;

    let timeout = session.config().request_timeout;
    let options = ReadOptions { awaits_leader: false, ..ReadOptions::newest(serializable, timeout) };
    session.readable(options).await.map_err(|error| error.to_string())
}

/// Whether the client asks for the individual checks.
pub(crate) fn are_requested(request: &Request<'_>) -> bool {
    !request.all(VERBOSE).is_empty() || !request.all(EXCLUDE).is_empty()
}

/// Runs all checks except those in `exclude`. Reports one line per check with `verbose`, or if a check fails.
pub(crate) async fn report(request: &Request<'_>, checks: &[Check]) -> ApiResult {
    let verbose = !request.all(VERBOSE).is_empty();
    let excluded = request.all(EXCLUDE);
    let (mut lines, mut failed) = (String::new(), false);
    for check in checks.iter().filter(|check| !excluded.contains(&check.name())) {
        match check.run(request.session).await {
            Ok(()) => lines += &format!("[+]{} ok\n", check.name()),
            Err(why) => {
                lines += &format!("[-]{} failed: {why}\n", check.name());
                failed = true;
            }
        }
    }
    Ok(result(failed, if verbose || failed { &lines } else { "" }))
}

/// Runs the check that the path names.
pub(crate) async fn one(request: &Request<'_>, checks: &[Check]) -> ApiResult {
    let name = request.raw_name().rsplit('/').next().unwrap_or_default();
    let check = checks.iter().find(|check| check.name() == name).ok_or_else(ApiError::not_found)?;
    Ok(match check.run(request.session).await {
        Ok(()) => result(false, ""),
        Err(why) => result(true, &format!("[-]{name} failed: {why}\n")),
    })
}

fn result(failed: bool, lines: &str) -> Response<Body> {
    match failed {
        false => reply::text(StatusCode::OK, format!("{lines}ok\n")),
        true => reply::text(StatusCode::SERVICE_UNAVAILABLE, lines.to_owned()),
    }
}
