//! Compares a member's `PEERS` or `JOIN` with the present members.
//!
//! A member with data never needs these settings, so they go stale unnoticed with each move and replacement. But they
//! alone decide where it goes after the loss of its directory, or after a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use prost::Message;

use bellwether_base::advice::ETCD_FLAGS_DATA_DIR;
use bellwether_base::env::{Disk, Net, Workers};
use bellwether_base::proto::log::{Member, Membership};
use bellwether_base::proto::peer::{HelloReply, HelloRequest};
use bellwether_base::types::MemberId;
use bellwether_doctor::StaleSettings;
use bellwether_raft::network::connection::{add_aliases, dial};

use crate::config::Config;
use crate::membership::directory::Directory;
use crate::membership::discovery::addresses;
use crate::membership::{invalid, unverified};

/// The members of a node's cluster, at their present addresses.
pub struct Roster {
    pub(crate) me: MemberId,
    pub(crate) membership: Membership,
}

impl Roster {
    /// Fails if a node with these settings could not start on the directory. `None` if it has no member's data.
    pub fn read(disk: &dyn Disk, config: &Config, workers: &Workers) -> io::Result<Option<Self>> {
        let found = Directory::inspect(disk, &config.name, workers).usable()?;
        let Some((_, me)) = found.identity.member_ids() else { return Ok(None) };
        let state = found.database.map(|database| database.applied).unwrap_or_default();
        unverified::check_start(config, &state).map_err(invalid)?;

        let bytes = state.membership.bytes;
        let (mut membership, moves) = (Membership::decode(bytes).map_err(invalid)?, addresses::load(disk)?);
        for member in &mut membership.members {
            member.url = moves.find(MemberId(member.id), &member.url);
        }
        Ok(Some(Self { me, membership }))
    }

    /// Asks the node that runs with these settings.
    pub async fn ask(net: &Arc<dyn Net>, config: &Config) -> Option<Self> {
        let reply = hello(net, config, &config.own_url()).await?;
        Some(Self { me: MemberId(reply.member), membership: reply.membership? })
    }

    /// Like [`Roster::compare`], for a process that has not met the members.
    pub async fn check(&self, net: &Arc<dyn Net>, config: &Config) -> Option<StaleSettings> {
        // If this node is about to move, so may the others, and then the stored addresses are the outdated ones.
        let stored = &self.membership.members.iter().find(|it| it.id == self.me.0)?.url;
        let has_port = || stored.ends_with(&format!(":{}", config.port));
        if !config.advertise_url.as_ref().map_or_else(has_port, |url| url == stored) {
            return None;
        }

        let mut aliases = BTreeMap::new();
        self.compare(config, &aliases)?;

        let listed = BTreeSet::from_iter(config.peers.iter().cloned());
        for member in &self.membership.members {
            let mut urls = BTreeSet::from([member.url.clone()]);
            add_aliases(&**net, &mut urls, &listed).await;
            aliases.extend(urls.into_iter().map(|url| (url, MemberId(member.id))));
        }
        for url in listed {
            if !aliases.contains_key(&url) {
                aliases.extend(hello(net, config, &url).await.map(|reply| (url, MemberId(reply.member))));
            }
        }
        self.compare(config, &aliases)
    }

    /// Kubernetes, `up` and the tools for etcd supply the addresses themselves.
    pub(crate) fn is_managed(config: &Config) -> bool {
        config.pod.is_some() || config.supervisor.is_some() || ETCD_FLAGS_DATA_DIR.get().is_some()
    }

    /// `aliases` has further addresses of members.
    pub(crate) fn compare(
        &self,
        config: &Config,
        aliases: &BTreeMap<String, MemberId>,
    ) -> Option<StaleSettings> {
        let Membership { members, configs, .. } = &self.membership;
        let others = members.iter().filter(|it| it.name != config.name.as_str() && it.id != self.me.0);
        let voters =
            Vec::from_iter(others.clone().filter(|it| configs.iter().any(|set| set.voters.contains(&it.id))));
        if Self::is_managed(config) || voters.is_empty() {
            return None;
        }

        let leads_to =
            |url: &String, it: &Member| *url == it.url || aliases.get(url) == Some(&MemberId(it.id));
        let is_named = |member: &Member| config.peers.iter().any(|url| leads_to(url, member));
        let unknown = config.peers.iter().filter(|url| !members.iter().any(|it| leads_to(url, it)));
        // Only nodes with `PEERS` can bootstrap a second cluster among themselves.
        let unnamed = voters.iter().filter(|it| !config.joins && !is_named(it));

        let stale = StaleSettings {
            setting: if config.joins { "BELLWETHER_JOIN" } else { "PEERS" }.to_owned(),
            // A node without settings is called by its cluster, but bootstraps an empty one if that is down.
            names_a_member: (config.peers.is_empty() && !config.joins) || others.clone().any(is_named),
            unknown_urls: unknown.cloned().collect(),
            unnamed_voters: BTreeSet::from_iter(unnamed.map(|it| it.name.clone())).into_iter().collect(),
            join: BTreeSet::from_iter(voters.iter().map(|it| it.url.clone())).into_iter().collect(),
        };
        let is_current =
            stale.names_a_member && stale.unknown_urls.is_empty() && stale.unnamed_voters.is_empty();
        (!is_current).then_some(stale)
    }
}

async fn hello(net: &Arc<dyn Net>, config: &Config, url: &str) -> Option<HelloReply> {
    let timing = crate::config::timing(config);
    let call = async { dial(net, url, timing).await.ok()?.hello(HelloRequest::default()).await.ok() };
    Some(tokio::time::timeout(timing.callback_timeout(), call).await.ok()??.into_inner())
}
