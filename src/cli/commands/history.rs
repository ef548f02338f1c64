//! `bellwether history`: shows the versions of a key or of all keys with a prefix, what each of them changed,
//! and who made it.

mod prefix;
mod summary;
mod table;

use std::time::SystemTime;

use bellwether_base::history::ChangeId;
use bellwether_client::internal::{Fields, PrefixHistory, RevisionSummary, json_line};
use bellwether_client::{Client, KeyVersion, ReadOptions, Value};
use jiff::Timestamp;
use serde::Serialize;

use self::table::Line;
use crate::cli::Failure;
use crate::cli::connect::at::AtArgs;
use crate::cli::connect::endpoints::{self, Call, Endpoints, LocalArgs};
use crate::cli::connect::from::FromArgs;
use crate::cli::ui::complete;
use crate::cli::ui::output::{self, Format, FormatArgs, List};
use bellwether_backup as backups;

const EXAMPLES: &str = "\
Examples:
  bellwether history config/color           show the last 20 versions
  bellwether history config --limit 1       show only the last change
  bellwether history --prefix config/       show the last 20 changes below config/
  bellwether history --prefix '' --skip-leased
                                            the same for all keys, without locks and registrations

If the value is a JSON object, the table shows which fields were changed (db.port 1 → 2), added (+b 3) and \
removed (-c). With authentication, it names the user who made each change. `bellwether get --revision` prints an old version, and `bellwether revert` brings it back.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct History {
    /// The key
    #[arg(add = complete::keys())]
    key: String,

    /// List the changes of all keys that begin with KEY, including deleted keys. '' stands for every key
    #[arg(long)]
    prefix: bool,

    /// Leave out locks, registrations and other keys with a lease
    #[arg(long, requires = "prefix")]
    skip_leased: bool,

    /// The number of versions, the newest first, up to 1000
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,

    /// Only versions before this revision. With --prefix, the cursor of a change continues inside a revision
    #[arg(long, value_name = "REVISION")]
    before: Option<ChangeId>,

    #[command(flatten)]
    at: AtArgs,

    #[command(flatten)]
    from: FromArgs,

    #[command(flatten)]
    local: LocalArgs,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl History {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let limit = usize::from(self.limit);
        if self.prefix {
            return self.list_prefix(limit);
        }
        if self.before.is_some_and(|before| before.sub > 0) {
            return Err(Failure::usage("for one key, --before must be a revision"));
        }

        // One version more than the table has, to show what the last line changed.
        let found = self.read(limit + 1)?.ok_or_else(|| self.not_found())?;
        let shown = &found.versions[..limit.min(found.versions.len())];
        let format = self.format.format();
        if format != Format::Table {
            let mut list = List::new(format);
            list.add(shown.iter().filter_map(|version| item(version, format)))?;
            return list.end();
        }
        output::print(table(&found.versions, limit))?;
        if let Some(last) = shown.last().filter(|_| found.more || found.versions.len() > limit) {
            output::note(format_args!("For older versions, add --before {}", last.revision));
        }
        Ok(())
    }

    fn not_found(&self) -> Failure {
        let failure = Failure::key_not_found(&self.key);
        let prefix = output::shell::word(&self.key);
        let command = format!("`bellwether history --prefix -- {prefix}` lists the changes of the keys");
        failure.hint(match self.key.ends_with('/') {
            true => format!("{command} below it"),
            false => format!(
                "it had no such versions, or a compaction has deleted them. {command} that begin with it"
            ),
        })
    }

    fn read(&self, limit: usize) -> Result<Option<bellwether_client::History>, Failure> {
        if let Some(backup) = self.from.open(self.at.at, backups::History::Whole)? {
            return Ok(backup.history(&self.key, limit, self.before.map(|before| before.revision))?);
        }
        let client = self.local.client(&self.endpoints)?;
        endpoints::run(Call::Read, async {
            let before = self.end(&client).await?.map(|before| before.revision);
            Ok(client.history(&self.key, limit, before).await?)
        })
    }

    fn list_prefix(&self, limit: usize) -> Result<(), Failure> {
        let format = self.format.format();
        if let Some(backup) = self.from.open(self.at.at, backups::History::Whole)? {
            let history = backup.prefix_history(&self.key, limit + 1, self.before, self.skip_leased)?;
            return prefix::print(&history, limit, format);
        }

        let client = self.local.client(&self.endpoints)?;
        endpoints::run(Call::Read, async {
            let cursor = self.end(&client).await?.map(|before| before.to_string());
            let history =
                PrefixHistory::read(&client, &self.key, limit + 1, cursor, self.skip_leased).await?;
            prefix::print(&history, limit, format)?;

            if let Some(cut) = prefix::cut_revision(&history, limit).filter(|_| format == Format::Table) {
                let newest = history.changes[0].version.revision;
                // The list itself is printed, so a failure here is no failure of the command.
                let read = RevisionSummary::read(&client, &self.key, 1..=newest, summary::REVISIONS).await;
                read.ok()
                    .and_then(|(revisions, _)| summary::of(&revisions, cut))
                    .inspect(|text| output::note(text));
            }
            Ok(())
        })
    }

    /// The first change that `--before` or `--at` excludes.
    async fn end(&self, client: &Client) -> Result<Option<ChangeId>, Failure> {
        let last = self.at.apply(client, ReadOptions::default()).await?.revision;
        Ok(self.before.into_iter().chain(last.map(|last| ChangeId::first_of(last.saturating_add(1)))).min())
    }
}

