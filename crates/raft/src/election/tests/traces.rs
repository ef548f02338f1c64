//! Elections as readable traces. Each text file beside this one has commands, which begin with `>`, and the
//! results of each command below it. `just bless` writes the results again, and the diff shows the effect of
//! a changed policy.
//!
//! The real policies decide. A model replaces the engine: votes as in Raft, messages without delay, and fixed
//! waits instead of random ones, so that a trace is always the same.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bellwether_base::types::{ElectionPolicy, MemberId, MemberName};

use super::tests::{LEASE, STEP};
use super::{Decision, ElectionView, Fitness, Voter, decide};

const TICK: Duration = Duration::from_millis(20);
/// The waits of `raft` after the lease, one for each campaign: 30 to 100 percent of the lease.
const WAITS: [u64; 5] = [180, 100, 260, 140, 220];

struct Node {
    name: MemberName,
    up: bool,
    /// True if its whole machine is off, so that no system answers for it.
    off: bool,
    /// The nodes with which it cannot exchange messages.
    cut_from: Vec<usize>,
    term: u64,
    voted: Option<(u64, usize)>,
    leads: bool,
    leader: Option<usize>,
    heard: Duration,
    /// True if it has found that its leader's process has ended.
    leader_gone: bool,
    /// The time of the last message of a leader, the last change of its vote, or the start.
    quiet_since: Duration,
    acknowledged: Duration,
    log: u64,
    campaigned: Option<Duration>,
    waits: usize,
}

struct Cluster {
    policy: ElectionPolicy,
    now: Duration,
    nodes: Vec<Node>,
    output: String,
}

impl Node {
    fn end(&mut self) {
        (self.up, self.leads) = (false, false);
    }
}

impl Cluster {
    fn new(policy: ElectionPolicy) -> Self {
        let node = |number: usize| Node {
            name: MemberName::parse(&format!("node-{number}")).expect("a name"),
            up: false,
            off: false,
            cut_from: Vec::new(),
            term: 0,
            voted: None,
            leads: false,
            leader: None,
            heard: Duration::ZERO,
            leader_gone: false,
            quiet_since: Duration::ZERO,
            acknowledged: Duration::ZERO,
            log: 0,
            campaigned: None,
            waits: number - 1,
        };
        Self { policy, now: Duration::ZERO, nodes: (1..=3).map(node).collect(), output: String::new() }
    }

    fn note(&mut self, line: &str) {
        let _ = writeln!(self.output, "{:>6} ms  {line}", self.now.as_millis());
    }

    fn name(&self, i: usize) -> String {
        self.nodes[i].name.to_string()
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.nodes[to].up && !self.nodes[from].cut_from.contains(&to)
    }

    /// Runs one command and returns its results.
    fn run(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let node =
            |name: &&str| self.nodes.iter().position(|node| node.name.as_str() == *name).expect("a node");
        match words.as_slice() {
            ["wait", ms, "ms"] => {
                let until = self.now + Duration::from_millis(ms.parse().expect("milliseconds"));
                while self.now < until {
                    self.tick();
                    self.now += TICK;
                }
            }
            ["start", names @ ..] => {
                names.iter().map(node).collect::<Vec<_>>().into_iter().for_each(|i| self.start(i))
            }
            ["kill", name] => {
                let i = node(name);
                self.nodes[i].end();
            }
            ["power", "off", name] => {
                let i = node(name);
                self.nodes[i].end();
                self.nodes[i].off = true;
            }
            ["cut", name] => {
                let i = node(name);
                for other in (0..3).filter(|other| *other != i) {
                    self.nodes[i].cut_from.push(other);
                    self.nodes[other].cut_from.push(i);
                }
            }
            ["heal"] => self.nodes.iter_mut().for_each(|node| node.cut_from.clear()),
            ["write"] => self.write(),
            _ => panic!("unknown command: {line}"),
        }
        std::mem::take(&mut self.output)
    }

    fn start(&mut self, i: usize) {
        let now = self.now;
        let node = &mut self.nodes[i];
        (node.up, node.off, node.leader, node.heard, node.quiet_since) =
            (true, false, None, Duration::ZERO, now);
    }

