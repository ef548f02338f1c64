//! The page of the Kubernetes workload.

use super::{CLIENTS, Kubernetes, Measured, POD_BYTES, Round, SLOW_PUT_BYTES, SLOW_PUTS_PER_SECOND};
use crate::compare::page::{self, Page};
use crate::compare::ratios::{self, median};
use crate::number::count;

const SECONDS_PER_DAY: f64 = 86_400.0;

impl Page for Kubernetes {
    fn markdown(&self, _: Option<&str>) -> String {
        let about = format!(
            "Three nodes of Bellwether, beside three of etcd {}. {}",
            self.etcd_version,
            ratios::ABOUT
        );
        let head = page::head("Under a Kubernetes control plane", &about, &self.circumstances);
        [
            format!("{head}\n\n"),
            page::table(&ratios::header(&self.systems, "Footprint"), self.footprint()),
            page::table(&ratios::header(&self.systems, "Updates of pods and node leases"), self.speed()),
            self.method(),
        ]
        .concat()
    }
}

impl Kubernetes {
    fn footprint(&self) -> [Vec<String>; 4] {
        let row = |title: &str, decimals, figure: &dyn Fn(&Round) -> f64| {
            ratios::row(&self.systems, title, decimals, |round| Some(figure(round)))
        };
        let idle_seconds = self.plan.idle.as_secs_f64();
        let gb_per_day = |bytes: f64| bytes / idle_seconds * SECONDS_PER_DAY / 1e9;
        let data_bytes = self.plan.pods as f64 * POD_BYTES as f64;
        let per_put = format!(
            "written per node for a put of {SLOW_PUT_BYTES} bytes, at {SLOW_PUTS_PER_SECOND} a second, kB"
        );
        [
            row("idle: written, GB per node and day", 2, &|round| gb_per_day(round.idle.written_bytes)),
            row("idle: CPU time of the cluster, ms per second", 0, &|round| {
                round.idle.cpu_seconds * 1e3 / idle_seconds
            }),
            row(&per_put, 1, &|round| round.written_bytes_per_put / 1e3),
            row("database file, times the data", 2, &|round| round.file_bytes / data_bytes),
        ]
    }

    fn speed(&self) -> [Vec<String>; 4] {
        let row = |title, figure: fn(&Measured) -> f64| {
            let of_turns = |round: &Round| median(&round.turns.iter().map(figure).collect::<Vec<_>>());
            ratios::row(&self.systems, title, 0, of_turns)
        };
        [
            row("updates per second", |turn| turn.per_second),
            row("median latency, µs", |turn| turn.median_us),
            row("99th percentile, µs", |turn| turn.p99_us),
            row("CPU time of all nodes per update, µs", |turn| turn.cpu_us),
        ]
    }

    fn method(&self) -> String {
        format!(
            "## How it is measured\n\n\
            - Rounds: {rounds}. Each starts new clusters, and writes {pods} pods and one lease that nobody uses. Each \
            value is the same {pod_bytes} bytes: a running pod of our chart, as kube-apiserver stored it. Neither \
            system shares anything between values.\n\
            - The clusters idle side by side for {idle} s, and daily figures are extrapolated from that. So they lack \
            the daily scrub, which reads the database file once, and the comparison of hashes every five minutes.\n\
            - Writes are the kernel's counts for the processes, which include no journal of the file system. \
            The file's size is that of its allocated blocks.\n\
            - The [client](../client/kubernetes.go) acts as three API servers, one on each node, with {CLIENTS} writers. \
            Three of four conditional updates go to pods, and the others to node leases. Each API server watches both \
            with previous values. Each second, a page of 500 pods is listed and the history is compacted.\n\
            - In a round, each system has {turns} turns of {turn} s, whose median counts. A turn ends when the watches \
            have all of its events. The client shares the cores with the nodes.\n",
            rounds = self.plan.rounds,
            pods = count(self.plan.pods),
            pod_bytes = count(POD_BYTES as u64),
            idle = self.plan.idle.as_secs(),
            turns = self.plan.turns,
            turn = self.plan.turn.as_secs(),
        )
    }
}
