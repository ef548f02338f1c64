//! Chooses the moment at which a pod that Kubernetes stops really ends.
//!
//! A StatefulSet with parallel pod management deletes a pod without regard to the others, and nothing can refuse that.
//! But the pod may use its grace period: it serves and votes until the quorum no longer needs it. For example, an
//! update while `kv-0` is down deletes `kv-2`, which waits for `kv-0`. Kubernetes deletes `kv-1` only after that.

use std::time::Duration;

use http::StatusCode;
use tokio::signal::ctrl_c;
use tokio::time::{Instant, sleep};

use bellwether_node::config::Pod;
use bellwether_node::{Node, VoterState};

use super::{api, has_quorum, is_majority};

/// The pod's `terminationGracePeriodSeconds`, which the downward API does not offer. Earlier manifests have 45.
const GRACE_PERIOD_VARIABLE: &str = "TERMINATION_GRACE_PERIOD_SECONDS";
const DEFAULT_GRACE_PERIOD_SECONDS: u32 = 45;
/// The part of the grace period for the preStop hook and the shutdown itself.
const SHUTDOWN_TIME: Duration = Duration::from_secs(10);
/// The time for which the last pod waits for an API that fails.
const API_TIMEOUT: Duration = Duration::from_secs(15);
/// Each other pod waits this much longer than the next one, and so notices if that has ended.
const STAGGER: Duration = Duration::from_secs(4);
/// Pods that are deleted together decide in turn, the last one first. The next one needs this time to notice its end.
const NOTICE_TIME: Duration = Duration::from_secs(1);
/// A voter that has returned counts after this time, because one in a crash loop also answers for a moment.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// An API server that has just started may deny what it allows a moment later.
const GONE_TIMEOUT: Duration = Duration::from_secs(3);
/// An uninstall deletes the pod's account, so the API no longer says that the set is gone, too. But a token is also
/// rejected while the API server's keys change.
const UNAUTHORIZED_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A wait may last for minutes, and the API may be busy already.
const API_INTERVAL: Duration = Duration::from_secs(1);
const IF_SCALED_DOWN: &str = "If the StatefulSet was scaled down and loses its quorum now, scale it up again";

#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// The pod ends, and stays a member.
    Stop,
    Leave,
    /// The quorum needs this pod until these voters are back.
    AwaitReturn(Vec<String>),
    /// These voters need this pod to commit their removal.
    AwaitRemoval(Vec<String>),
    /// If the set was scaled down, no pod would replace this one, which the quorum needs.
    AwaitSize,
}

/// A member that must leave its cluster before it ends.
pub(crate) struct Departure {
    pod: Pod,
    deadline: Instant,
}

/// Returns when the node may drain. It serves as usual until then.
pub(crate) async fn until_safe_to_stop(node: &Node) -> Option<Departure> {
    let pod = node.config().pod.as_ref()?;
    // The kubelet does not shorten a grace period that has begun, and repeats SIGTERM when it restarts.
    tokio::select! {
        departure = wait(node, pod) => departure,
        Ok(()) = ctrl_c() => {
            tracing::warn!("SIGINT: this node stops now, and stays a member");
            None
        }
    }
}