    /// Appends an entry on the leader and on the nodes that it reaches, if they are a majority.
    fn write(&mut self) {
        let Some(leader) = (0..3).find(|i| self.nodes[*i].leads) else {
            return self.note("refused: nobody leads");
        };
        let holders: Vec<usize> = (0..3).filter(|to| *to == leader || self.reaches(leader, *to)).collect();
        if holders.len() < 2 {
            return self.note(&format!("{} refuses: no majority", self.name(leader)));
        }
        let index = self.nodes[leader].log + 1;
        holders.iter().for_each(|i| self.nodes[*i].log = index);
        let names: Vec<String> = holders.iter().map(|i| self.name(*i)).collect();
        self.note(&format!("entry {index} is on {}", names.join(", ")));
    }

    fn tick(&mut self) {
        for i in 0..3 {
            if self.nodes[i].up && self.nodes[i].leads {
                self.heartbeat(i);
            }
        }
        for i in (0..3).filter(|i| self.nodes[*i].up).collect::<Vec<_>>() {
            self.detect(i);
        }
        for i in 0..3 {
            if self.nodes[i].up {
                self.look(i);
            }
        }
    }

    /// Detects that the leader's process has ended, because its machine closes the port.
    fn detect(&mut self, i: usize) {
        let Some(leader) = self.nodes[i].leader.filter(|_| self.leader_alive(i)) else { return };
        if self.nodes[leader].up || self.nodes[leader].off || self.nodes[i].cut_from.contains(&leader) {
            return;
        }
        let now = self.now;
        let node = &mut self.nodes[i];
        (node.leader_gone, node.quiet_since) = (true, now);
        self.note(&format!("{} → {}: your port is closed", self.name(i), self.name(leader)));
    }

    fn heartbeat(&mut self, leader: usize) {
        let term = self.nodes[leader].term;
        for to in (0..3).filter(|to| *to != leader) {
            if !self.reaches(leader, to) {
                continue;
            }
            if self.nodes[to].term > term {
                self.note(&format!("{} answers {}: term {} is over", self.name(to), self.name(leader), term));
                let newer = self.nodes[to].term;
                let deposed = &mut self.nodes[leader];
                (deposed.leads, deposed.term) = (false, newer);
                self.note(&format!("{} steps down", self.name(leader)));
                return;
            }
            let (now, log) = (self.now, self.nodes[leader].log);
            let node = &mut self.nodes[to];
            (node.term, node.heard, node.quiet_since, node.log) = (term, now, now, log);
            (node.leads, node.leader_gone) = (false, false);
            if node.leader.replace(leader) != Some(leader) {
                self.note(&format!("{} → {}: I lead term {term}", self.name(leader), self.name(to)));
            }
            self.nodes[leader].acknowledged = self.now;
        }
        if self.now.saturating_sub(self.nodes[leader].acknowledged) > LEASE {
            self.nodes[leader].leads = false;
            self.nodes[leader].leader = None;
            self.note(&format!(
                "{} hears no majority any more: it steps down and falls silent",
                self.name(leader)
            ));
        }
    }

    fn leader_alive(&self, i: usize) -> bool {
        let node = &self.nodes[i];
        let heard = node.leader.is_some() && self.now.saturating_sub(node.heard) <= LEASE;
        node.leads || (heard && !node.leader_gone)
    }

    fn view(&self, me: usize) -> ElectionView {
        let node = &self.nodes[me];
        let voter = |i: usize| Voter {
            id: MemberId(i as u64),
            name: self.nodes[i].name.clone(),
            draining: false,
            unreachable: !self.reaches(me, i),
            caught_up: node.leads && self.reaches(me, i) && self.nodes[i].log == node.log,
        };
        let quiet_for = self.now.saturating_sub(node.quiet_since);
        // A campaign that fails starts the timeout again.
        let restarted = node.campaigned.map_or(Duration::ZERO, |at| at.saturating_sub(node.quiet_since));
        ElectionView {
            me: MemberId(me as u64),
            voters: (0..3).map(voter).collect(),
            fitness: Fitness::Able,
            leads: node.leads,
            leader_alive: self.leader_alive(me),
            last_leader: node.leader.map(|leader| MemberId(leader as u64)),
            leader_gone: node.leader_gone,
            quiet_for,
            fresh: node.term == 0,
            never_led: node.term == 0,
            timeout: restarted + LEASE + Duration::from_millis(WAITS[node.waits % WAITS.len()]),
            lease: LEASE,
            step: STEP,
        }
    }

