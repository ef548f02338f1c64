//! Machines with real arbiters, and minimal models of their directories and processes. All running nodes reach
//! each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::proto::data::Departure;
use bellwether_base::proto::peer::Run;
use bellwether_base::types::{ClusterId, Incarnation, LogId, MemberId, MemberName};
use bellwether_doctor::Conflict;

use crate::membership::arbiter::{
    Action, Arbiter, Contents, EmptyNode, Link, Overlap, ProbeResult, Record, Report, Round, State,
};
use crate::membership::boots::BootRecord;
use crate::membership::bootstrap::decide::{
    BootstrappedCluster, DiscoveredPeer, LocalState, NoResponse, PeerResponse, Step,
};
use crate::membership::bootstrap::initial_cluster::InitialCluster;

/// The machines of one cluster. Further ones repeat their names.
pub(crate) const NODES: usize = 4;
const ROUND: Duration = Duration::from_millis(100);
/// Longer than every timeout of the arbiter.
const LONG: Duration = Duration::from_secs(6);
/// Far more rounds than any change needs.
const MAX_ROUNDS: usize = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub id: MemberId,
    pub node: usize,
    pub is_voter: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Blank,
    Members(Vec<Member>),
    Write(u64),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    incarnation: u64,
    nonces: Vec<u64>,
    recorded: Option<InitialCluster>,
    pub ids: Option<(ClusterId, MemberId)>,
    pub term: u64,
    pub log: Vec<(u64, Change)>,
    pub boots: BTreeMap<MemberId, BootRecord>,
    /// The digest of the backup, and the writes in it.
    pub backup: Option<(u64, usize)>,
    pub record: Record,
    departure: Option<Departure>,
    /// The writes of each former member.
    pub kept: Vec<Vec<u64>>,
    pub has_ended: bool,
    is_removed: bool,
    /// A leader has offered other entries in place of committed ones.
    pub is_in_alarm: bool,
}

impl Directory {
    pub(crate) fn writes(&self) -> Vec<u64> {
        self.log
            .iter()
            .filter_map(|(_, change)| if let Change::Write(id) = change { Some(*id) } else { None })
            .collect()
    }

    fn membership(&self) -> (usize, &[Member]) {
        let mut entries = self.log.iter().enumerate().rev();
        let found = entries.find_map(|(index, entry)| match &entry.1 {
            Change::Members(members) => Some((index, &members[..])),
            _ => None,
        });
        found.unwrap_or((0, &[]))
    }

