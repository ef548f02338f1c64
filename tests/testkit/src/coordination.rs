//! Clients that use leases, a lock, an election, a counter and accounts, and record what they learn.
//!
//! They reach the cluster through [`Nodes`], so the same clients run against real processes and in the simulation.
//! [`bellwether_check::coordination`] checks their history.

use std::collections::BTreeSet;
use std::time::Duration;

use bellwether_check::coordination::{Contradiction, Fact, Observation, Queue, check_coordination};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{Failure, Reply, Request, Rng};

/// The shortest TTL that a lease can have, so that many end during a history.
const TTL: Duration = Duration::from_secs(2);
/// A contender waits for less time than a holder may keep the lock, so some leave from the middle of the queue.
const MAX_WAIT_MS: u64 = 900;
const MAX_PAUSE_MS: u64 = 300;
const ACCOUNTS: usize = 3;

/// The job of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leaseholder,
    Contender(Queue),
    Observer,
    /// There can be only one.
    Counter,
    Banker,
}

/// The clients of a history. It takes three contenders for one to wait behind another.
pub const ROLES: [Role; 10] = {
    use Role::*;
    let (lock, election) = (Contender(Queue::Lock), Contender(Queue::Election));
    [Leaseholder, lock, lock, lock, election, election, Observer, Counter, Banker, Banker]
};

/// The kinds of events that a history needs to exercise all guarantees.
pub const KINDS: [&str; 6] =
    ["lease ended", "write under a lock", "value proclaimed", "leader seen", "count", "transfer"];

/// The transport to a cluster.
pub trait Nodes {
    fn count(&self) -> usize;
    /// The time on one clock for all clients, which is at least as fast as that of any node.
    fn now(&self) -> Duration;
    fn is_stopped(&self) -> bool;
    /// The time that a node gets for a request.
    fn deadline(&self) -> Duration;
    /// Waits for the response for longer than the deadline and a contender's wait together.
    fn send(&self, node: usize, request: Request) -> impl Future<Output = Result<Reply, Failure>>;
}

#[derive(Default)]
pub struct Coordination {
    history: Mutex<Vec<Observation>>,
}

impl Coordination {
    /// Runs one client until the nodes say that it shall stop.
    pub async fn client<N: Nodes>(&self, nodes: &N, role: Role, seed: u64) {
        let mut client = Client { history: &self.history, nodes, rng: Rng::new(seed), counted: 0 };
        while client.pause().await {
            // A round ends at the first request without a useful response.
            match role {
                Role::Leaseholder => client.use_lease().await,
                Role::Contender(queue) => client.contend(queue).await,
                Role::Observer => client.observe().await,
                Role::Counter => client.count().await,
                Role::Banker => client.transfer().await,
            };
        }
    }

    pub fn verdict(&self) -> Result<(), Contradiction> {
        check_coordination(&self.history.lock())
    }

    /// The [`KINDS`] of events that the history has.
    pub fn kinds(&self) -> BTreeSet<&'static str> {
        let kind = |answer: &Observation| match answer.fact {
            Fact::Ended { .. } => Some(0),
            Fact::Guarded { .. } => Some(1),
            Fact::Proclaimed { .. } => Some(2),
            Fact::Leader { .. } => Some(3),
            Fact::Counted { .. } => Some(4),
            Fact::Transferred(_) => Some(5),
            _ => None,
        };
        self.history.lock().iter().filter_map(kind).map(|kind: usize| KINDS[kind]).collect()
    }
}

struct Client<'a, N> {
    history: &'a Mutex<Vec<Observation>>,
    nodes: &'a N,
    rng: Rng,
    /// The number of additions that the counter has left behind.
    counted: u64,
}

/// A reply, with the times around its request.
struct TimedReply {
    began: Duration,
    ended: Duration,
    status: u16,
    body: Value,
}

impl TimedReply {
    fn ok(self) -> Option<Self> {
        (self.status == 200).then_some(self)
    }

    fn number(&self, field: &str) -> u64 {
        self.body[field].as_u64().unwrap_or_else(|| panic!("no {field} in {}", self.body))
    }

    fn lease(&self) -> u64 {
        let lease = self.body["lease"].as_str().and_then(|lease| u64::from_str_radix(lease, 16).ok());
        lease.unwrap_or_else(|| panic!("no lease in {}", self.body))
    }
}

