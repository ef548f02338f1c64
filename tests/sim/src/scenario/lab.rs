//! Faults of the links, in a [`Scenario::lab`](super::Scenario::lab). The rules are those of `/v1/lab/network`.

use serde_json::Value;

use super::Cluster;

impl Cluster {
    /// Sets the faults of messages between `at` and `peer` on the node `at`.
    #[track_caller]
    pub fn set_faults(&self, at: usize, peer: usize, rules: Value) {
        self.put(at, &format!("/v1/lab/network/{}", self.name(peer)), &rules.to_string()).expect(200);
    }

    /// Sets the faults of all messages between the node `at` and its peers.
    #[track_caller]
    pub fn set_all_faults(&self, at: usize, rules: Value) {
        for peer in self.nodes().filter(|peer| *peer != at) {
            self.set_faults(at, peer, rules.clone());
        }
    }

    pub fn heal(&self) {
        for i in self.running() {
            self.delete(i, "/v1/lab/network").expect(200);
        }
    }

    /// The number of messages on the node `at` that faults of this kind have affected.
    pub fn fault_hits(&self, at: usize, kind: &str) -> u64 {
        let network = self.get(at, "/v1/lab/network").expect(200).json();
        let links = network["links"].as_array().expect("links").iter();
        let ways = links.flat_map(|link| [&link["send"], &link["receive"]]);
        ways.map(|way| way["counts"][kind].as_u64().expect("a count")).sum()
    }

    #[track_caller]
    pub fn expect_fault_hit(&self, at: usize, kind: &str) {
        assert!(self.fault_hits(at, kind) > 0, "{kind} never struck at {}", self.name(at));
    }
}
