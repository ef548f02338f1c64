//! The page of locks, sessions, watches and lists.

use super::{AT_FOLLOWER, COORDINATION, Coordination, LISTS, Round, Row, SECURE, SESSIONS};
use crate::compare::page::{self, Page};
use crate::compare::ratios;
use crate::number::count;

const SECONDS_PER_DAY: f64 = 86_400.0;

impl Page for Coordination {
    fn markdown(&self, _: Option<&str>) -> String {
        let about = format!("Three nodes of each system, with etcd {}. {}", self.etcd_version, ratios::ABOUT);
        let head = page::head("Locks, sessions, watches and lists", &about, &self.circumstances);
        let speed = |row: &Row| {
            ratios::row(&self.systems, row.title, 1, |round| round.per_second.get(row.title).copied())
        };
        let at_follower = AT_FOLLOWER.map(|Row { title, .. }| {
            ratios::row(&self.systems, title, 2, |round| Some(1000.0 / round.per_second.get(title)?))
        });
        let others = COORDINATION.iter().chain([&SECURE]).map(speed);
        [
            format!("{head}\n\n"),
            page::table(&ratios::header(&self.systems, "Mean latency, ms"), at_follower),
            page::table(&ratios::header(&self.systems, "Lists per second"), LISTS.iter().map(speed)),
            page::table(&ratios::header(&self.systems, "Operations per second"), others),
            page::table(&ratios::header(&self.systems, "Cost"), self.cost()),
            self.method(),
        ]
        .concat()
    }
}

impl Coordination {
    fn cost(&self) -> [Vec<String>; 2] {
        let gb_per_day = |round: &Round| Some(round.session_bytes_per_second? * SECONDS_PER_DAY / 1e9);
        [
            ratios::row(&self.systems, SESSIONS, 2, gb_per_day),
            ratios::row(&self.systems, "memory of the largest node after the lists, MiB", 0, |round| {
                round.memory_mib
            }),
        ]
    }

    fn method(&self) -> String {
        format!(
            "## How it is measured\n\n\
            - The [client](../client/coordination.go) is the usual Go client of each system, and shares the cores with \
            the nodes. Each client has its own connection: the first to the leader, the others to all nodes in turn. \
            In the two rows with a follower, one client puts at the leader, and waits for the follower before its next put.\n\
            - The store has {keys} keys of 256 bytes and a twentieth as many pods of 7 kB, both written out of order. \
            A tenth of the keys fits into Bellwether's cache of rows, but neither all keys nor all pods do.\n\
            - Rounds: {rounds}, on the same clusters. In each, a system has a turn of {turn} s for each row.\n\
            - Locks use the server's `Lock` and `Unlock` calls, and on ZooKeeper the client's recipe. A ZooKeeper watch \
            fires once, so each watcher reads the key again. Its session is a connection, so registering includes \
            connecting.\n\
            - Bellwether has each renewal on a majority of the disks before it answers. etcd and ZooKeeper keep them in \
            the leader's memory, and give every session its full time again after an election.\n\
            - The idle sessions have a TTL of 10 s and one key each. Their bytes are the kernel's counts for the \
            processes, extrapolated from {idle} s in each round.\n",
            keys = count(self.plan.keys),
            rounds = self.plan.rounds,
            turn = self.plan.turn.as_secs_f64(),
            idle = self.plan.idle.as_secs(),
        )
    }
}
