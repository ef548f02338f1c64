//! Finds members that have moved to another port, host or `ADVERTISE_URL`.
//!
//! The membership in the log has an address for each member. A member that starts elsewhere is
//! found like this:
//!
//! 1. It registers with the others (`register`), and reports its URL and port. The receiver keeps the known address if
//!    that works. Otherwise it tries the reported one and its own `PEERS` ([`Locator::locate`]).
//! 2. A node that cannot reach a member searches its own `PEERS`, and asks the nodes that it finds there
//!    ([`Locator::relocate`]), so all members may move at once.
//! 3. A node that calls a member later and does not reach it looks in the same places
//!    ([`Locator::relocate_silent_members`]).
//! 4. An address counts only when the member itself responds there. It is persisted before it is used
//!    ([`Locator::note_move`]).
//! 5. The leader puts the new address into the membership (`changes`), where `/status`,
//!    etcd's member list and members that come back find it.
//! 6. If a member's `ADVERTISE_URL` failed in step 1, it is tried again until it works
//!    ([`Locator::retry_advertised_urls`]). It may only have been slow, or its name too new.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::data_dir;
use bellwether_base::env::Disk;
use bellwether_base::proto::data as pb;
use bellwether_base::proto::peer::{RegisterRequest, Run};
use bellwether_base::types::MemberId;
use bellwether_raft::Consensus;
use bellwether_raft::network::addresses::{Addresses, Move};

use crate::membership::discovery::hello::{Hello, LocalNode};

/// The hints in a message about the address of its sender.
#[derive(Clone, Debug, Default)]
pub(crate) struct SenderAddress {
    /// The URL that the sender believes it has.
    pub url: String,
    /// The source address of the connection.
    pub ip: Option<IpAddr>,
}

impl SenderAddress {
    /// The URLs to try, the best first.
    pub(crate) fn urls(&self) -> Vec<String> {
        if self.url.is_empty() {
            return Vec::new();
        }
        let seen = self.ip.and_then(|ip| with_host(&self.url, ip));
        [self.url.clone()].into_iter().chain(seen).collect()
    }
}

/// The interval between searches for an unreachable member, which may be down for a long time.
const RELOCATE_INTERVAL: Duration = Duration::from_secs(5);
/// How often a member must respond at an `ADVERTISE_URL` that has failed before.
const RESPONSES_IN_A_ROW: usize = 12;
/// The limit of remembered senders that the log does not list. There are a few new members at most.
const MAX_UNNAMED: usize = 16;

pub(crate) fn load(disk: &dyn Disk) -> io::Result<Addresses> {
    let stored = data_dir::load_addresses(disk)?.unwrap_or_default();
    let moved = |moved: pb::MovedMember| (MemberId(moved.member), Move { from: moved.from, to: moved.to });
    Ok(Addresses::new(stored.moved.into_iter().map(moved).collect()))
}

fn store(disk: &dyn Disk, moves: BTreeMap<MemberId, Move>) -> io::Result<()> {
    let moved =
        |(member, Move { from, to }): (MemberId, Move)| pb::MovedMember { member: member.0, from, to };
    let moved = moves.into_iter().map(moved).collect();
    data_dir::store_addresses(disk, &pb::Addresses { format: data_dir::FORMAT, moved })
}

/// The same host with another port.
fn with_port(url: &str, port: u32) -> Option<String> {
    let (host, _) = url.trim_end_matches('/').rsplit_once(':').filter(|(host, _)| host.contains("://"))?;
    Some(format!("{host}:{port}"))
}

/// The same port on another host.
fn with_host(url: &str, ip: IpAddr) -> Option<String> {
    let (scheme, rest) = url.trim_end_matches('/').split_once("://")?;
    let (_, port) = rest.rsplit_once(':')?;
    Some(format!("{scheme}://{}", SocketAddr::new(ip, port.parse().ok()?)))
}

/// Whether a node responded at its own `ADVERTISE_URL`.
fn is_advertised((url, hello): &(String, Hello)) -> bool {
    hello.response.advertise.as_ref() == Some(url)
}

/// Finds the other members, and remembers where they are.
pub(crate) struct Locator {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    /// Members that the log does not name yet, and where they responded.
    unnamed: Mutex<BTreeMap<MemberId, String>>,
    /// The `ADVERTISE_URL` of each member that was found only elsewhere when it registered.
    failed_advertised_urls: Mutex<BTreeMap<MemberId, String>>,
}

impl Locator {
    pub(crate) fn new(local: Arc<LocalNode>, consensus: Consensus) -> Self {
        Self { local, consensus, unnamed: Mutex::default(), failed_advertised_urls: Mutex::default() }
    }