fn item(version: &KeyVersion, format: Format) -> Option<Vec<u8>> {
    match format {
        // A deletion has no value.
        Format::Raw => version.value.as_ref().map(|value| value.plain().into_owned()),
        _ => Some(json_line(&Shown::of(version)).into_bytes()),
    }
}

/// A version as the HTTP API shows it.
#[derive(Serialize)]
struct Shown<'a> {
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    #[serde(flatten)]
    state: State<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    expired: bool,
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum State<'a> {
    Deleted {
        deleted: bool,
    },
    Written {
        #[serde(flatten)]
        value: Fields<&'a Value>,
        create_revision: u64,
        version: u64,
    },
}

impl<'a> Shown<'a> {
    fn of(of: &'a KeyVersion) -> Self {
        let KeyVersion { revision, create_revision, version, expired, .. } = *of;
        let state = match &of.value {
            None => State::Deleted { deleted: true },
            Some(value) => State::Written { value: Fields(value), create_revision, version },
        };
        Self { revision, time: of.time.map(format_time), state, user: of.user.as_deref(), expired }
    }
}

fn format_time(time: SystemTime) -> String {
    format!("{:.0}", Timestamp::try_from(time).unwrap_or(Timestamp::MAX))
}

/// Versions beyond the limit serve only for comparison.
fn table(versions: &[KeyVersion], limit: usize) -> String {
    let lines = versions.iter().enumerate().take(limit).map(|(index, version)| {
        let previous = versions.get(index + 1).and_then(|older| older.value.as_ref());
        let change = table::changed_part(version, previous).unwrap_or_else(|| table::new_value(version));
        Line { version, cells: [change] }
    });
    table::of(["CHANGE"], lines.collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bellwether_client::Value;

    use super::*;

    fn version(revision: u64, value: Option<&str>) -> KeyVersion {
        KeyVersion {
            lease: None,
            revision,
            time: Some(SystemTime::UNIX_EPOCH + Duration::from_secs(revision)),
            value: value.map(|json| Value::Json(json.to_owned())),
            version: 2,
            create_revision: 3,
            user: None,
            expired: false,
        }
    }

    #[test]
    fn the_table_shows_what_each_version_changed() {
        let versions = [
            version(9, Some(r#"{"a":1,"c":{"x":1},"d":[]}"#)),
            version(8, Some(r#"{"a":1, "b":2, "c":"x"}"#)),
            version(7, Some(r#"{"a":1,"b":2,"c":"x"}"#)),
            version(6, None),
            version(5, Some("1.00")),
        ];
        let expected = "\
REVISION  TIME                  CHANGE
9         1970-01-01T00:00:09Z  -b, c \"x\" → {\"x\":1}, +d []
8         1970-01-01T00:00:08Z  {\"a\":1, \"b\":2, \"c\":\"x\"}
7         1970-01-01T00:00:07Z  {\"a\":1,\"b\":2,\"c\":\"x\"}
6         1970-01-01T00:00:06Z  deleted
";
        assert_eq!(table(&versions, 4), expected);
    }

    #[test]
    fn programs_get_each_version_in_a_line() {
        let shown =
            |value, format| item(&version(9, value), format).map(String::from_utf8).and_then(Result::ok);
        assert_eq!(
            shown(Some("[1,\n2]"), Format::Jsonl).as_deref(),
            Some(
                r#"{"revision":9,"time":"1970-01-01T00:00:09Z","value":[1, 2],"createRevision":3,"version":2}"#
            )
        );
        let deleted = r#"{"revision":9,"time":"1970-01-01T00:00:09Z","deleted":true}"#;
        assert_eq!(shown(None, Format::Json).as_deref(), Some(deleted));
        assert_eq!(shown(Some("\"a\""), Format::Raw).as_deref(), Some("a"));
        assert_eq!(shown(None, Format::Raw), None);
    }
}
