//! Faults of one node's machine: a disk that fails, a wrong clock, a busy thread, and a timer that runs out.

use std::time::Duration;

use http::StatusCode;
use serde::{Deserialize, Serialize};

use super::{lab, read};
use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use bellwether_api::RequestBody;
use bellwether_base::env::threads::compute_for;
use bellwether_node::session::lab::{Armed, Fault};

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
enum FaultJson {
    Sync,
    Full,
    Slow,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct DiskFaultJson {
    /// `null` means that nothing fails.
    fail: Option<FaultJson>,
    #[serde(default)]
    path: String,
    /// How much longer each sync of a slow disk takes.
    #[serde(default, skip_serializing_if = "is_zero")]
    delay_ms: u64,
}

/// Far beyond what any disk takes.
const MAX_DELAY_MS: u64 = 60_000;

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl DiskFaultJson {
    fn armed(self) -> Option<Armed> {
        let fault = match self.fail? {
            FaultJson::Sync => Fault::Sync,
            FaultJson::Full => Fault::Full,
            FaultJson::Slow => Fault::Slow(Duration::from_millis(self.delay_ms.min(MAX_DELAY_MS))),
        };
        Some(Armed { fault, path: self.path })
    }

    fn of(armed: Armed) -> Self {
        let (fail, delay_ms) = match armed.fault {
            Fault::Sync => (FaultJson::Sync, 0),
            Fault::Full => (FaultJson::Full, 0),
            Fault::Slow(delay) => (FaultJson::Slow, delay.as_millis() as u64),
        };
        Self { fail: Some(fail), path: armed.path, delay_ms }
    }
}

#[derive(Serialize)]
struct DiskReply {
    armed: Option<DiskFaultJson>,
    struck: u64,
}

/// The fault that is armed, and how often faults have struck.
pub(crate) fn disk(request: &Request<'_>) -> ApiResult {
    let (armed, struck) = lab(request)?.disk();
    Ok(reply::json(StatusCode::OK, &DiskReply { armed: armed.map(DiskFaultJson::of), struck }))
}

/// Arms one fault, which replaces the previous one.
pub(crate) async fn fail_disk(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let lab = lab(request)?;
    let example = r#"such as {"fail":"sync","path":".seg"}; also "full", null for no fault, and {"fail":"slow","delayMs":80}"#;
    let wanted: DiskFaultJson = read(request, body, example).await?;
    lab.fail_disk(wanted.armed());
    disk(request)
}

/// Ten years, in milliseconds. Dates far in the future have other formats.
const MAX_AHEAD_MS: u64 = 10 * 365 * 24 * 3_600_000;

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ClockOffset {
    ahead_ms: u64,
}

pub(crate) async fn clock(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let lab = lab(request)?;
    let ahead: ClockOffset = read(request, body, r#"such as {"aheadMs":3600000}"#).await?;
    if ahead.ahead_ms > MAX_AHEAD_MS {
        return Err(ApiError::invalid(format!("aheadMs must be 0 to {MAX_AHEAD_MS}")));
    }
    lab.set_clock(ahead.ahead_ms);
    Ok(reply::json(StatusCode::OK, &ahead))
}

/// The longest stall, in milliseconds. After a longer one, an operator would be called.
const MAX_STALL_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
enum Thread {
    /// The thread that serves this request.
    Serving,
    Core,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Stall {
    thread: Thread,
    ms: u64,
}

impl Stall {
    fn check(self) -> Result<Self, ApiError> {
        let is_valid = (1..=MAX_STALL_MS).contains(&self.ms);
        if is_valid { Ok(self) } else { Err(ApiError::invalid(format!("ms must be 1 to {MAX_STALL_MS}"))) }
    }
}

/// Keeps a thread busy, and replies when the stall is over. A busy serving thread does no harm to the cluster. A
/// node whose core is busy is as good as paused.
pub(crate) async fn stall(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let lab = lab(request)?;
    let example = r#"such as {"thread":"serving","ms":3000}; or "core""#;
    let stall = read::<Stall>(request, body, example).await?.check()?;
    tracing::info!(?stall, "Lab: a thread computes");
    let time = Duration::from_millis(stall.ms);
    match stall.thread {
        Thread::Serving => compute_for(time),
        Thread::Core => lab.stall_core(time).await?,
    }
    Ok(reply::json(StatusCode::OK, &stall))
}

/// Lets the election timer run out now.
pub(crate) async fn election(request: &Request<'_>) -> ApiResult {
    let term = lab(request)?.campaign().await?;
    tracing::info!("Lab: this node asks for votes in term {term}, without a pre-vote");
    Ok(reply::json(StatusCode::OK, &serde_json::json!({"term": term})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_read_as_they_are_documented() {
        let read = |text: &str| serde_json::from_str::<DiskFaultJson>(text).map(DiskFaultJson::armed);
        let log = Armed { fault: Fault::Sync, path: "log/".to_owned() };
        assert_eq!(read(r#"{"fail":"sync","path":"log/"}"#).expect("good"), Some(log));
        let slow = Armed { fault: Fault::Slow(Duration::from_millis(80)), path: String::new() };
        assert_eq!(read(r#"{"fail":"slow","delayMs":80}"#).expect("good"), Some(slow));
        assert_eq!(read(r#"{"fail":null}"#).expect("good"), None);
        for bad in [r#"{"fail":"read"}"#, r#"{"fail":"sync","after":3}"#, "[]"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_stall_is_read_as_it_is_documented() {
        let parse = |text| serde_json::from_str::<Stall>(text).ok()?.check().ok();
        let good = parse(r#"{"thread":"core","ms":60000}"#);
        assert_eq!(good, Some(Stall { thread: Thread::Core, ms: 60_000 }));
        for bad in [r#"{"thread":"all","ms":1}"#, r#"{"thread":"core","ms":0}"#, r#"{"ms":1}"#] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
