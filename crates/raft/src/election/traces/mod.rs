//! Elections as readable traces. Each text file beside this one has commands, which begin with `>`, and the
//! results of each command below it. `just bless` writes the results again, and the diff shows the effect of
//! a changed policy.
//!
//! Each node runs the real [`Election`] with the default times. A model replaces the engine and the network: votes
//! as in Raft, messages without delay, and a fixed list of random numbers, so that a trace is always the same.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::{DEFAULT_LEADER_PRIORITY, ElectionPolicy, MemberId, Term};
use bellwether_wal::Vote;

use super::cluster::{Cluster, Engine, Voter};
use super::tests::{ms, new_cluster, voter};
use super::{Action, Candidacy, Election, Grant, LeaderTransfer, Policy, PreVote, PreVoteDecision};
use crate::timing::tests::DEFAULTS;

const TICK: Duration = Duration::from_millis(20);
/// The random numbers. Each node begins at its own place, and takes the next one after each campaign.
const RANDOM: [f64; 5] = [0.4, 0.0, 0.8, 0.2, 0.6];

/// A node's process, which ends in a crash.
struct Process {
    election: Election,
    leads: bool,
    /// The last time at which a majority answered it as the leader.
    acknowledged: Option<Instant>,
    /// The leader whose stream of entries it has.
    follows: Option<usize>,
}

/// A node's machine and disk.
struct Node {
    process: Option<Process>,
    /// True if the machine is off, so that no system refuses connections for it.
    is_off: bool,
    /// True if it cannot exchange messages with any other node.
    is_cut: bool,
    vote: Vote,
    /// The number of writes in its log.
    log: u64,
    campaigns: usize,
    priority: u32,
    /// Its place on a line. Pings report the distance between two places as the round trip.
    place_ms: u64,
}

impl Node {
    fn new(i: usize) -> Self {
        let (vote, priority) = (new_cluster(3).engine.vote, DEFAULT_LEADER_PRIORITY);
        Self {
            process: None,
            is_off: false,
            is_cut: false,
            vote,
            log: 0,
            campaigns: i,
            priority,
            place_ms: 0,
        }
    }
}

struct Model {
    policy: ElectionPolicy,
    began: Instant,
    now: Instant,
    nodes: Vec<Node>,
    output: String,
}

fn id(i: usize) -> MemberId {
    MemberId(i as u64 + 1)
}

fn index(id: MemberId) -> usize {
    id.0 as usize - 1
}

fn name(i: usize) -> String {
    format!("node-{}", i + 1)
}

fn named(name: &str) -> usize {
    index(MemberId(name.trim_start_matches("node-").parse().expect("a node")))
}

/// The commands.
impl Model {
    fn new(policy: ElectionPolicy) -> Self {
        let now = Instant::now();
        Self { policy, began: now, now, nodes: (0..3).map(Node::new).collect(), output: String::new() }
    }