    /// The URL of a member, from the membership or from this node's own search.
    pub(crate) fn url_of(&self, member: MemberId) -> Option<String> {
        let peer = self.consensus.peer(member).map(|peer| peer.url());
        peer.or_else(|| self.unnamed.lock().get(&member).cloned())
    }

    /// Looks for members that this node called and did not reach, though they may be alive elsewhere.
    pub(crate) async fn relocate_silent_members(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RELOCATE_INTERVAL).await;
            for member in self.consensus.view().members {
                if self.consensus.peer(member.id).is_some_and(|peer| peer.is_silent()) {
                    self.relocate(member.id).await;
                }
            }
            self.retry_advertised_urls().await;
        }
    }

    async fn retry_advertised_urls(&self) {
        let mut failed = self.failed_advertised_urls.lock().clone();
        failed.retain(|member, _| self.consensus.peer(*member).is_some());
        for (member, url) in failed {
            if self.always_leads_to(member, &url).await {
                self.failed_advertised_urls.lock().remove(&member);
                self.note_move(member, &url).await;
            }
        }
    }

    /// The URL may be that of a load balancer, which must not replace a working address by a lucky response.
    async fn always_leads_to(&self, member: MemberId, advertised: &str) -> bool {
        for _ in 0..RESPONSES_IN_A_ROW {
            if !self.responding_urls(member, None, &[advertised.to_owned()]).await.iter().any(is_advertised) {
                return false;
            }
        }
        true
    }

    /// The addresses of `urls` at which that very member responds, in their order.
    async fn responding_urls(
        &self,
        member: MemberId,
        run: Option<Run>,
        urls: &[String],
    ) -> Vec<(String, Hello)> {
        let answered = self.local.ask_each(urls.to_vec()).await.into_iter();
        let is_it = |hello: &Hello| hello.member == Some(member) && run.is_none_or(|run| run == hello.run);
        answered.filter(|(_, hello)| is_it(hello)).collect()
    }

    /// Finds the URL of a member that has just registered. `None` if it is unreachable.
    pub(crate) async fn locate(&self, member: MemberId, request: &RegisterRequest) -> Option<String> {
        let known = self.consensus.peer(member)?.url();
        let run = request.header.as_ref().and_then(|header| header.run);
        self.failed_advertised_urls.lock().remove(&member);

        let here = self.responding_urls(member, run, std::slice::from_ref(&known)).await.pop();
        // While the known URL works, only the member's own ADVERTISE_URL is preferred to it.
        let candidates = match &here {
            Some((_, hello)) => match &hello.response.advertise {
                Some(advertised) if *advertised != known => vec![advertised.clone()],
                _ => return Some(known),
            },
            None => {
                let guesses = [with_port(&known, request.port), Some(request.url.clone())];
                guesses.into_iter().flatten().chain(self.local.config.peers.iter().cloned()).collect()
            }
        };

        let found = self.responding_urls(member, run, &candidates).await;
        let (url, hello) = found.iter().find(|it| is_advertised(it)).or(found.first()).or(here.as_ref())?;
        if let Some(advertised) = hello.response.advertise.clone().filter(|advertised| advertised != url) {
            self.failed_advertised_urls.lock().insert(member, advertised);
        }
        self.note_move(member, url).await;
        Some(url.clone())
    }

    /// Finds the URL of a node that is the only member, and so has no peer to report it. Returns false if the node is
    /// unreachable. A node that serves no hello cannot try the URLs, and believes its settings.
    pub(crate) async fn locate_itself(&self, serves_hello: bool) -> bool {
        let me = self.consensus.me();
        let config = &self.local.config;
        let Some(known) = self.consensus.url_in_membership(me) else { return false };
        let moved = with_port(&known, config.port.into());
        if !serves_hello {
            self.note_move(me, &config.advertise_url.clone().or(moved).unwrap_or(known)).await;
            return true;
        }

        let urls: Vec<String> = config.advertise_url.iter().cloned().chain([known]).chain(moved).collect();
        let found = self.responding_urls(me, None, &urls).await;
        let Some((url, _)) = found.first() else { return false };
        self.note_move(me, url).await;
        true
    }

    /// Locates a sender that this node's log does not list yet: at the URL that it reports, at its source address, or
    /// at the URL that other members have for it.
    pub(crate) async fn find_unnamed(&self, member: MemberId, place: &SenderAddress) {
        let found = match self.responding_urls(member, None, &place.urls()).await.into_iter().next() {
            Some((url, _)) => Some(url),
            None => self.search(member).await.into_iter().next(),
        };
        let Some(url) = found else { return };
        let mut unnamed = self.unnamed.lock();
        if unnamed.len() >= MAX_UNNAMED {
            unnamed.clear();
        }
        unnamed.insert(member, url);
    }

    pub(crate) fn forget_unnamed(&self, member: MemberId) {
        self.unnamed.lock().remove(&member);
    }

    /// Searches for a member that does not respond at its known URL. Returns whether it was found.
    pub(crate) async fn relocate(&self, member: MemberId) -> bool {
        if self.is_fixed(member) {
            return false;
        }
        let found = self.search(member).await;
        // It may have been silent for a moment only.
        let known = self.consensus.view().member(member).map(|known| known.url.clone());
        if let Some(url) = found.first()
            && !found.iter().any(|url| Some(url) == known.as_ref())
        {
            self.note_move(member, url).await;
        }
        !found.is_empty()
    }

    /// Whether `PEER_IDS` says where this member is, so that no other address counts.
    fn is_fixed(&self, member: MemberId) -> bool {
        self.consensus
            .view()
            .member(member)
            .is_some_and(|it| self.local.config.fixed_peers.contains_key(&it.name))
    }

    /// The URLs at which a member responds, among those that this node and the other members know.
    async fn search(&self, member: MemberId) -> Vec<String> {
        let asked = self.local.known_urls(&self.consensus);
        let mut found = Vec::new();
        let mut hints = Vec::new();
        for (url, hello) in self.local.ask_each(asked.clone()).await {
            if hello.member == Some(member) {
                found.push(url);
            }
            hints.extend(hello.urls.into_iter().filter(|(id, url)| *id == member && !asked.contains(url)));
        }
        if found.is_empty() {
            let hints: Vec<String> = hints.into_iter().map(|(_, url)| url).collect();
            found.extend(self.responding_urls(member, None, &hints).await.into_iter().map(|(url, _)| url));
        }
        found
    }

    /// Uses another address for a member from now on, also after a restart.
    pub(crate) async fn note_move(&self, member: MemberId, url: &str) {
        let addresses = self.consensus.addresses().clone();
        let Some(from) = self.consensus.url_in_membership(member).filter(|_| !self.is_fixed(member)) else {
            return;
        };
        if addresses.find(member, &from) == url {
            return;
        }

        let disk = self.local.disk.clone();
        let name = self.consensus.view().name_of(member).to_owned();
        let moved = Move { from, to: url.to_owned() };
        let save = move || {
            // Another caller may have found the same address, and had its turn first.
            let before = addresses.find(member, &moved.from);
            if before == moved.to {
                return Ok(());
            }
            let mut moves = addresses.all();
            moves.insert(member, moved.clone());
            let saved = store(disk.as_ref(), moves);
            tracing::info!("{name} is reached at {} now, no longer at {before}", moved.to);
            addresses.set(member, moved);
            saved
        };
        if let Err(error) = self.local.small_files.write(save).await {
            tracing::error!(%error, "cannot save the new address of a member; a restart of this node will forget it");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bellwether_base::env::fake_disk::FakeDisk;

    #[test]
    fn only_the_port_is_replaced() {
        assert_eq!(with_port("http://node-2:4000", 5000).as_deref(), Some("http://node-2:5000"));
        assert_eq!(with_port("http://[::1]:4000/", 5000).as_deref(), Some("http://[::1]:5000"));
        assert_eq!(with_port("http://node-2", 5000), None);
    }

    #[test]
    fn a_sender_is_tried_where_it_says_and_where_it_calls_from() {
        let place = |url: &str, ip: &str| SenderAddress { url: url.to_owned(), ip: ip.parse().ok() };
        assert_eq!(
            place("http://node-4:4000", "10.0.0.4").urls(),
            ["http://node-4:4000", "http://10.0.0.4:4000"]
        );
        assert_eq!(
            place("https://node-4:4000/", "::1").urls(),
            ["https://node-4:4000/", "https://[::1]:4000"]
        );
        assert_eq!(place("", "10.0.0.4").urls(), [""; 0]);
    }

    #[test]
    fn moves_survive_a_restart() {
        let disk = FakeDisk::new();
        assert!(load(&disk).expect("an empty directory").all().is_empty());
        let moved = Move { from: "http://a:1".to_owned(), to: "http://b:2".to_owned() };
        let moves = BTreeMap::from([(MemberId(7), moved)]);
        store(&disk, moves.clone()).expect("stored");
        assert_eq!(load(&disk).expect("loads").all(), moves);
    }
}
