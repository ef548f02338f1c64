//! The mutation check: for each bug that can be planted in a node, a plan that provokes the bug.
//!
//! A check that never fails proves nothing. So every bug of [`bellwether_base::env::planted`] runs under a short
//! plan that creates the necessary situation. Some seed of a limited search must fail, and the same seed must
//! pass without the bug.

use std::time::Duration;

use bellwether_base::env::planted::Bug;
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::disk_fault::{CopyCondition, Files};
use crate::environment::{Environment, NEAR_MS};
use crate::history::{self, Report};
use crate::plan::{self, Fault, MessageFaults, Plan, Removals, Sleep, Target, ms, name, plan_rng};
use crate::world::SyncTimes;

/// The time until which the cluster has no faults, unless the bug concerns its bootstrap.
const BOOTSTRAPPED_MS: u64 = 2500;
/// More clients than in a campaign, and as many as the checker can handle quickly.
const CLIENTS: u32 = 8;
/// A short timeout, because a client that waits for a leader sends no other requests meanwhile.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(400);
/// Enough time for a correct cluster to converge. It is short, because many planted bugs prevent convergence.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// A plan that provokes `bug`. The bug is planted, unless `without_bug` is true.
pub fn plan(seed: u64, bug: Bug, without_bug: bool) -> Plan {
    let mut rng = plan_rng(seed);
    let mut plan = Plan {
        seed,
        scenario: format!("drill {}{}", name(bug), if without_bug { " --sound" } else { "" }),
        starts: vec![Duration::ZERO; 3],
        election: "raft",
        clients: CLIENTS,
        deadline: REQUEST_TIMEOUT,
        convergence_timeout: CONVERGENCE_TIMEOUT,
        bug: (!without_bug).then_some(bug),
        environment: Environment::draw(seed, NEAR_MS),
        ends: ms(12_000),
        ..Plan::default()
    };
    let faults = &mut plan.faults;
    match bug {
        Bug::VoteNotSaved | Bug::LogNotSynced | Bug::AppliedTwice | Bug::LocalReadBeforeRecovery => {
            blackouts(&mut rng, faults, BOOTSTRAPPED_MS);
        }
        Bug::DirectoryNotSynced => blackouts(&mut rng, faults, 100),
        Bug::TailNotTruncated | Bug::AcknowledgedBeforeCommit => {
            repeat_faults(&mut rng, faults, 500..1500, |_| vec![Fault::Partition(Target::Leader)]);
        }
        Bug::ForwardedTwice => {
            repeat_faults(&mut rng, faults, 300..900, |_| vec![Fault::Mute(Target::Leader)]);
        }
        Bug::ReadIndexWithoutRound | Bug::StaleLease => {
            // The leader sleeps while another node is elected, and wakes up where it cannot hear of the
            // election.
            repeat_faults(&mut rng, faults, 1500..1800, |rng| {
                let sleep = Sleep { ms: rng.random_range(900..1200), clock_goes_on: false };
                vec![Fault::Partition(Target::Leader), Fault::Pause(Target::Leader, sleep)]
            });
        }
        Bug::AskerIsEnough => {
            // The leader keeps one follower, and the other three nodes elect another leader. The lowest id
            // leads as soon as it can, so the two nodes are always the same.
            (plan.starts, plan.election) = (vec![Duration::ZERO; 5], "lowest-id");
            repeat_faults(&mut rng, faults, 1500..2500, |_| {
                let apart = |node| (1..4).map(move |other| Fault::Cut(Target::Node(node), other));
                (0..2).flat_map(apart).collect()
            });
        }
        Bug::ConditionJudgedEarly => {}
        Bug::ReadIndexIsApplied => {
            // Now and then, the leader takes far longer to apply an entry than its followers.
            plan.syncs = SyncTimes { slow_odds: 8, slow_ms: 30..=60 };
        }
        Bug::ReadJoinsEarlierRound | Bug::RightsJudgedEarly => {
            // Late messages make the rounds long and the followers slow.
            (plan.lab, plan.users) = (true, bug == Bug::RightsJudgedEarly);
            let late = MessageFaults { loss: 0, duplicate: 0, reorder: 100, delay_ms: 0 };
            faults.push((ms(BOOTSTRAPPED_MS), Fault::DegradeLinks(Target::Leader, late)));
        }
        Bug::SnapshotLacksTheLast => {
            plan.ends = ms(20_000);
            let at = rng.random_range(12_000..15_000);
            faults.push((ms(at), Fault::Wipe(Target::Follower(0))));
            faults.push((ms(at + 500), Fault::Restart));
        }
        Bug::WipedComesBackAsItself => {
            let at = rng.random_range(BOOTSTRAPPED_MS..6000);
            faults.push((ms(at), Fault::Partition(Target::Follower(0))));
            faults.push((ms(at + 1500), Fault::Wipe(Target::Follower(1))));
            faults.push((ms(at + 1900), Fault::Heal));
            faults.push((ms(at + 1910), Fault::Crash(Target::Leader)));
            faults.push((ms(at + 2300), Fault::Restart));
        }
        Bug::LearnerCounted | Bug::RemovedMemberCounted => {
            // A removed member returns as a learner, and would soon vote. Before that, the learner and the
            // leader, which is the node with the lowest id, are separated from the two others.
            (plan.starts, plan.election) = (vec![Duration::ZERO; 4], "lowest-id");
            plan.removals = Removals::Once { at: ms(BOOTSTRAPPED_MS), node: 3 };
            let at = ms(BOOTSTRAPPED_MS + rng.random_range(600..850));
            // The second number selects one of the nodes other than the first.
            for (node, other) in [(0, 0), (0, 1), (3, 1), (3, 2)] {
                faults.push((at, Fault::Cut(Target::Node(node), other)));
            }
            faults.push((at + ms(4000), Fault::Heal));
        }
        Bug::RemovedBlindly => {
            // One of three nodes is down for good, and an operator removes another.
            plan.election = "lowest-id";
            faults.push((ms(BOOTSTRAPPED_MS), Fault::Crash(Target::Node(1))));
            plan.removals = Removals::Once { at: ms(BOOTSTRAPPED_MS + 2000), node: 2 };
            plan.serves_from = Some(ms(BOOTSTRAPPED_MS + 6000));
        }
        Bug::OlderVersionsForgotten => {
            plan.upgrades = true;
            // Only an upgraded leader adopts the new format. The second stop may hand the leadership to one.
            for at in [BOOTSTRAPPED_MS, BOOTSTRAPPED_MS + 3000] {
                faults.push((ms(at), Fault::Upgrade(Target::Leader)));
                faults.push((ms(at + 500), Fault::Restart));
            }
        }
        Bug::LeaderNeverSilent => {
            faults.push((ms(BOOTSTRAPPED_MS), Fault::Deaf(Target::Leader)));
            // Lease, silence and election together take less than half of this time.
            plan.serves_from = Some(ms(BOOTSTRAPPED_MS + 5000));
        }
        Bug::VotesGivenUpEarly => {
            // To save a vote takes longer than the shortest election timeout, which is 105 ms.
            plan.syncs = SyncTimes { slow_odds: 1, slow_ms: 110..=130 };
            plan.deadline = plan::REQUEST_TIMEOUT;
        }
        Bug::ShownBeforeDurable => {
            // Often one node waits for its disk, while the others commit entries without it.
            plan.syncs = SyncTimes { slow_odds: 24, slow_ms: 300..=600 };
            plan.deadline = plan::REQUEST_TIMEOUT;
            blackouts(&mut rng, faults, BOOTSTRAPPED_MS);
        }
        Bug::LaterLeaderRefused => {
            // A fourth node joins while the first one is down. It leads, because its id is the highest.
            (plan.election, plan.late_nodes) = ("highest-id", 1);
            plan.starts.push(ms(BOOTSTRAPPED_MS + 500));
            faults.push((ms(BOOTSTRAPPED_MS), Fault::Crash(Target::Node(0))));
            faults.push((ms(BOOTSTRAPPED_MS + 6000), Fault::Restart));
        }
        Bug::NewNodeNeverFilled => {
            (plan.late_nodes, plan.interrupts_joins) = (1, true);
            plan.starts.push(ms(rng.random_range(BOOTSTRAPPED_MS..6000)));
        }
        Bug::HigherCountPasses => {
            // Only the first two nodes have the last writes. The copy of the second one starts twice before it meets
            // the third, which knows of a later boot.
            let apart =
                [(4500, Fault::Partition(Target::Node(2))), (6500, Fault::Partition(Target::Node(0)))];
            let restart = |at| [(at, Fault::Crash(Target::Node(1))), (at + 400, Fault::Restart)];
            let copy = [
                (BOOTSTRAPPED_MS, Fault::Copy(1)),
                (6500, Fault::RollBack(1, CopyCondition::AllSawLaterBoot)),
            ];
            script(&mut plan, [apart, copy, restart(2600), restart(7000), heal_all_but_first(8000)].concat());
        }
        Bug::RefusalForgotten => {
            // The copy is from the last boot, and newer than all that the third node has heard, so only the leader
            // can tell. It is gone when the copy starts again.
            let copy = [(3000, Fault::Copy(1)), (5000, Fault::RollBack(1, CopyCondition::Always))];
            let apart = [(BOOTSTRAPPED_MS, Fault::Partition(Target::Node(2)))];
            script(&mut plan, [&copy[..], &apart, &heal_all_but_first(6000)].concat());
        }
        Bug::StartNotChecked => {
            // A clone from the last boot starts while the original is down. The leader can tell, the third node
            // cannot. The leader answers late, because its refusal ends the clone, and the third node first waits
            // for a response from the original's address.
            let down = [(4500, Fault::Crash(Target::Node(1))), (8000, Fault::Restart)];
            let clone = [(3000, Fault::Copy(1)), (5000, Fault::Clone(1, CopyCondition::Always))];
            let apart = [(BOOTSTRAPPED_MS, Fault::Partition(Target::Node(2))), (4600, Fault::Heal)];
            let late = [(5000, Fault::Pause(Target::Node(0), Sleep { ms: 2000, clock_goes_on: true }))];
            // The refused clone cannot take its registration back, because the third node is down by then.
            let gone = [(6900, Fault::Crash(Target::Node(2)))];
            script(&mut plan, [&down[..], &clone, &apart, &late, &gone].concat());
        }
        Bug::PagesNotVerified | Bug::DamageIgnored => {
            // After a clean stop, the node reads its rows from the disk instead of a cache.
            let restart = [(6000, Fault::Stop(Target::Node(1))), (6500, Fault::Restart)];
            script(&mut plan, [&restart[..], &[(6510, Fault::Rot(1, Files::Values))]].concat());
        }
        Bug::NeverScrubbed => {
            // The databases suffer bit rot one after the other, hidden by their caches. A blackout exposes all the
            // corruption at once.
            plan.ends = ms(18_000);
            let rot = (0..3).map(|node| (5000 + 3500 * node as u64, Fault::Rot(node, Files::Values)));
            script(&mut plan, rot.chain([(16_000, Fault::Crash(Target::All))]).collect());
        }
        Bug::RenewalIgnored
        | Bug::WaiterJumpsTheQueue
        | Bug::RepetitionExecuted
        | Bug::OnlyFirstComparison => {
            (plan.clients, plan.coordinates) = (1, true);
        }
        Bug::ElectionReadLocally => {
            (plan.clients, plan.coordinates) = (1, true);
            repeat_faults(&mut rng, faults, 500..1500, |_| vec![Fault::Partition(Target::Follower(0))]);
        }
        Bug::DirectoryNotWatched => {
            // There is time for each node to rejoin, but only if it notices the loss.
            let deleted = [(BOOTSTRAPPED_MS, Fault::Delete(1)), (6500, Fault::Delete(2))];
            script(&mut plan, [&deleted[..], &[(10_500, Fault::Crash(Target::All))]].concat());
        }
    }
    plan
}

