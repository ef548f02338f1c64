//! The body of an error response: plain JSON, or under `/v1` a problem (RFC 9457). `error.rs` fills it in.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::Serialize;

use bellwether_base::types::Revision;

pub(super) type Text = Cow<'static, str>;

/// The content of the body, in either format.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ErrorBody {
    /// What went wrong, for people.
    pub(super) error: Text,
    /// The key that the error is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    /// The role of the node that refused the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) current_role: Option<&'static str>,
    /// The name of the leader, or `Unknown`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) leader_id: Option<Text>,
    /// Identifies the refusal for programs. The code of a refusal never changes.
    pub(super) code: &'static str,
    /// The leader's URL, at which you can retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) leader_url: Option<String>,
    /// For invalid JSON, the line of the mistake.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) line: Option<usize>,
    /// For invalid JSON, the column of the mistake.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) column: Option<usize>,
    /// After a failed condition, the key's revision, or `null` if the key does not exist. With `future-revision`, the
    /// store's revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) current_revision: Option<Option<Revision>>,
    /// After a compaction, the oldest revision that can still be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) oldest_revision: Option<Revision>,
    /// For a failed change: `not_applied` if you can retry, or `unknown` if it may still take effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) outcome: Option<&'static str>,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) hint: Option<Text>,
}

#[derive(Serialize, JsonSchema)]
pub struct Problem<'a> {
    /// `urn:bellwether:` and the `code`.
    pub(super) r#type: String,
    /// The name of the HTTP status.
    pub(super) title: &'a str,
    /// The HTTP status.
    pub(super) status: u16,
    /// `error` and `hint` in one text.
    pub(super) detail: String,
    #[serde(flatten)]
    pub(super) body: &'a ErrorBody,
}
