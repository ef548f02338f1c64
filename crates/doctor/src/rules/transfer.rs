//! Decides whether a leader transfer would help while the leader is slow.
//!
//! A commit needs a majority, so a fast leader does not guarantee fast writes. For example, node-1 leads with an
//! fsync of 100 ms, node-2 is beside it, and node-3 is 150 ms away. As the leader, node-2 would wait for the same
//! slow disk, and node-3 would add its RTT, so the advice names neither.

use super::process;
use crate::cluster::{Cluster, measured};
use crate::facts::{Facts, Member};
use crate::words;

/// A transfer interrupts writes, so it must promise a clear gain.
const GAIN: f64 = 0.7;

/// The advice and the command for slow nodes: a transfer if that helps, and otherwise the given ones.
pub(crate) fn transfer_advice_or(
    cluster: &Cluster<'_>,
    slow: &[String],
    advice: &str,
    command: &str,
) -> (String, String) {
    match better_leader(cluster, slow) {
        Some(other) => (
            format!("{advice} Until then, let {} lead.", other.node_id),
            cluster.command(&format!("leader move {}", words::shell_quote(&other.node_id))),
        ),
        None => (advice.to_owned(), cluster.command(command)),
    }
}

fn better_leader<'a>(cluster: &Cluster<'a>, slow: &[String]) -> Option<&'a Member> {
    // With `highest-id`, the leadership would return.
    let may_move = |leader: &&Facts| leader.settings.get("ELECTION").is_none_or(|it| it != "highest-id");
    let leader = cluster.leader.filter(|leader| slow.contains(&leader.node_id)).filter(may_move)?;
    let present = cluster.members.iter().find(|member| leader.is(member))?;
    let measurements = cluster.nodes.iter().filter_map(|facts| measured(facts.writes));
    let now_ms = measurements.min_by(f64::total_cmp).or_else(|| commit_ms(cluster, present))?;
    // Between its pauses, a leader may answer many writes quickly, which is all that the median shows.
    let pauses = leader.pauses.filter(|pauses| pauses.recent >= 2);
    let now_ms = now_ms.max(pauses.map_or(0.0, |pauses| pauses.worst_ms));

    let has_time =
        |member: &&Member| cluster.facts_of(member).is_some_and(|it| process::starvation(it).is_none());
    let candidates = cluster.members.iter().filter(|member| member.voter && cluster.is_working(member));
    let candidates = candidates.filter(|member| !slow.contains(&member.node_id)).filter(has_time);
    // The clients are probably near the present leader.
    let write_ms = |member: &'a Member| Some((member, member.round_trip_ms? + commit_ms(cluster, member)?));
    let (best, ms) = candidates.filter_map(write_ms).min_by(|(_, a), (_, b)| a.total_cmp(b))?;
    (ms < now_ms * GAIN).then_some(best)
}

/// An estimate of the time in which this leader gets an entry onto the disks of a majority.
fn commit_ms(cluster: &Cluster<'_>, leader: &Member) -> Option<f64> {
    let fsync_ms = |member: &Member| Some(cluster.facts_of(member)?.fsync.map_or(0.0, |fsync| fsync.ms));
    // A message waits for the CPU once in each direction.
    let cpu_ms = |member: &Member| Some(2.0 * process::delay_ms(cluster.facts_of(member)?));
    let followers = cluster.members.iter().filter(|it| it.voter && it.member_id != leader.member_id);
    let ack_ms = |member: &Member| {
        Some(cluster.link(leader, member)?.round_trip_ms? + fsync_ms(member)? + cpu_ms(member)?)
    };
    let mut acks: Vec<f64> =
        followers.filter(|member| cluster.is_working(member)).filter_map(ack_ms).collect();
    acks.sort_by(f64::total_cmp);

    // The leader is part of the majority.
    Some(acks.get(cluster.majority().checked_sub(2)?)?.max(fsync_ms(leader)?) + cpu_ms(leader)?)
}