    /// Runs one command and returns its results.
    fn run(&mut self, line: &str) -> String {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["wait", time, "ms"] => {
                let until = self.now + ms(time.parse().expect("milliseconds"));
                while self.now < until {
                    self.tick();
                    self.now += TICK;
                }
            }
            ["start", ref names @ ..] => names.iter().for_each(|name| self.start(named(name))),
            ["places", ref places @ .., "ms"] => {
                let node =
                    |(i, ms): (usize, &&str)| Node { place_ms: ms.parse().expect("a place"), ..Node::new(i) };
                self.nodes = places.iter().enumerate().map(node).collect();
            }
            ["priority", name, priority] => {
                self.nodes[named(name)].priority = priority.parse().expect("a number")
            }
            ["move", "to", name] => {
                let leader = self.running().into_iter().find(|i| self.leads(*i)).expect("a leader");
                self.transfer(leader, id(named(name)), " as an operator asks", true);
            }
            ["kill", name] => self.nodes[named(name)].process = None,
            ["power", "off", name] => {
                let node = &mut self.nodes[named(name)];
                (node.process, node.is_off) = (None, true);
            }
            ["cut", name] => self.nodes[named(name)].is_cut = true,
            ["heal"] => self.nodes.iter_mut().for_each(|node| node.is_cut = false),
            ["write"] => self.write(),
            _ => panic!("unknown command: {line}"),
        }
        std::mem::take(&mut self.output)
    }

    fn start(&mut self, i: usize) {
        let election = Election {
            priority: self.nodes[i].priority,
            ..Election::new(id(i), Policy(self.policy), self.now)
        };
        self.nodes[i].process = Some(Process { election, leads: false, acknowledged: None, follows: None });
        self.nodes[i].is_off = false;
    }

    /// Appends an entry on the leader and on the nodes that it reaches, if they are a majority.
    fn write(&mut self) {
        let Some(leader) = self.running().into_iter().find(|i| self.leads(*i) && self.has_majority(*i))
        else {
            return self.note("refused: nobody leads");
        };
        let entry = self.nodes[leader].log + 1;
        let holders = self.running().into_iter().filter(|i| *i == leader || self.reaches(leader, *i));
        let holders: Vec<usize> = holders.collect();
        holders.iter().for_each(|i| self.nodes[*i].log = entry);
        let names: Vec<String> = holders.into_iter().map(name).collect();
        self.note(&format!("entry {entry} is on {}", names.join(", ")));
    }

    fn tick(&mut self) {
        self.running().into_iter().for_each(|i| self.send_pings(i));
        self.running().into_iter().for_each(|i| self.send_heartbeats(i));
        self.running().into_iter().for_each(|i| self.probe(i));
        self.running().into_iter().for_each(|i| self.drive(i));
    }
}

/// The network.
impl Model {
    fn note(&mut self, line: &str) {
        let _ = writeln!(self.output, "{:>6} ms  {line}", (self.now - self.began).as_millis());
    }

    fn say(&mut self, from: usize, to: usize, message: &str) {
        self.note(&format!("{} → {}: {message}", name(from), name(to)));
    }

    fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|i| self.nodes[*i].process.is_some()).collect()
    }

    fn process(&mut self, i: usize) -> &mut Process {
        self.nodes[i].process.as_mut().expect("it runs")
    }

    fn leads(&self, i: usize) -> bool {
        self.nodes[i].process.as_ref().is_some_and(|process| process.leads)
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        from != to && self.nodes[to].process.is_some() && !self.nodes[from].is_cut && !self.nodes[to].is_cut
    }

    fn min_rtt(&self, a: usize, b: usize) -> Duration {
        ms(self.nodes[a].place_ms.abs_diff(self.nodes[b].place_ms))
    }

    fn send_pings(&mut self, from: usize) {
        let rtts = self.reached_by(from).into_iter().map(|to| (id(to), self.min_rtt(from, to))).collect();
        let (now, candidacy) = (self.now, Candidacy { priority: self.nodes[from].priority, rtts });
        for to in self.reached_by(from) {
            self.process(to).election.on_ping(now, id(from), Some(candidacy.clone()));
        }
    }

    fn reached_by(&self, from: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|to| self.reaches(from, *to)).collect()
    }

    /// Whether this number of other nodes makes a majority together with one more.
    fn is_majority(&self, others: usize) -> bool {
        (others + 1) * 2 > self.nodes.len()
    }

    fn has_majority(&self, i: usize) -> bool {
        self.is_majority(self.reached_by(i).len())
    }
}

