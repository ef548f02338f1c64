//! Settings that no longer fit the members, in the words of `doctor` and `serve --check`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::words;

/// The difference between a node's `PEERS` or `BELLWETHER_JOIN` and the members.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct StaleSettings {
    pub setting: String,
    /// If not, the node would not find its cluster with an empty directory.
    pub names_a_member: bool,
    pub unknown_urls: Vec<String>,
    pub unnamed_voters: Vec<String>,
    /// The addresses of the other voters.
    pub join: Vec<String>,
}

impl StaleSettings {
    pub fn title(&self, node: &str) -> String {
        match self.names_a_member {
            true => format!("{} of {node} is out of date, which matters in a recovery.", self.setting),
            false => format!("{node} would not find its cluster again with an empty directory."),
        }
    }

    pub fn evidence(&self) -> String {
        let Self { setting, unknown_urls: urls, unnamed_voters: voters, .. } = self;
        words::sentences([
            (!self.names_a_member).then(|| format!("Its {setting} names no other member.")),
            (!urls.is_empty()).then(|| format!("No member is at {}.", words::list(urls))),
            (self.names_a_member && !voters.is_empty()).then(|| format!("It lacks {}.", words::list(voters))),
        ])
    }

    pub fn advice(&self, node: &str) -> String {
        format!("From its next start on, give it {}.", join_flags(node, &self.join))
    }
}

/// The name belongs to them, because a node that joins has another one by default.
pub(crate) fn join_flags(node: &str, urls: &[String]) -> String {
    format!("`--node-id {} --join {}`", words::shell_quote(node), words::shell_quote(&urls.join(",")))
}
