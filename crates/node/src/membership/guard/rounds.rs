//! Polls the nodes that may be in conflict with this one, as rarely as is safe.
//!
//! A healthy cluster asks nobody, because its pings prove that each address leads to the right member. So there is a
//! round only at the start, without a leader, during a conflict, or when something responds at an address in doubt.

use std::collections::BTreeMap;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;

use bellwether_base::proto::peer::{Header, HelloRequest, LogSample};
use bellwether_base::types::MemberId;
use bellwether_raft::Consensus;
use bellwether_raft::network::connection::add_aliases;

use super::Guard;
use crate::membership::arbiter::{Link, Round, State};
use crate::membership::discovery::hello::Hello;

type Targets = BTreeMap<String, Link>;
/// The member that has responded at each address in a round.
pub(crate) type Confirmed = BTreeMap<String, MemberId>;

impl Guard {
    /// All addresses that a round asks.
    fn targets(&self, consensus: Option<&Consensus>) -> Targets {
        let me = self.ids().1.0;
        let members = self.hello_reply(consensus).membership.unwrap_or_default().members;
        let members = members.into_iter().filter(|member| member.id != me);
        let members = members.map(|it| (it.url, Link { member: Some(MemberId(it.id)), ..Link::default() }));

        let peers = self.local.config.peers.iter();
        let peers = peers.map(|url| (url.clone(), Link { is_in_settings: true, ..Link::default() }));

        let rivals = self.arbiter.lock().remembered_rivals();
        let mut targets = Targets::new();
        for (url, link) in members.chain(peers).chain(self.callers()).chain(rivals) {
            targets.entry(url).or_default().merge(link);
        }
        targets
    }

    /// Whether anything responds at an address that may not lead to a member.
    pub(super) async fn has_news(&self, consensus: &Consensus, confirmed: &Confirmed) -> bool {
        let view = consensus.view();
        let is_there = |member: &MemberId| view.member(*member).is_some() && !is_failing(consensus, *member);
        let mut targets = self.targets(Some(consensus));
        targets.retain(|url, _| !confirmed.get(url).is_some_and(is_there));
        let asking = targets.iter().map(|(url, link)| self.ask(url, *link, None));
        join_all(asking).await.iter().any(Option::is_some)
    }

    pub(super) async fn round(&self, consensus: Option<&Consensus>) -> (Round, Confirmed) {
        let targets = &self.targets(consensus);
        // The sample is taken before the requests, so a member cannot lack its entries merely because it responded
        // earlier.
        let sample = match consensus.and_then(Consensus::leader) {
            Some(_) => None,
            None => Some(self.sample().await),
        };
        let mut responses = self.ask_all(targets, sample).await;

        // A node that was removed, or was down for long, may not know the leader.
        let (cluster, me) = self.ids();
        let hellos = responses.iter().filter_map(|(_, _, hello)| hello.as_ref());
        let hellos = hellos.filter(|hello| hello.report.as_ref().is_some_and(|it| it.cluster == cluster));
        let leaders = hellos.filter_map(|hello| hello.urls.iter().find(|(id, _)| Some(*id) == hello.leader));
        let unknown = leaders.filter(|(id, url)| *id != me && !targets.contains_key(url));
        let unknown: Targets = unknown.map(|(_, url)| (url.clone(), Link::default())).collect();
        responses.extend(self.ask_all(&unknown, sample).await);

        let mut round = Round { may_be_new: self.local.config.may_be_new(), ..Round::default() };
        round.configured.extend(targets.iter().filter(|it| it.1.is_configured()).map(|it| it.0.clone()));
        let mut confirmed = Confirmed::new();
        // A node that responds at several addresses is known by one that this node's own cluster uses.
        responses.sort_by_key(|(url, link, _)| (!link.is_configured(), url.clone()));
        for (url, link, hello) in responses {
            let Some(hello) = hello else {
                round.silent.insert(url);
                continue;
            };
            let Some(mut report) = hello.report else { continue };
            if report.cluster == cluster {
                confirmed.insert(url, report.member);
            } else {
                add_aliases(&*self.local.net, &mut report.member_urls, &round.configured).await;
            }
            let ids = (report.cluster, report.member);
            match round.peers.iter_mut().find(|(peer, _)| (peer.cluster, peer.member) == ids) {
                Some((_, known)) => known.merge(link),
                None if ids == (cluster, me) => {}
                None => round.peers.push((report, link)),
            }
        }
        (round, confirmed)
    }

    async fn ask_all(
        &self,
        targets: &Targets,
        sample: Option<LogSample>,
    ) -> Vec<(String, Link, Option<Hello>)> {
        let ask =
            async |(url, link): (&String, &Link)| (url.clone(), *link, self.ask(url, *link, sample).await);
        let mut asking: FuturesUnordered<_> = targets.iter().map(ask).collect();
        let mut responses = Vec::new();
        while let Some(response) = asking.next().await {
            responses.push(response);
            if self.may_end_round_early(targets, &responses) {
                break;
            }
        }
        responses
    }

    /// A start need not wait for outdated entries in `PEERS` if all members have responded, and outnumber them.
    fn may_end_round_early(&self, targets: &Targets, responses: &[(String, Link, Option<Hello>)]) -> bool {
        let cluster = self.ids().0;
        let is_member = |(_, link, hello): &&(String, Link, Option<Hello>)| {
            let report = hello.as_ref().and_then(|hello| hello.report.as_ref());
            link.member.is_some() && report.is_some_and(|report| report.cluster == cluster)
        };
        let members = targets.values().filter(|link| link.member.is_some()).count();
        self.arbiter.lock().stance().state == State::Checking
            && responses.iter().filter(is_member).count() == members
            && members + 1 > targets.len() - members
    }

    async fn ask(&self, url: &str, link: Link, sample: Option<LogSample>) -> Option<Hello> {
        let (cluster, me) = self.ids();
        let header = Header {
            cluster: cluster.0,
            from: me.0,
            to: link.member.map_or(0, |member| member.0),
            url: self.local.config.own_url(),
            ..Header::default()
        };
        let request =
            HelloRequest { me: None, header: Some(header), is_in_settings: link.is_in_settings, sample };
        self.local.attempt_as(url, request).await.ok()
    }
}

/// Whether the last ping to this member has failed, or was refused.
pub(crate) fn is_failing(consensus: &Consensus, member: MemberId) -> bool {
    consensus.peer(member).is_some_and(|peer| peer.health().failure().is_some())
}