/// The engine and the driver.
impl Model {
    fn cluster(&self, me: usize) -> Cluster {
        let (node, new) = (&self.nodes[me], new_cluster(self.nodes.len() as u64));
        let acknowledged = node.process.as_ref().and_then(|process| process.acknowledged);
        let engine = Engine {
            term: node.vote.term,
            vote: node.vote,
            leads: self.leads(me),
            quorum_acked_ago: acknowledged.map(|at| self.now - at),
            ..new.engine
        };
        let is_caught_up = |i: usize| engine.leads && self.reaches(me, i) && self.nodes[i].log == node.log;
        let voters = (0..self.nodes.len()).map(|i| Voter {
            is_unreachable: i != me && !self.reaches(me, i),
            is_caught_up: is_caught_up(i),
            keeps_up: is_caught_up(i),
            min_rtt: Some(self.min_rtt(me, i)),
            round_trip: self.reaches(me, i).then(|| self.min_rtt(me, i)),
            ..voter(id(i).0)
        });
        // Each leader begins with an entry of its own.
        let last_log = Some(node.log + u64::from(node.vote.committed || node.vote.term > 1));
        Cluster { engine, voters: voters.collect(), last_log, ..new }
    }

    fn drive(&mut self, i: usize) {
        let (now, cluster) = (self.now, self.cluster(i));
        let random = RANDOM[self.nodes[i].campaigns % RANDOM.len()];
        let election = &mut self.process(i).election;
        let was_silent = election.published.is_silent;
        let actions = election.on_tick(now, random, &cluster);
        if election.published.is_silent && !was_silent {
            self.note(&format!("{} hears no majority any more, and falls silent", name(i)));
        }

        for action in actions {
            match action {
                Action::Campaign => self.ask_for_pre_votes(i),
                Action::Transfer(to, why) => self.transfer(i, to, &format!(", {why}"), false),
                Action::Move(to, advantage) => self.transfer(i, to, &format!(" {advantage}"), false),
                Action::AnnounceTurn(_) | Action::CountLeader => {}
            }
        }
    }

    fn transfer(&mut self, from: usize, to: MemberId, why: &str, by_operator: bool) {
        self.note(&format!("{} hands over to {}{why}", name(from), name(index(to))));
        let last_transfer = LeaderTransfer { term: self.nodes[from].vote.term, to, by_operator };
        [from, index(to)].into_iter().for_each(|i| self.process(i).election.on_transfer(last_transfer));
        self.ask_for_votes(index(to), true);
    }

    /// Tells the election if the leader's process has ended, because its machine closes the port.
    fn probe(&mut self, i: usize) {
        let (now, engine) = (self.now, self.cluster(i).engine);
        let Some(contact) = self.process(i).election.published.followed(now, &engine) else { return };
        let leader = &self.nodes[index(contact.leader)];
        let refuses = leader.process.is_none() && !leader.is_off && !leader.is_cut && !self.nodes[i].is_cut;
        if refuses && self.process(i).election.on_port_closed(contact) {
            self.say(i, index(contact.leader), "your port is closed");
        }
    }

    fn send_heartbeats(&mut self, leader: usize) {
        if !self.leads(leader) || self.process(leader).election.published.is_silent {
            return;
        }
        let (now, vote) = (self.now, self.nodes[leader].vote);
        for to in self.reached_by(leader) {
            if self.nodes[to].vote.term > vote.term {
                self.say(to, leader, &format!("term {} is over", vote.term));
                return self.store_vote(leader, self.nodes[to].vote);
            }
            self.store_vote(to, vote);
            self.nodes[to].log = self.nodes[leader].log;
            self.process(to).election.on_leader_message(now, vote.term, id(leader));
            if self.process(to).follows.replace(leader) != Some(leader) {
                self.say(leader, to, &format!("I lead term {}", vote.term));
            }
        }
        if self.has_majority(leader) {
            self.process(leader).acknowledged = Some(now);
        }
    }