async fn wait(node: &Node, pod: &Pod) -> Option<Departure> {
    let began = Instant::now();
    let deadline = began + grace_period().saturating_sub(SHUTDOWN_TIME);
    let mut set = SetState::default();
    let mut announced = Step::Stop;
    let mut last_absence: Option<Instant> = None;

    loop {
        set.refresh(pod).await;
        if set.is_ending() {
            if let Some(error) = set.error {
                tracing::info!("{error:#}, so it seems to be deleted. {IF_SCALED_DOWN}");
            }
            return None;
        }

        let voters = node.voter_states();
        let later = later_voters(pod, &voters);
        let stagger = STAGGER * later;
        let is_size_due = set.size.is_none() && began.elapsed() < API_TIMEOUT + stagger;
        let step = if is_size_due { Step::AwaitSize } else { next_step(pod, set.size, &voters) };
        if matches!(step, Step::AwaitReturn(_)) {
            last_absence = Some(Instant::now());
        }

        // The step is taken only if it has held for a while. Until then, the log says what is missing.
        let is_late = Instant::now() >= deadline;
        let has_settled = is_late || last_absence.is_none_or(|at| at.elapsed() >= SETTLE_TIME + stagger);
        match step {
            Step::Leave if has_settled => {
                announce(node, pod, &step);
                return Some(Departure { pod: pod.clone(), deadline });
            }
            Step::Stop if has_settled && began.elapsed() >= NOTICE_TIME * (later + 1) => {
                if let Some(error) = set.error.filter(|_| set.size.is_none()) {
                    tracing::warn!("{error:#}. This node stays a member. {IF_SCALED_DOWN}");
                }
                return None;
            }
            _ if is_late => {
                tracing::error!("The grace period is over, so this node stops as a member. {IF_SCALED_DOWN}");
                return None;
            }
            Step::Leave | Step::Stop => {}
            _ if step == announced => {}
            _ => {
                announce(node, pod, &step);
                announced = step;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The state of the StatefulSet, as the API has reported it since the stop began.
#[derive(Default)]
struct SetState {
    size: Option<u32>,
    /// The error of the last request.
    error: Option<anyhow::Error>,
    /// The time from which the set counts as deleted, if every response until then says so.
    gone_at: Option<Instant>,
    asked_at: Option<Instant>,
}

impl SetState {
    async fn refresh(&mut self, pod: &Pod) {
        if self.asked_at.is_some_and(|at| at.elapsed() < API_INTERVAL) {
            return;
        }
        self.asked_at = Some(Instant::now());

        let answer = api::scale(pod).await;
        let timeout = match answer.as_ref().map_err(api::refusal_status) {
            Ok(_) => api::is_being_deleted(pod).await.then_some(Duration::ZERO),
            Err(Some(StatusCode::NOT_FOUND)) => Some(GONE_TIMEOUT),
            Err(Some(StatusCode::UNAUTHORIZED)) => Some(UNAUTHORIZED_TIMEOUT),
            // A missing permission says nothing about the set.
            Err(_) => None,
        };
        self.gone_at = timeout.map(|timeout| self.gone_at.unwrap_or_else(|| Instant::now() + timeout));
        self.size = answer.as_ref().map(|scale| scale.size).ok().or(self.size);
        self.error = answer.err();
    }

    /// Whether the whole cluster stops, so that there is no quorum to keep.
    fn is_ending(&self) -> bool {
        self.size == Some(0) || self.gone_at.is_some_and(|at| Instant::now() >= at)
    }
}

impl Departure {
    /// A removal is refused while it would cost the quorum, or until other changes are complete.
    pub(crate) async fn leave(self, node: &Node) {
        let mut set = SetState::default();
        loop {
            let Err(error) = node.leave().await else {
                return tracing::info!("Left the cluster, because the StatefulSet was scaled down");
            };
            if Instant::now() >= self.deadline {
                return tracing::error!(%error, "cannot leave the cluster. {IF_SCALED_DOWN}");
            }
            set.refresh(&self.pod).await;
            if set.is_ending() || set.size.is_some_and(|size| self.pod.ordinal < size) {
                return tracing::info!("This node stays a member, because the StatefulSet has changed again");
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn grace_period() -> Duration {
    let seconds = std::env::var(GRACE_PERIOD_VARIABLE).ok().and_then(|text| text.parse().ok());
    Duration::from_secs(seconds.unwrap_or(DEFAULT_GRACE_PERIOD_SECONDS).into())
}

fn later_voters(pod: &Pod, voters: &[VoterState]) -> u32 {
    voters.iter().map(|voter| u32::from(pod.ordinal_of(&voter.name) > Some(pod.ordinal))).sum()
}

/// Decides the next step of a stopping pod. `size` is `None` if the API has not reported it.
fn next_step(pod: &Pod, size: Option<u32>, voters: &[VoterState]) -> Step {
    debug_assert_ne!(size, Some(0), "a set without pods has no quorum to keep");
    let leaves = size.is_some_and(|size| pod.ordinal >= size);
    if !voters.iter().any(|voter| pod.ordinal_of(&voter.name) == Some(pod.ordinal)) {
        return if leaves { Step::Leave } else { Step::Stop };
    }

    let is_surplus = |voter: &VoterState| size.is_some_and(|size| pod.is_surplus(&voter.name, size));
    let up = voters.iter().filter(|voter| voter.is_up).count();
    let down = names(voters, |voter| !voter.is_up);
    let has_quorum = has_quorum(voters);

    // A removal needs a quorum before it, and the remaining voters must be one afterwards.
    if leaves {
        let remaining = voters.iter().filter(|voter| !is_surplus(voter));
        let remaining_up = remaining.clone().filter(|voter| voter.is_up).count();
        let may_leave = has_quorum && is_majority(remaining_up, remaining.count());
        return if may_leave { Step::Leave } else { Step::AwaitReturn(down) };
    }

    // A restart may be what a cluster without a quorum needs.
    if !has_quorum {
        return Step::Stop;
    }
    let leaving = names(voters, |voter| voter.is_up && is_surplus(voter));
    if !leaving.is_empty() {
        Step::AwaitRemoval(leaving)
    } else if is_majority(up - 1, voters.len()) {
        Step::Stop
    } else if !down.is_empty() {
        Step::AwaitReturn(down)
    } else if size.is_none() && pod.ordinal > 0 {
        Step::AwaitSize
    } else {
        // One or two voters cannot be restarted without a pause.
        Step::Stop
    }
}

fn names(voters: &[VoterState], is_wanted: impl Fn(&VoterState) -> bool) -> Vec<String> {
    voters.iter().filter(|voter| is_wanted(voter)).map(|voter| voter.name.clone()).collect()
}

/// Tells the log and `doctor` what the stop waits for.
fn announce(node: &Node, pod: &Pod, step: &Step) {
    let mut awaited = Vec::new();
    match step {
        Step::AwaitReturn(down) => {
            tracing::warn!(
                "Not stopping yet: the quorum needs this node while it lacks {}. To stop it anyway, run `kubectl exec {}-{} -- sh -c 'kill -INT 1'`",
                if down.is_empty() { "other voters".to_owned() } else { down.join(" and ") },
                pod.set,
                pod.ordinal
            );
            awaited.clone_from(down);
        }
        Step::AwaitRemoval(leaving) => {
            tracing::info!("Not stopping yet: {} must leave the cluster first", leaving.join(" and "));
        }
        Step::AwaitSize => {
            tracing::info!("Not stopping yet: Kubernetes has not reported the size of the StatefulSet")
        }
        Step::Stop | Step::Leave => {}
    }
    node.update_stateful_set(|set| set.stop_waits_for = awaited);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character of `voters` is a pod: `+` is up, `-` is down, and a space is no voter.
    fn step(ordinal: u32, size: Option<u32>, voters: &str) -> Step {
        let name = format!("kv-{ordinal}");
        let pod = Pod::of(&name, Some(&format!("http://{name}.members:4000"))).expect("a pod");
        let voters = voters.char_indices().filter(|(_, state)| *state != ' ');
        let voters =
            voters.map(|(ordinal, state)| VoterState { name: format!("kv-{ordinal}"), is_up: state == '+' });
        next_step(&pod, size, &voters.collect::<Vec<_>>())
    }

    fn pods(ordinals: &[u32]) -> Vec<String> {
        ordinals.iter().map(|ordinal| format!("kv-{ordinal}")).collect()
    }

    #[test]
    fn a_restart_waits_only_if_that_keeps_the_quorum() {
        assert_eq!(step(2, Some(3), "+++"), Step::Stop);
        assert_eq!(step(2, Some(3), "-++"), Step::AwaitReturn(pods(&[0])));
        assert_eq!(step(4, Some(5), "-++++"), Step::Stop);
        assert_eq!(step(4, Some(5), "--+++"), Step::AwaitReturn(pods(&[0, 1])));
        assert_eq!(step(2, Some(3), "--+"), Step::Stop, "the quorum is lost already");
        assert_eq!(step(1, Some(2), "++"), Step::Stop, "nothing could come back");
        assert_eq!(step(3, Some(4), "-++ "), Step::Stop, "a learner");
    }

    #[test]
    fn a_scale_down_comes_before_an_update_and_leaves_a_quorum() {
        assert_eq!(step(0, Some(1), "+++"), Step::AwaitRemoval(pods(&[1, 2])));
        assert_eq!(step(1, Some(1), "+++"), Step::Leave);
        assert_eq!(step(0, Some(1), "+"), Step::Stop);
        assert_eq!(step(2, Some(2), "+-+"), Step::AwaitReturn(pods(&[1])));
        assert_eq!(step(2, Some(1), "-++"), Step::AwaitReturn(pods(&[0])));
        assert_eq!(step(3, Some(3), "-++++"), Step::Leave);
    }

    #[test]
    fn without_the_size_no_pod_takes_the_quorum_with_it_for_good() {
        assert_eq!(step(2, None, "+++"), Step::Stop);
        assert_eq!(step(1, None, "++-"), Step::AwaitReturn(pods(&[2])));
        assert_eq!(step(1, None, "++"), Step::AwaitSize);
        assert_eq!(step(0, None, "+"), Step::Stop);
    }
}
