//! Raft and the registration of boots, for the model. An entry is committed and applied as soon as a leader appends it.

use bellwether_base::types::{ClusterId, MemberId};

use super::model::{Change, Machine, Member, Site};
use crate::membership::arbiter::planted::{PlantedBug, is_planted};
use crate::membership::boots::BootRecord;

fn majority(members: &[Member]) -> usize {
    members.iter().filter(|member| member.is_voter).count() / 2 + 1
}

impl Site {
    /// Commits a change on the leader and all who follow it.
    pub(crate) fn append(&mut self, leader: usize, change: Change) {
        let term = self.machines[leader].dir.term;
        self.machines[leader].dir.log.push((term, change));
        let log = self.machines[leader].dir.log.clone();
        for Machine { dir, process, .. } in &mut self.machines {
            if process.as_ref().is_some_and(|process| process.leader == Some(leader)) {
                dir.is_in_alarm |= !log.starts_with(&dir.log) && !dir.writes().is_empty();
                dir.term = term;
                if !dir.is_in_alarm {
                    dir.log.clone_from(&log);
                }
            }
        }
    }

    /// Lets `witness` check and record the boot of `node`, as a registration and the later messages do.
    fn admit(&mut self, witness: usize, node: usize) -> bool {
        let Machine { dir, process, .. } = &self.machines[node];
        let applied = dir.last().map_or(0, |last| last.index);
        let boot = BootRecord { applied, ..process.as_ref().expect("it runs").boot.clone() };
        let member = dir.ids.expect("a member").1;

        let dir = &mut self.machines[witness].dir;
        let is_copy = dir.boots.get(&member).is_some_and(|known| {
            let has_lost = boot.has_lost_entries_of(known) && !is_planted(PlantedBug::AppliedIgnored);
            known.run != boot.run && (!boot.descends_from(known.run) || has_lost)
        });
        if is_copy {
            let witness = dir.ids.expect("a member").1;
            self.machines[node]
                .process
                .as_mut()
                .expect("it runs")
                .refusals
                .insert(witness, "a copy".to_owned());
            return false;
        }
        dir.boots.insert(member, boot);
        true
    }

    /// Connects the members, and elects leaders.
    pub(crate) fn replicate(&mut self) {
        let count = self.machines.len();
        let mut connected = vec![vec![false; count]; count];
        for (a, b) in (0..count).flat_map(|a| (0..count).map(move |b| (a, b))) {
            let is_in = |node: usize| self.machines[node].process.as_ref().is_some_and(|it| it.is_cleared);
            let (own, other) = (&self.machines[a].dir, &self.machines[b].dir);
            let is_member = |(cluster, id): (ClusterId, MemberId)| {
                own.ids.is_some_and(|ids| ids.0 == cluster)
                    && own.members().iter().any(|member| member.id == id)
            };
            if is_in(a) && is_in(b) && other.ids.is_some_and(is_member) {
                connected[a][b] = a == b || (self.admit(a, b) & self.admit(b, a));
            }
        }

        let leads =
            |node: usize| self.machines[node].process.as_ref().is_some_and(|it| it.leader == Some(node));
        let mut candidates: Vec<usize> = self.nodes().collect();
        candidates.sort_by_key(|node| std::cmp::Reverse((leads(*node), self.machines[*node].dir.last())));
        let incumbents: Vec<usize> = self.nodes().filter(|node| leads(*node)).collect();
        self.machines.iter_mut().flat_map(|machine| &mut machine.process).for_each(|it| it.leader = None);
        for candidate in candidates {
            self.elect(candidate, &connected[candidate], incumbents.contains(&candidate));
        }
    }

    fn elect(&mut self, candidate: usize, connected: &[bool], is_incumbent: bool) {
        let is_free = |node: usize| {
            connected[node] && self.machines[node].process.as_ref().is_some_and(|it| it.leader.is_none())
        };
        let members = self.machines[candidate].dir.members();
        let voters: Vec<usize> =
            members.iter().filter(|it| it.is_voter && is_free(it.node)).map(|it| it.node).collect();
        if !voters.contains(&candidate) || voters.len() < majority(members) {
            return;
        }

        let followers: Vec<usize> = self.nodes().filter(|node| is_free(*node)).collect();
        let is_behind = |node: &usize| {
            let dir = &self.machines[*node].dir;
            !dir.is_in_alarm && dir.log != self.machines[candidate].dir.log
        };
        let has_news = followers.iter().any(is_behind);
        let term = followers.iter().map(|node| self.machines[*node].dir.term).max().unwrap_or_default();
        for node in followers {
            self.machines[node].process.as_mut().expect("it runs").leader = Some(candidate);
        }
        if !is_incumbent {
            self.machines[candidate].dir.term = term + 1;
        }
        if !is_incumbent || has_news {
            self.append(candidate, Change::Blank);
        }
    }
}