    fn ask_for_pre_votes(&mut self, me: usize) {
        self.nodes[me].campaigns += 1;
        let (now, term, log) = (self.now, self.nodes[me].vote.term + 1, self.nodes[me].log);
        self.note(&format!("{} → all: would you vote for me in term {term}?", name(me)));

        let mut granted = 0;
        for voter in self.reached_by(me) {
            let (cluster, its_log) = (self.cluster(voter), self.nodes[voter].log);
            let is_leader = self.leads(voter) && self.has_majority(voter);
            let is_qualified = !is_leader && self.may_vote(voter, term, me);
            let request = PreVote { candidate: id(me), term, is_qualified, has_same_log: its_log == log };
            let answer = match self.process(voter).election.on_pre_vote(now, request, &cluster) {
                PreVoteDecision::Grant => "yes",
                PreVoteDecision::LeaderIsAlive => "no, I hear the leader",
                PreVoteDecision::MyTurnFirst => "no, my turn comes first",
                PreVoteDecision::NotQualified if is_leader => "no, I lead",
                PreVoteDecision::NotQualified if its_log > log => "no, my log is longer",
                PreVoteDecision::NotQualified => "no, I have voted in that term",
            };
            self.say(voter, me, answer);
            let grant = Grant { voter: id(voter), term, asked: now, has_same_log: its_log == log };
            granted +=
                usize::from(answer == "yes" && self.process(me).election.on_grant(now, grant, DEFAULTS));
        }
        if self.is_majority(granted) {
            self.ask_for_votes(me, false);
        }
    }

    fn ask_for_votes(&mut self, me: usize, is_transfer: bool) {
        let (now, term) = (self.now, self.nodes[me].vote.term + 1);
        let vote = Vote { term, voted_for: id(me).0, committed: false };
        self.store_vote(me, vote);
        self.note(&format!("{} → all: vote for me in term {term}", name(me)));

        let mut votes = 0;
        for voter in self.reached_by(me) {
            let engine = self.cluster(voter).engine;
            if self.process(voter).election.on_vote(now, is_transfer, &engine)
                && self.may_vote(voter, term, me)
            {
                self.store_vote(voter, vote);
                self.say(voter, me, "you have my vote");
                votes += 1;
            }
        }
        if self.is_majority(votes) {
            (self.nodes[me].vote.committed, self.process(me).leads) = (true, true);
            self.note(&format!("{} leads term {term}", name(me)));
            self.send_heartbeats(me);
        }
    }

    /// One vote in each term, for a log that is at least as new (Raft, sections 5.2 and 5.4.1).
    fn may_vote(&self, voter: usize, term: Term, candidate: usize) -> bool {
        self.nodes[voter].vote.term < term && self.nodes[voter].log <= self.nodes[candidate].log
    }

    fn store_vote(&mut self, i: usize, vote: Vote) {
        if std::mem::replace(&mut self.nodes[i].vote, vote) != vote {
            let process = self.process(i);
            (process.leads, process.acknowledged, process.follows) = (false, None, None);
        }
    }
}

/// Runs the commands of a file again and returns its new content.
fn replay(text: &str) -> String {
    let mut replayed = String::new();
    let mut model = None;
    for line in text.lines() {
        if let Some(policy) = line.strip_prefix("policy: ") {
            let all = [ElectionPolicy::Raft, ElectionPolicy::LowestId, ElectionPolicy::HighestId];
            let policy = all.into_iter().find(|known| known.as_str() == policy).expect("a policy");
            model = Some(Model::new(policy));
        }
        if let Some(command) = line.strip_prefix("> ") {
            let output = model.as_mut().expect("the policy comes first").run(command);
            let _ = write!(replayed, "{line}\n{output}");
        } else if line.is_empty() || line.starts_with('#') || line.starts_with("policy: ") {
            let _ = writeln!(replayed, "{line}");
        }
    }
    replayed
}

#[test]
fn elections_match_their_traces() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/election/traces");
    let files = std::fs::read_dir(&dir).expect("the traces").map(|entry| entry.expect("a file").path());
    let mut files: Vec<PathBuf> =
        files.filter(|file| file.extension().is_some_and(|kind| kind == "txt")).collect();
    files.sort();
    assert!(files.len() >= 6, "traces are missing in {}", dir.display());
    for file in files {
        let written = std::fs::read_to_string(&file).expect("a trace");
        let replayed = replay(&written);
        if std::env::var_os("TEST_BLESS").is_some_and(|value| value == "1") {
            std::fs::write(&file, &replayed).expect("written");
        } else {
            assert_eq!(written, replayed, "{}: `just bless` writes it again", file.display());
        }
    }
}