    fn look(&mut self, i: usize) {
        let view = self.view(i);
        match decide(self.policy, &view) {
            Decision::TransferTo(to) => {
                let to = to.0 as usize;
                self.note(&format!("{} → {}: you rank higher, take over", self.name(i), self.name(to)));
                self.ask_for_votes(to);
            }
            Decision::Campaign if self.may_campaign(i) => {
                self.nodes[i].waits += usize::from(view.quiet_for >= view.timeout);
                self.campaign(i);
            }
            _ => {}
        }
    }

    /// Allows one campaign in each step.
    fn may_campaign(&self, i: usize) -> bool {
        self.nodes[i].campaigned.is_none_or(|at| self.now >= at + STEP)
    }

    fn campaign(&mut self, me: usize) {
        self.nodes[me].campaigned = Some(self.now);
        let next = self.nodes[me].term + 1;
        self.note(&format!("{} → all: would you vote for me in term {next}?", self.name(me)));
        let mut granted = 1;
        for voter in (0..3).filter(|voter| *voter != me) {
            if !self.reaches(me, voter) {
                continue;
            }
            let answer = if self.leader_alive(voter) {
                format!("no, I hear {}", self.name(self.nodes[voter].leader.unwrap_or(voter)))
            } else if self.nodes[voter].log > self.nodes[me].log {
                "no, my log is longer".to_owned()
            } else {
                granted += 1;
                "yes".to_owned()
            };
            self.note(&format!("{} → {}: {answer}", self.name(voter), self.name(me)));
        }
        if granted >= 2 {
            self.ask_for_votes(me);
        }
    }

    fn ask_for_votes(&mut self, me: usize) {
        let term = self.nodes[me].term + 1;
        self.vote(me, term, me);
        self.note(&format!("{} → all: vote for me in term {term}", self.name(me)));
        let mut votes = 1;
        for voter in (0..3).filter(|voter| *voter != me) {
            let free = self.nodes[voter].voted.is_none_or(|(voted, _)| voted < term);
            if self.reaches(me, voter) && free && self.nodes[voter].log <= self.nodes[me].log {
                self.vote(voter, term, me);
                self.note(&format!("{} → {}: you have my vote", self.name(voter), self.name(me)));
                votes += 1;
            }
        }
        if votes >= 2 {
            let now = self.now;
            let node = &mut self.nodes[me];
            (node.leads, node.leader, node.acknowledged) = (true, Some(me), now);
            self.note(&format!("{} leads term {term}", self.name(me)));
            self.heartbeat(me);
        }
    }

    fn vote(&mut self, voter: usize, term: u64, candidate: usize) {
        let now = self.now;
        let node = &mut self.nodes[voter];
        (node.term, node.voted, node.quiet_since, node.leads) = (term, Some((term, candidate)), now, false);
        node.leader_gone = false;
    }
}

/// Runs the commands of a file again and returns its new content.
fn replay(text: &str) -> String {
    let mut replayed = String::new();
    let mut cluster = None;
    for line in text.lines() {
        if let Some(policy) = line.strip_prefix("policy: ") {
            let all = [ElectionPolicy::Raft, ElectionPolicy::LowestId, ElectionPolicy::HighestId];
            let policy = all.into_iter().find(|known| known.as_str() == policy).expect("a policy");
            cluster = Some(Cluster::new(policy));
        }
        if let Some(command) = line.strip_prefix("> ") {
            let output = cluster.as_mut().expect("the policy comes first").run(command);
            let _ = write!(replayed, "{line}\n{output}");
        } else if line.is_empty() || line.starts_with('#') || line.starts_with("policy: ") {
            let _ = writeln!(replayed, "{line}");
        }
    }
    replayed
}

#[test]
fn elections_match_their_traces() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/election/tests");
    let files = std::fs::read_dir(&dir).expect("the traces").map(|entry| entry.expect("a file").path());
    let mut files: Vec<PathBuf> =
        files.filter(|file| file.extension().is_some_and(|kind| kind == "txt")).collect();
    files.sort();
    assert!(files.len() >= 6, "traces are missing in {}", dir.display());
    for file in files {
        let written = std::fs::read_to_string(&file).expect("a trace");
        let replayed = replay(&written);
        if std::env::var_os("TEST_BLESS").is_some() {
            std::fs::write(&file, &replayed).expect("written");
        } else {
            assert_eq!(written, replayed, "{}: `just bless` writes it again", file.display());
        }
    }
}