/// Adds faults at fixed times, in milliseconds, and lets the first node lead whenever it can.
fn script(plan: &mut Plan, faults: Vec<(u64, Fault)>) {
    plan.election = "lowest-id";
    plan.faults.extend(faults.into_iter().map(|(at, fault)| (ms(at), fault)));
    plan.faults.sort_by_key(|(at, _)| *at);
}

fn heal_all_but_first(at: u64) -> [(u64, Fault); 2] {
    [(at, Fault::Heal), (at, Fault::Partition(Target::Node(0)))]
}

/// Cuts the power of all nodes repeatedly.
fn blackouts(rng: &mut SmallRng, faults: &mut Vec<(Duration, Fault)>, mut at: u64) {
    while at < 10_000 {
        at += rng.random_range(200..2000);
        faults.push((ms(at), Fault::Crash(Target::All)));
        at += rng.random_range(300..500);
        faults.push((ms(at), Fault::Restart));
    }
}

/// Repeats faults that happen together and are healed after a while.
fn repeat_faults(
    rng: &mut SmallRng,
    faults: &mut Vec<(Duration, Fault)>,
    lasting: std::ops::Range<u64>,
    inject: impl Fn(&mut SmallRng) -> Vec<Fault>,
) {
    let mut at = BOOTSTRAPPED_MS;
    while at < 10_000 {
        faults.extend(inject(rng).into_iter().map(|fault| (ms(at), fault)));
        at += rng.random_range(lasting.clone());
        faults.push((ms(at), Fault::Heal));
        at += rng.random_range(400..1200);
    }
}

/// Searches for a seed that reveals the bug. The error says what was found instead.
pub fn is_noticed(bug: Bug, seeds: std::ops::RangeInclusive<u64>) -> Result<Report, String> {
    let tried = seeds.clone().count();
    for seed in seeds {
        let planted = history::run(plan(seed, bug, false), None);
        if planted.failures.is_empty() {
            continue;
        }
        let control = history::run(plan(seed, bug, true), None);
        return match control.failures.is_empty() {
            true => Ok(planted),
            false => Err(format!("without the bug the history fails as well: {control}")),
        };
    }
    Err(format!("{bug:?} was not noticed within {tried} seeds"))
}