    pub(crate) fn members(&self) -> &[Member] {
        self.membership().1
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.log.last().map(|(term, _)| LogId { term: *term, index: self.log.len() as u64 - 1 })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settings {
    /// `PEERS` names the first three nodes.
    Peers,
    /// The same, in a StatefulSet.
    Pod,
    /// `PEERS` names these nodes.
    PeersOf([usize; 3]),
    Alone,
    Join(usize),
}

#[derive(Clone, Debug)]
pub(crate) struct Process {
    arbiter: Arbiter,
    started: Instant,
    pub boot: BootRecord,
    /// It may talk to the other members.
    pub is_cleared: bool,
    pub refusals: BTreeMap<MemberId, String>,
    pub leader: Option<usize>,
    pub conflict: Option<Conflict>,
}

#[derive(Clone, Debug)]
pub(crate) struct Machine {
    pub dir: Directory,
    pub settings: Settings,
    /// Its supervisor runs.
    pub is_on: bool,
    pub process: Option<Process>,
}

#[derive(Clone, Debug)]
pub(crate) struct Site {
    pub machines: Vec<Machine>,
    now: Instant,
    /// The source of all nonces and ids.
    counter: u64,
    /// The first rule that was broken between two settled states.
    pub violation: Option<String>,
}

pub(crate) fn name(node: usize) -> MemberName {
    MemberName::parse(&format!("n{}", node % NODES)).expect("a name")
}

pub(crate) fn node_of(name_or_url: &str) -> usize {
    name_or_url[1..].parse().expect("a name or a URL of the model")
}

fn url(node: usize) -> String {
    format!("u{node}")
}

fn incarnation(dir: &Directory) -> Incarnation {
    Incarnation(uuid::Uuid::from_u128(dir.incarnation.into()))
}

impl Site {
    pub(crate) fn new(settings: [Settings; NODES]) -> Self {
        let machine = |settings| Machine { dir: Directory::default(), settings, is_on: false, process: None };
        Self { machines: settings.map(machine).into(), now: Instant::now(), counter: 0, violation: None }
    }

    pub(crate) fn nodes(&self) -> std::ops::Range<usize> {
        0..self.machines.len()
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.counter += 1;
        // Ids are compared, so they must not be ordered by their age.
        self.counter.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 8
    }

    /// The directory that `snapshot restore` or `recover` makes.
    pub(crate) fn restored(&mut self, node: usize, writes: &[u64]) -> Directory {
        let (cluster, id) = (ClusterId(self.next()), MemberId(self.next()));
        let first = Change::Members(vec![Member { id, node, is_voter: true }]);
        let digest = writes.iter().fold(1, |sum: u64, write| sum.wrapping_add(*write));
        Directory {
            ids: Some((cluster, id)),
            log: [first]
                .into_iter()
                .chain(writes.iter().copied().map(Change::Write))
                .map(|it| (0, it))
                .collect(),
            backup: Some((digest, writes.len())),
            ..Directory::default()
        }
    }

    pub(crate) fn state(&self, node: usize) -> Option<State> {
        let machine = &self.machines[node];
        machine.process.as_ref().filter(|_| machine.dir.ids.is_some()).map(|it| it.arbiter.stance().state)
    }

    /// The leader through which this node acknowledges a write now.
    pub(crate) fn acknowledges(&self, node: usize) -> Option<usize> {
        let serves =
            |node: &usize| self.state(*node) == Some(State::Serving) && !self.machines[*node].dir.is_in_alarm;
        self.machines[node].process.as_ref()?.leader.filter(|leader| serves(leader) && serves(&node))
    }

    pub(crate) fn leaders(&self) -> Vec<usize> {
        self.nodes().filter(|node| self.acknowledges(*node) == Some(*node)).collect()
    }

    pub(crate) fn peers(&self, node: usize) -> Vec<usize> {
        match self.machines[node].settings {
            Settings::Peers | Settings::Pod => (0..3).filter(|peer| *peer != node).collect(),
            Settings::PeersOf(all) => all.into_iter().filter(|peer| *peer != node).collect(),
            Settings::Alone => Vec::new(),
            Settings::Join(member) => vec![member],
        }
    }

    fn may_be_new(&self, node: usize) -> bool {
        matches!(self.machines[node].settings, Settings::Pod | Settings::Join(_))
    }

    /// Runs until nothing changes, even after all timeouts.
    pub(crate) fn run_until_stable(&mut self) {
        let mut quiet_rounds = 0;
        for round in 0..MAX_ROUNDS {
            let before = self.outline();
            self.now += if quiet_rounds == 1 { LONG } else { ROUND };
            self.nodes().for_each(|node| self.supervise(node));
            self.nodes().for_each(|turn| self.step((turn + round) % self.machines.len()));
            self.replicate();

            quiet_rounds = if self.outline() == before { quiet_rounds + 1 } else { 0 };
            if quiet_rounds == 2 {
                return;
            }
        }
        self.violation.get_or_insert("the nodes never settle".to_owned());
    }

    fn outline(&self) -> Vec<impl PartialEq + use<>> {
        let outline = |Machine { dir, process, .. }: &Machine| {
            let process =
                process.as_ref().map(|it| (it.arbiter.stance().clone(), it.leader, it.refusals.len()));
            (process, dir.ids, dir.log.len(), dir.nonces.len(), dir.recorded.is_some())
        };
        self.machines.iter().map(outline).collect()
    }

    fn supervise(&mut self, node: usize) {
        let Machine { dir, settings, is_on, process } = &self.machines[node];
        let is_pod_again = dir.is_removed && *settings == Settings::Pod;
        if !is_on || process.is_some() || (dir.has_ended && !is_pod_again) {
            return;
        }
        if is_pod_again || (dir.departure.is_some() && dir.ids.is_some()) {
            self.set_aside(node);
        }

        let nonce = self.next();
        let machine = &mut self.machines[node];
        let dir = &mut machine.dir;
        if dir.incarnation == 0 {
            dir.incarnation = nonce;
        }
        let run = Run { starts: dir.nonces.len() as u64 + 1, nonce };
        let log_end = Some(dir.last().map_or(0, |last| last.index));
        machine.process = Some(Process {
            arbiter: Arbiter::new(dir.record.clone()),
            started: self.now,
            boot: BootRecord { run, ancestors: dir.nonces.clone(), log_end, ..BootRecord::default() },
            is_cleared: false,
            refusals: BTreeMap::new(),
            leader: None,
            conflict: None,
        });
        dir.nonces.push(nonce);
    }

    fn set_aside(&mut self, node: usize) {
        let old = std::mem::take(&mut self.machines[node].dir);
        let writes = old.writes();
        let mut new = Directory { departure: old.departure.clone(), ..Directory::default() };
        if old.departure.as_ref().is_some_and(|departure| departure.recovers) {
            new = self.restored(node, &writes);
        }
        new.kept = old.kept;
        match old.departure.is_none_or(|departure| departure.keeps_data) {
            true => new.kept.push(writes),
            false if writes.is_empty() => {}
            false => self.violation = Some(format!("n{node} has deleted data")),
        }
        self.machines[node].dir = new;
    }

    fn report(&self, node: usize) -> Option<Report> {
        let Machine { dir, process, .. } = &self.machines[node];
        let (process, (cluster, member)) = process.as_ref().zip(dir.ids)?;
        let (membership_index, members) = dir.membership();
        let writes = dir.writes().len();
        let mut boots = dir.boots.clone();
        boots.insert(member, process.boot.clone());
        Some(Report {
            name: name(node),
            url: url(node),
            client_url: url(node),
            cluster,
            member,
            members: members.iter().map(|it| (it.id, name(it.node))).collect(),
            member_urls: members.iter().map(|it| url(it.node)).collect(),
            has_peers: !self.peers(node).is_empty(),
            voters: members.iter().filter(|it| it.is_voter).map(|it| it.id).collect(),
            is_replica: members.iter().any(|it| it.id == member && !it.is_voter),
            membership_index: membership_index as u64,
            is_membership_committed: true,
            leader: process.leader.and_then(|leader| Some(self.machines[leader].dir.ids?.1)),
            contents: Contents {
                keys: writes as u64,
                revision: writes as u64 + 1,
                newest_write_ms: None,
                last: dir.last(),
                applied: dir.last().map_or(0, |last| last.index),
                has_data: writes > 0,
                has_writes: writes > dir.backup.map_or(0, |(_, restored)| restored),
                backup: dir.backup.map(|(digest, _)| digest),
            },
            boots,
            stance: process.arbiter.stance().clone(),
            overlap: Overlap::SameHistory,
        })
    }

    /// The response of `other` to a hello from `node`.
    fn report_to(&self, node: usize, other: usize) -> Option<Report> {
        let (own, its) = (&self.machines[node].dir.log, &self.machines[other].dir.log);
        let overlap = match (its.starts_with(own), its.len() < own.len()) {
            (true, _) => Overlap::SameHistory,
            (false, true) => Overlap::Lacks,
            (false, false) => Overlap::Contradicts,
        };
        Some(Report { overlap, ..self.report(other)? })
    }

    /// The reasons for which `node` polls `other`, if it does.
    fn link(&self, node: usize, other: usize) -> Option<Link> {
        let member_at = |of: usize, at: usize| {
            self.machines[of].dir.members().iter().find(|member| member.node == at).map(|member| member.id)
        };
        let mut link = Link {
            is_in_settings: self.peers(node).contains(&other),
            member: member_at(node, other),
            called_as: member_at(other, node).filter(|_| self.state(other).is_some()),
            in_settings_of: self.machines[other]
                .dir
                .ids
                .map(|(_, member)| member)
                .filter(|_| self.peers(other).contains(&node) && self.state(other).is_some()),
        };
        let Machine { dir, process, .. } = &self.machines[node];
        let remembered =
            process.as_ref()?.arbiter.remembered_rivals().into_iter().find(|(at, _)| *at == url(other));
        remembered.iter().for_each(|(_, remembered)| link.merge(*remembered));
        let is_target = dir.departure.as_ref().is_some_and(|departure| departure.urls.contains(&url(other)));
        let is_caller = link.called_as.is_some() || link.in_settings_of.is_some();
        let is_asked = link.is_configured() || is_caller || remembered.is_some() || is_target;
        (is_asked && other != node).then_some(link)
    }

    fn step(&mut self, node: usize) {
        match (&self.machines[node].process, self.report(node)) {
            (None, _) => {}
            (Some(_), None) => self.search(node),
            (Some(_), Some(me)) => self.compare(node, &me),
        }
    }

    fn round(&self, node: usize) -> Round {
        let mut round = Round { may_be_new: self.may_be_new(node), ..Round::default() };
        for (other, link) in self.nodes().filter_map(|other| Some((other, self.link(node, other)?))) {
            round.configured.extend(link.is_configured().then(|| url(other)));
            match self.machines[other].process {
                Some(_) => round.peers.extend(self.report_to(node, other).map(|report| (report, link))),
                None => drop(round.silent.insert(url(other))),
            }
        }
        round
    }

    fn compare(&mut self, node: usize, me: &Report) {
        let mut round = self.round(node);
        let is_rival = |(peer, _): &(Report, Link)| {
            let other = node_of(&peer.url);
            let is_related = [(node, other), (other, node)]
                .into_iter()
                .all(|(a, b)| super::names(self, a, b) || super::stands_in(self, a, b));
            peer.cluster != me.cluster && is_related && self.acknowledges(node_of(&peer.url)).is_some()
        };
        let rival_acknowledges = round.peers.iter().any(is_rival);
        let others_serve =
            round.peers.iter().any(|(it, _)| it.cluster == me.cluster && it.stance.state == State::Serving);

        let Machine { dir, process: slot, .. } = &mut self.machines[node];
        let process = slot.as_mut().expect("it runs");
        round.refusals = process.refusals.clone();
        let decision = process.arbiter.on_round(self.now, me, &round);
        dir.record = process.arbiter.record().clone();
        process.conflict = decision.conflict;

        let begins = decision.action == Action::Serve && me.stance.state != State::Serving && !others_serve;
        if begins && rival_acknowledges && process.arbiter.stance().side_has_quorum {
            self.violation.get_or_insert(format!("n{node} begins to serve before its rival has stopped"));
        }
        match decision.action {
            Action::Serve | Action::Hold => process.is_cleared = true,
            Action::Wait => {}
            Action::Fence if me.is_fenced() => {}
            Action::Fence => *slot = None,
            Action::Depart(departure) => {
                dir.departure = Some(departure);
                *slot = None;
            }
            action @ (Action::Refuse(_) | Action::Remove) => {
                dir.has_ended = true;
                dir.is_removed = action == Action::Remove;
                *slot = None;
            }
        }
    }

    /// Carries out `bellwether resolve` on one node, which has seen this `conflict`.
    pub(crate) fn resolve(
        &mut self,
        node: usize,
        conflict: &Conflict,
        keep: &str,
        recovers: bool,
    ) -> Result<(), String> {
        if !conflict.is_resolvable() {
            return Err("it knows of no conflict".to_owned());
        }
        let me = self.report(node).ok_or("it has no cluster")?;
        let round = self.round(node);
        let Machine { dir, process: slot, .. } = &mut self.machines[node];
        let process = slot.as_mut().expect("it has reported");
        dir.departure = process.arbiter.on_choice(&me, &round, conflict, keep, recovers)?;
        dir.record = process.arbiter.record().clone();
        slot.take_if(|_| dir.departure.is_some());
        Ok(())
    }

    fn response(&self, node: usize) -> Result<PeerResponse, NoResponse> {
        let Machine { dir, process, .. } = &self.machines[node];
        process.as_ref().ok_or(NoResponse::Silent)?;
        let known = |peer: usize| {
            let incarnation = incarnation(&self.machines[peer].dir);
            self.machines[peer].process.as_ref().map(|_| DiscoveredPeer {
                url: url(peer),
                name: name(peer),
                incarnation,
            })
        };
        let members = dir.members().iter().map(|member| (name(member.node), Incarnation::NONE)).collect();
        Ok(PeerResponse {
            name: name(node),
            incarnation: incarnation(dir),
            advertise: Some(url(node)),
            peers: self.peers(node).len(),
            knows: self.peers(node).into_iter().filter_map(known).collect(),
            recorded: dir.recorded.clone(),
            refused: BTreeSet::new(),
            bootstrapped: dir.ids.map(|(cluster, _)| BootstrappedCluster { cluster, members }),
        })
    }

    fn search(&mut self, node: usize) {
        let kept = |node: usize| self.machines[node].dir.kept.iter().map(|_| "aside".to_owned()).collect();
        let found = self.nodes().filter_map(|other| {
            let link = self.link(node, other)?;
            let report = self.report(other);
            let kept = if report.is_none() { kept(other) } else { Vec::new() };
            Some(ProbeResult { url: url(other), link, response: self.response(other), report, kept })
        });
        let found: Vec<ProbeResult> = found.collect();
        let Machine { dir, process, settings, .. } = &self.machines[node];
        let me = LocalState {
            name: name(node),
            incarnation: incarnation(dir),
            advertise: Some(url(node)),
            recorded: dir.recorded.clone(),
            refused: BTreeSet::new(),
            known_before: self.machines.iter().map(|machine| incarnation(&machine.dir)).collect(),
            own_url: url(node),
            joins: matches!(settings, Settings::Join(_)),
            may_be_new: self.may_be_new(node),
        };
        // This node starts at once, so it may bootstrap before its old cluster has called.
        let uptime = self.now - process.as_ref().expect("it runs").started;
        let is_called =
            |it: &&ProbeResult| it.link.is_in_settings || !uptime.is_zero() || dir.departure.is_some();
        let found: Vec<ProbeResult> = found.iter().filter(is_called).cloned().collect();
        let empty_node =
            EmptyNode { me, departure: dir.departure.clone(), kept: kept(node), is_exposed: false, uptime };

        match Arbiter::on_search(&empty_node, &found) {
            Step::Wait(_) => {}
            Step::Record { set, .. } => self.machines[node].dir.recorded = Some(set),
            Step::Bootstrap => self.begin(node),
            Step::Join(cluster) => self.join(node, cluster),
            Step::Fail(_) => self.end(node),
        }
    }

    fn end(&mut self, node: usize) {
        self.machines[node].dir.has_ended = true;
        self.machines[node].process = None;
    }

    fn begin(&mut self, node: usize) {
        let set = self.machines[node].dir.recorded.clone().expect("it has agreed");
        let members = set.members().into_iter();
        let members: Vec<Member> =
            members.map(|(id, it)| Member { id, node: node_of(&it.url), is_voter: true }).collect();
        let id = members.iter().find(|member| member.node == node).expect("it is an initial member").id;
        self.machines[node].dir.log = vec![(0, Change::Members(members))];
        self.enter(node, set.cluster(), id);
    }

    fn join(&mut self, node: usize, cluster: ClusterId) {
        let is_there = |leader: &usize| self.machines[*leader].dir.ids.is_some_and(|ids| ids.0 == cluster);
        let Some(leader) = self.leaders().into_iter().find(is_there) else { return };
        let mut members = self.machines[leader].dir.members().to_vec();
        let former = members.iter().find(|member| member.node == node).copied();
        let departure = self.machines[node].dir.departure.clone();

        let stays_learner = node == NODES - 1 || departure.is_some_and(|departure| departure.stays_learner);
        let id = MemberId(self.next());
        members.retain(|member| member.node != node);
        members.push(Member { id, node, is_voter: former.map_or(!stays_learner, |former| former.is_voter) });
        self.append(leader, Change::Members(members));

        let source = self.machines[leader].dir.clone();
        let dir = &mut self.machines[node].dir;
        dir.log = source.log;
        dir.backup = source.backup.map(|(digest, _)| (digest, 0));
        self.enter(node, cluster, id);
        self.replicate();
    }

    fn enter(&mut self, node: usize, cluster: ClusterId, id: MemberId) {
        let Machine { dir, process, .. } = &mut self.machines[node];
        dir.ids = Some((cluster, id));
        dir.departure = None;
        let process = process.as_mut().expect("it runs");
        process.arbiter.on_new_cluster(self.now);
        process.is_cleared = true;
    }
}

#[test]
fn a_call_says_nothing_about_the_next_node_at_its_address() {
    let mut site = Site::new(super::WITH_PEERS);
    site.machines.iter_mut().for_each(|machine| machine.is_on = true);
    site.run_until_stable();
    let caller = site.report(1).expect("a member");
    let link = Link { called_as: None, ..site.link(0, 1).expect("a peer") };

    assert!(link.is_configured_by(&caller));
    assert!(!link.is_configured_by(&Report { member: MemberId(site.next()), ..caller }));
}