impl<N: Nodes> Client<'_, N> {
    /// Returns whether the client goes on.
    async fn pause(&mut self) -> bool {
        tokio::time::sleep(Duration::from_millis(self.rng.next() % MAX_PAUSE_MS)).await;
        !self.nodes.is_stopped()
    }

    /// `path` ends with `?` or `&`.
    fn target(&self, path: &str) -> String {
        format!("{path}timeout={}ms", self.nodes.deadline().as_millis())
    }

    async fn ask(&mut self, request: Request) -> Option<TimedReply> {
        let (node, began) = (self.rng.below(self.nodes.count()), self.nodes.now());
        let reply = self.nodes.send(node, request).await.ok()?;
        let status = reply.status.as_u16();
        assert!(!matches!(status, 400 | 422), "a valid request was refused: {}", reply.text());
        Some(TimedReply { began, ended: self.nodes.now(), status, body: reply.json_or_null() })
    }

    async fn txn(&mut self, txn: Value) -> Option<TimedReply> {
        let done = self.ask(Request::post(self.target("/v1/txn?forward&"), txn.to_string())).await?.ok();
        done.filter(|done| done.body["succeeded"] == true)
    }

    fn note(&self, response: &TimedReply, fact: Fact) {
        self.history.lock().push(Observation { began: response.began, ended: response.ended, fact });
    }

    /// Renews a lease with a key for up to several times its time to live, and then watches both end.
    async fn use_lease(&mut self) -> Option<()> {
        let grant = self.target(&format!("/v1/leases?ttl={}s&", TTL.as_secs()));
        let granted = self.ask(Request::post(grant, "")).await?.ok()?;
        let lease = granted.lease();
        self.note(&granted, Fact::Renewed { lease, ttl: TTL });
        let put = self.target(&format!("/key/leased/{lease}?forward&ack=quorum&lease={lease:x}&"));
        self.ask(Request::put(put, "1")).await?.ok()?;

        let of_lease = self.target(&format!("/v1/leases/{lease:x}?"));
        let of_key = self.target(&format!("/key/leased/{lease}?consistency=linearizable&"));
        let (mut renewals, mut ends) = (self.rng.below(40), 0);
        // The client keeps polling after the expiry, because neither may come back.
        while ends < 4 && self.pause().await {
            let (request, fact) = match renewals {
                0 if self.rng.below(2) == 0 => (Request::get(&of_key), Fact::Alive { lease }),
                0 => (Request::get(&of_lease), Fact::Alive { lease }),
                _ => (Request::put(&of_lease, ""), Fact::Renewed { lease, ttl: TTL }),
            };
            renewals = renewals.saturating_sub(1);
            match self.ask(request).await {
                Some(response) if response.status == 200 => self.note(&response, fact),
                Some(response) if response.status == 404 => {
                    self.note(&response, Fact::Ended { lease });
                    ends += 1;
                }
                _ => {}
            }
        }
        Some(())
    }

    /// Gets the lock or the leadership, makes some writes that only its holder can make, and gives it up.
    async fn contend(&mut self, queue: Queue) -> Option<()> {
        let name = if queue == Queue::Lock { "locks/shared" } else { "elections/shared" };
        let wait_ms = self.rng.next() % MAX_WAIT_MS;
        let acquire = self.target(&format!("/v1/{name}?ttl={}s&wait={wait_ms}&", TTL.as_secs()));
        let held =
            self.ask(Request::post(acquire, if queue == Queue::Lock { "" } else { "0" })).await?.ok()?;
        let (lease, token) = (held.lease(), held.number("fencingToken"));
        self.note(&held, Fact::Acquired { queue, token, revision: held.number("revision") });

        let own = self.target(&format!("/v1/{name}?lease={lease:x}&"));
        for _ in 0..=self.rng.below(5) {
            self.pause().await;
            if queue == Queue::Election {
                let value = self.rng.next();
                let done = self.ask(Request::put(&own, value.to_string())).await?.ok()?;
                self.note(&done, Fact::Proclaimed { token, revision: done.number("revision"), value });
            } else {
                let is_held = json!({"key": format!("{name}/{lease:x}"), "createRevision": token});
                let done =
                    self.txn(json!({"if": [is_held], "then": [{"put": "guarded", "value": token}]})).await?;
                self.note(&done, Fact::Guarded { queue, token, revision: done.number("revision") });
            }
        }
        self.ask(Request::delete(own)).await.map(drop)
    }

    async fn observe(&mut self) -> Option<()> {
        let seen = self.ask(Request::get(self.target("/v1/elections/shared?"))).await?.ok()?;
        let revision = seen.number("revision");
        let fact = match seen.body["led"] == true {
            true => {
                Fact::Leader { token: seen.number("fencingToken"), revision, value: seen.number("value") }
            }
            false => Fact::NoLeader { revision },
        };
        self.note(&seen, fact);
        Some(())
    }

    async fn count(&mut self) -> Option<()> {
        let nth = self.counted + 1;
        let add = Request::post(self.target("/v1/increment/counter?forward&"), "");
        let done = self.ask(add.header("idempotency-key", format!("count-{nth}"))).await?.ok()?;
        self.note(&done, Fact::Counted { nth, sum: done.number("value") });

        // Otherwise the client repeats the request, as if this response had been lost.
        self.counted += u64::from(self.rng.below(4) > 0);
        Some(())
    }

    async fn transfer(&mut self) -> Option<()> {
        let key = |account: usize| format!("account/{account}");
        let all: Vec<Value> = (0..ACCOUNTS).map(|account| json!({"get": key(account)})).collect();
        let read = self.txn(json!({"then": all})).await?;
        let field = |account: usize, name| read.body["results"][account][name].as_i64().unwrap_or(0);
        self.note(&read, Fact::Balances((0..ACCOUNTS).map(|account| field(account, "value")).collect()));

        // Meanwhile, the other banker may change one of the accounts.
        self.pause().await;
        let from = self.rng.below(ACCOUNTS);
        let (to, amount) =
            ((from + 1 + self.rng.below(ACCOUNTS - 1)) % ACCOUNTS, 1 + self.rng.below(99) as i64);
        let replaced = [from, to].map(|account| (account, field(account, "revision").cast_unsigned()));
        let unchanged =
            replaced.map(|(account, revision)| json!({"key": key(account), "revision": revision}));
        let put =
            |account, change: i64| json!({"put": key(account), "value": field(account, "value") + change});
        let done = self.txn(json!({"if": unchanged, "then": [put(from, -amount), put(to, amount)]})).await?;
        self.note(&done, Fact::Transferred(replaced));
        Some(())
    }
}
