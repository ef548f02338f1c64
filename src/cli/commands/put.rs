//! `bellwether put`: stores a JSON value as it is given, or with a flag, text or bytes.

use bellwether_client::{Client, Condition, Error, LeaseId, Ttl, Value};
use bellwether_formats::{is_json_string, is_plain_text};

use crate::cli::Failure;
use crate::cli::connect::best_effort;
use crate::cli::connect::endpoints::{self, Call, Endpoints, WriteArgs};
use crate::cli::ui::value::KindArgs;
use crate::cli::ui::{complete, input, output};
use bellwether_base::limits::MAX_VALUE_BYTES;

const EXAMPLES: &str = "\
Examples:
  bellwether put color --string red         store a JSON string
  bellwether put traefik/rule --raw web     store plain text, as etcdctl does
  bellwether put limits '{\"cpu\": 2}'       store JSON
  bellwether put job --string ready --ttl 30s";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Put {
    /// The key. It may contain any text, including `/`
    #[arg(add = complete::keys())]
    key: String,

    /// The value, in JSON; `-` reads it from standard input
    #[arg(allow_hyphen_values = true)]
    value: String,

    #[command(flatten)]
    kind: KindArgs,

    /// Write only if the key does not exist
    #[arg(long, conflicts_with = "if_match")]
    if_absent: bool,

    /// Delete the key after this TTL unless it is written again, such as 30s or 12h. `keep` keeps the current
    /// TTL. Without this flag, the key's TTL is removed
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    ttl: Option<Ttl>,

    /// Delete the key when this lease ends. `bellwether lease` grants leases
    #[arg(long, value_name = "ID", conflicts_with = "ttl")]
    lease: Option<LeaseId>,

    #[command(flatten)]
    write: WriteArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Put {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let value = self.value()?;
        let mut options = self.write.options();
        if self.if_absent {
            options.condition = Condition::IfAbsent;
        }
        options.ttl = self.lease.map(Ttl::Lease).or(self.ttl).unwrap_or_default();
        let is_string = is_json_string(&value);
        endpoints::run(Call::Write, async {
            let written = client.put(&self.key, value, &options).await.map_err(|error| self.failed(error))?;
            output::written(&written, &self.key, self.write.format)?;
            if let Some(revision) = written.revision.filter(|_| !self.if_absent) {
                self.note_losses(&client, revision, is_string).await;
            }
            Ok(())
        })
    }

    /// Tells the user if the write at this revision has replaced plain text by a JSON string, or removed a TTL. `get`
    /// prints plain text in quotes, which easily find their way back.
    async fn note_losses(&self, client: &Client, revision: u64, is_string: bool) {
        let (key, is_permanent) = (&self.key, self.ttl.is_none() && self.lease.is_none());
        let had_ttl = if is_string {
            let Some(old) = best_effort::key_at(client, key, revision - 1).await.flatten() else { return };
            if is_plain_text(&old.value) {
                output::note(format_args!(
                    "note: {key:?} had plain text, and now has a JSON string, with quotes. --raw stores plain text"
                ));
            }
            old.lease.is_some()
        } else {
            // This does not read the old value, which may be large.
            is_permanent && best_effort::had_ttl(client, key, revision).await
        };
        if is_permanent && had_ttl {
            output::note(format_args!(
                "{}. To keep a time to live, write with --ttl keep",
                best_effort::removed_ttl(key)
            ));
        }
    }

    fn failed(&self, error: Error) -> Failure {
        match error {
            Error::Server { status: 404, .. } if self.lease.is_none() => Failure::key_not_found(&self.key),
            error => error.into(),
        }
    }

    fn value(&self) -> Result<Value, Failure> {
        let bytes = match self.value.as_str() {
            "-" => input::read_stdin()?,
            text => text.as_bytes().to_vec(),
        };
        if bytes.len() > MAX_VALUE_BYTES {
            let (has, most) = (bytes.len(), MAX_VALUE_BYTES);
            return Err(Failure::usage(format!("the value has {has} bytes; the maximum is {most}")));
        }
        self.kind.value(bytes)
    }
}

/// Parses `keep`, or a time as other commands take it.
fn ttl(text: &str) -> Result<Ttl, String> {
    match text {
        "keep" => Ok(Ttl::Keep),
        text => endpoints::ttl(text).map(Ttl::For).map_err(|why| format!("{why}, or keep")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(args: &[&str]) -> Put {
        crate::cli::parse(args).expect("parses")
    }

    #[test]
    fn values_are_json_unless_said_otherwise() {
        let json = |text: &str| Value::Json(text.to_owned());
        assert_eq!(put(&["k", "-5"]).value().expect("a number"), json("-5"));
        assert_eq!(put(&["k", r#"{"a": 1}"#]).value().expect("json"), json(r#"{"a": 1}"#));
        assert_eq!(put(&["k", "\u{feff}1"]).value().expect("json after a byte-order mark"), json("1"));
        assert_eq!(put(&["-s", "k", "Alice"]).value().expect("string"), json("\"Alice\""));
        assert_eq!(put(&["--raw", "k", "Alice"]).value().expect("raw"), Value::bytes(&b"Alice"[..]));
    }

    #[test]
    fn a_value_may_have_a_time_to_live() {
        let ttl = |text: &str| put(&["k", "1", "--ttl", text]).ttl;
        assert_eq!(ttl("2m"), Some(Ttl::For(std::time::Duration::from_secs(120))));
        assert_eq!(ttl("keep"), Some(Ttl::Keep));
        assert!(crate::cli::parse::<Put>(&["k", "1", "--ttl", "2"]).is_err());
    }

    #[test]
    fn a_bare_word_is_refused_with_its_fixes() {
        let failure = format!("{:?}", put(&["name", "Alice"]).value().expect_err("no JSON"));
        assert!(
            failure.contains("--string") && failure.contains("--raw") && failure.contains(r#"'\"Alice\"'"#),
            "{failure}"
        );
        assert!(failure.contains("Usage"));
    }
}
