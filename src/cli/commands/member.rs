//! `bellwether member`: lists the members, and changes them while clients write.

use std::collections::BTreeSet;

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use serde_json::json;

use bellwether_client::Client;
use bellwether_client::internal::{Admin, parse_endpoint};

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::complete;
use crate::cli::ui::output::{self, Format, FormatArgs};

#[derive(Debug, clap::Args)]
pub(crate) struct Member {
    #[command(subcommand)]
    action: MemberAction,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum MemberAction {
    /// List all members
    #[command(alias = "ls")]
    List,
    /// Add a member at URL. Start it there with `bellwether serve --join`. It copies the data and then
    /// becomes a voter
    Add {
        /// The URL at which the members will reach the new node, such as http://node-4:4000
        url: String,
        /// Keep the member a learner, which has all data but no vote, until it is promoted
        #[arg(long)]
        learner: bool,
    },
    /// Make a learner a voter
    Promote {
        /// The member's name or ID, as `member list` shows them
        #[arg(add = complete::members())]
        member: String,
    },
    /// Remove a member permanently. Its process ends by itself
    Remove {
        /// The member's name or ID, as `member list` shows them
        #[arg(add = complete::members())]
        member: String,
    },
    /// Replace a member by a new node at URL, as soon as the new node has all data
    Replace {
        /// The member's name or ID, as `member list` shows them
        #[arg(add = complete::members())]
        member: String,
        /// The URL at which the members will reach the new node, such as http://node-4:4000
        url: String,
    },
    /// Change the URL of a member
    Update {
        /// The member's name or ID, as `member list` shows them
        #[arg(add = complete::members())]
        member: String,
        /// Its new URL, such as http://node-3:4000
        url: String,
    },
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberInfo {
    node_id: String,
    member_id: String,
    url: String,
    /// The URL for other members.
    peer_url: String,
    voter: bool,
    started: bool,
    /// `None` until the member has reported its version to the responding node.
    version: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MembersResponse {
    member_id: Option<String>,
    members: Vec<MemberInfo>,
}

impl MembersResponse {
    fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }

    /// The value of `--join` that lists all members but the one that is being replaced.
    fn join_urls(&self, replaced: Option<&str>) -> String {
        let is_replaced =
            |it: &MemberInfo| replaced.is_some_and(|name| it.node_id == name || it.member_id == name);
        let staying = self.members.iter().filter(|it| !is_replaced(it));
        let urls = BTreeSet::from_iter(staying.map(|it| it.peer_url.as_str()));
        Vec::from_iter(urls).join(",")
    }

    /// The number of voters that may fail while the others continue.
    fn fault_tolerance(&self) -> String {
        let voters = self.voters();
        format!("The cluster has {voters} voters and tolerates the loss of {}", voters.saturating_sub(1) / 2)
    }
}

impl Member {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let access = self.endpoints.access()?;
        let client = access.client()?;
        let mut action = self.action;
        if let MemberAction::Add { url, .. }
        | MemberAction::Replace { url, .. }
        | MemberAction::Update { url, .. } = &mut action
        {
            // An address without a scheme gets the scheme of the endpoints.
            let is_secure = access.urls.iter().any(|url| url.starts_with("https:"));
            *url = parse_endpoint(url, is_secure)?;
        }
        let request = match &action {
            MemberAction::List => return list(&client, self.format.format()),
            MemberAction::Add { url, learner } => Admin::AddMember { url, is_learner: *learner },
            MemberAction::Promote { member } => Admin::PromoteMember(member),
            MemberAction::Remove { member } => Admin::RemoveMember(member),
            MemberAction::Replace { member, url } => Admin::ReplaceMember { member, url },
            MemberAction::Update { member, url } => Admin::UpdateMember { member, url },
        };
        let response: MembersResponse = endpoints::request(Call::Write, request.send(&client))?;
        let replaced =
            if let MemberAction::Replace { member, .. } = &action { Some(member.as_str()) } else { None };
        let join = response.join_urls(replaced);
        let done = match &action {
            MemberAction::List => return Ok(()),
            MemberAction::Add { url, .. } | MemberAction::Replace { url, .. } => {
                let id = response.member_id.as_deref().unwrap_or_default();
                // If the only member is replaced, the new one has nobody else to join.
                let join = if response.members.len() > 2 { &join } else { &response.join_urls(None) };
                format!("Member {id} was added at {url}. {}", how_to_start(url, join))
            }
            MemberAction::Promote { member } => {
                format!("{member} is a voter now. {}", response.fault_tolerance())
            }
            MemberAction::Remove { member } => {
                format!("{member} was removed. {}", response.fault_tolerance())
            }
            MemberAction::Update { member, url } => format!("The URL of {member} is {url} now"),
        };
        self.format.done(done, json!({"memberId": response.member_id, "members": response.members}))?;
        output::note(format_args!(
            "note: so that each node of `bellwether serve` finds this cluster after a lost disk, give it its --node-id and `--join {}` from its next start on. Also update the endpoints of clients and backups",
            output::shell::word(&join)
        ));
        Ok(())
    }
}

/// The command for the machine of a new member. Only its operator knows where the secret and the certificates are.
fn how_to_start(url: &str, join: &str) -> String {
    let word = output::shell::word;
    let mut command = format!("bellwether serve --join {} --advertise-url {}", word(join), word(url));
    let port = url.parse::<http::Uri>().ok().and_then(|url| url.port_u16());
    command.extend(port.map(|port| format!(" --port {port}")));
    if url.starts_with("https:") {
        let needs = "Set CONFIG to a settings file with the members' secret and CAs, and with the new node's own \
                     NODE_ID and certificates";
        return format!(r#"{needs}. Start it there with: {command} --config "${{CONFIG:?}}""#);
    }
    // No member tells whether there is a secret, and beside one, `--listen` would open the store.
    let needs = "It needs the members' secret in --cluster-secret-file, or if they have none, their --listen";
    format!("{needs}. Start it there with: {command}")
}

fn list(client: &Client, format: Format) -> Result<(), Failure> {
    let response: MembersResponse = endpoints::request(Call::Read, Admin::Members.send(client))?;
    let head = ["NODE", "MEMBER", "VOTES", "VERSION", "URL"];
    let line = |member: &MemberInfo| {
        let votes = match (member.voter, member.started) {
            (true, _) => "yes",
            (false, true) => "no",
            (false, false) => "not started",
        };
        let version = member.version.clone().unwrap_or_else(|| "?".to_owned());
        [&member.node_id, &member.member_id, votes, &version, &member.url]
            .map(|text| output::cell(text).into_owned())
    };
    output::records(format, &response.members, head, line)
}
