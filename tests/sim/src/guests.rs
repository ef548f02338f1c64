//! A user whose permission to write comes and goes while nodes fail.
//!
//! Every member authorizes each write independently, at the write's position in the log. If two members came to
//! different verdicts, their states would differ, which the [`observer`](crate::observer) notices. This module looks
//! for another error: a write that succeeded although the permission was revoked before the write began. Each round
//! uses a new key, because a grant without a reply may still take effect later.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bellwether_testkit::Request;
use http::Method;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Failures, host};
use crate::http::{Login, send, send_as};
use crate::plan::Plan;
use crate::tally::Tally;
use crate::trace;
use crate::workload::Workload;

/// The time at which the cluster has certainly been bootstrapped.
const BEGIN: Duration = Duration::from_millis(2500);
const TIMEOUT: Duration = Duration::from_millis(2500);
const MAX_PAUSE_MS: u64 = 300;
/// Separates these random numbers from all others with the same seed.
const SALT: u64 = 0x6e57_5000;
/// The requests that create the users, in order. Each one may be sent twice.
const SETUP_REQUESTS: [(&str, &str); 7] = [
    ("user/add", r#"{"name":"root","password":"root"}"#),
    ("user/grant", r#"{"user":"root","role":"root"}"#),
    ("role/add", r#"{"name":"guest"}"#),
    ("user/add", r#"{"name":"guest","password":"guest"}"#),
    ("user/grant", r#"{"user":"guest","role":"guest"}"#),
    ("enable", "{}"),
    ("status", "{}"),
];

pub struct Guests {
    nodes: usize,
    seed: u64,
    workload: Rc<Workload>,
    failures: Failures,
    tally: Tally,
    /// The number of times that the permission was granted.
    times: Cell<u64>,
    /// True if the permission is revoked, and no request is running that could grant it again.
    is_forbidden: Cell<bool>,
}

impl Guests {
    pub fn new(plan: &Plan, workload: Rc<Workload>, failures: Failures, tally: Tally) -> Self {
        Self {
            nodes: plan.nodes(),
            seed: plan.seed,
            workload,
            failures,
            tally,
            times: Cell::default(),
            is_forbidden: Cell::default(),
        }
    }

    fn rng(&self, who: u64) -> SmallRng {
        SmallRng::seed_from_u64(self.seed ^ SALT ^ who)
    }

    /// Grants and revokes the permission repeatedly.
    pub async fn host(self: Rc<Self>) {
        let mut rng = self.rng(1);
        tokio::time::sleep(BEGIN).await;
        for (path, body) in SETUP_REQUESTS {
            while !self.workload.is_stopped() && !self.change(&mut rng, path, body).await {}
        }
        while !self.workload.is_stopped() {
            pause(&mut rng).await;
            self.is_forbidden.set(false);
            self.times.set(self.times.get() + 1);
            let key = BASE64_STANDARD.encode(self.key());
            let granted = format!(r#"{{"name":"guest","perm":{{"permType":"WRITE","key":"{key}"}}}}"#);
            let is_known = self.change(&mut rng, "role/grant", &granted).await;
            pause(&mut rng).await;
            let revoked = format!(r#"{{"role":"guest","key":"{key}"}}"#);
            while !self.change(&mut rng, "role/revoke", &revoked).await {
                if self.workload.is_stopped() {
                    return;
                }
            }
            self.is_forbidden.set(is_known);
            if is_known {
                self.tally.add("permission revoked");
            }
        }
    }

    fn key(&self) -> String {
        format!("guest-{}", self.times.get())
    }

    /// Sends a change of the users. Returns whether the change is in effect, now or from an earlier attempt.
    async fn change(&self, rng: &mut SmallRng, path: &str, body: &str) -> bool {
        let node = rng.random_range(0..self.nodes);
        let request = Request::post(format!("/v3/auth/{path}"), body.to_owned());
        let reply = send(node, request, TIMEOUT).await;
        let found_done = ["already exists", "permission is not granted"];
        let done = reply.as_ref().is_ok_and(|reply| {
            reply.status == 200 || found_done.iter().any(|words| reply.text().contains(words))
        });
        trace::event(|| format!("auth/{path} through {}: {done}", host(node)));
        if !done {
            pause(rng).await;
        }
        done
    }

    /// Writes repeatedly, with or without the permission.
    pub async fn guest(self: Rc<Self>) {
        let mut rng = self.rng(2);
        tokio::time::sleep(BEGIN).await;
        while !self.workload.is_stopped() {
            pause(&mut rng).await;
            let (node, is_forbidden, key) =
                (rng.random_range(0..self.nodes), self.is_forbidden.get(), self.key());
            let request =
                Request::new(Method::PUT, format!("/key/{key}?forward=true&timeout=1500ms")).body("1");
            let reply = send_as(Login::Guest, node, request, TIMEOUT).await;
            let Ok(reply) = reply else { continue };
            trace::event(|| format!("the guest's write through {}: {}", host(node), reply.status.as_u16()));
            if reply.status == 200 && is_forbidden {
                let why = format!("{} let the guest write, who may not any more", host(node));
                self.failures.borrow_mut().push(why);
            }
        }
    }
}

async fn pause(rng: &mut SmallRng) {
    tokio::time::sleep(Duration::from_millis(rng.random_range(0..MAX_PAUSE_MS))).await;
}
