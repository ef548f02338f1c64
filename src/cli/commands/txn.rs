//! `bellwether txn`: makes several changes at once, under conditions.

mod conditions;
mod preview;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bellwether_client::internal::json_line;
use bellwether_client::{
    Client, Compare, Is, KeyValue, LeaseId, Op, OpReply, Txn as Transaction, TxnReply, Value, WriteOptions,
};
use bellwether_formats as formats;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::cli::connect::best_effort;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::input::read_stdin;
use crate::cli::ui::output::{self, Format, FormatArgs, shell};
use crate::cli::ui::secrecy::Secrecy;
use crate::cli::ui::value::{CORRECT_IT, looks_like_json};
use crate::cli::{Exit, Failure, cannot};

const EXAMPLES: &str = "\
Examples:
  bellwether txn --if-absent running/7 --delete tasks/7 --put running/7='\"host-1\"'
  bellwether txn --if-value stock=12 --put stock=7 --else-get stock

If all conditions hold, all operations take effect at one revision, in the order of their flags. Otherwise \
only those of the --else flags do, and the exit code is 4. Values are JSON unless you add --raw, as for `bellwether put`.

A file can have everything that POST /v1/txn takes, also keys that contain `=`:
  {\"if\":[{\"key\":\"stock\",\"is\":\">\",\"version\":3}],\"then\":[{\"deletePrefix\":\"tmp/\"}]}";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Txn {
    /// A file with the transaction in JSON; `-` is standard input
    file: Option<PathBuf>,

    #[command(flatten)]
    parts: Parts,

    /// Delete the keys of --put and --else-put together after this time, such as 30s
    #[arg(long, value_name = "TIME", value_parser = endpoints::ttl, conflicts_with = "file")]
    ttl: Option<Duration>,

    /// Take the values of the flags as plain text instead of JSON, as etcdctl does
    #[arg(long, conflicts_with = "file")]
    raw: bool,

    /// Check the conditions and list the operations that would run, but run none
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    secrecy: Secrecy,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

/// The conditions and operations of the flags, in their order.
#[derive(Debug)]
struct Parts(Vec<Part>);

/// A condition or an operation. Values are still text, because `--raw` decides about them, and may come later.
#[derive(Clone, Debug)]
enum Part {
    If(Compare),
    IfValue(String, String),
    Do(Branch, Op),
    Put(Branch, String, String),
}

type Branch = fn(Transaction, Op) -> Transaction;

const THEN: Branch = Transaction::then;
const ELSE: Branch = Transaction::otherwise;

/// The name of a flag, its value, its help, and the part that it adds.
type Flag = (&'static str, &'static str, &'static str, fn(&str) -> Result<Part, String>);

const FLAGS: [Flag; 10] = [
    ("if-value", "KEY=JSON", "Only if the key has exactly this value", |text| {
        split(text).map(|(key, value)| Part::IfValue(key.to_owned(), value.to_owned()))
    }),
    ("if-match", "KEY=REVISION", "Only if the key was last written at this revision", |text| {
        with_revision(text).map(|(key, revision)| Part::If(Compare::revision(key, Is::Equal, revision)))
    }),
    ("if-exists", "KEY", "Only if the key exists", |key| Ok(Part::If(Compare::exists(key)))),
    ("if-absent", "KEY", "Only if the key does not exist", |key| Ok(Part::If(Compare::missing(key)))),
    ("put", "KEY=JSON", "Store a value", |text| put(THEN, text)),
    ("delete", "KEY", "Delete a key", |key| Ok(Part::Do(THEN, Op::delete(key)))),
    ("get", "KEY", "Read a key", |key| Ok(Part::Do(THEN, Op::get(key)))),
    ("else-put", "KEY=JSON", "Otherwise, store a value", |text| put(ELSE, text)),
    ("else-delete", "KEY", "Otherwise, delete a key", |key| Ok(Part::Do(ELSE, Op::delete(key)))),
    ("else-get", "KEY", "Otherwise, read a key", |key| Ok(Part::Do(ELSE, Op::get(key)))),
];

/// Splits a string at its first `=`.
fn split(text: &str) -> Result<(&str, &str), String> {
    text.split_once('=').ok_or_else(|| "write the key, = and the value".to_owned())
}

fn put(branch: Branch, text: &str) -> Result<Part, String> {
    split(text).map(|(key, value)| Part::Put(branch, key.to_owned(), value.to_owned()))
}

fn json_value(key: &str, text: &str) -> Result<Value, Failure> {
    Value::json(text).map_err(|error| {
        let example = format!("{key}=\"text\"");
        let advice = match looks_like_json(text) {
            true => CORRECT_IT.to_owned(),
            false => format!("a string needs quotes: {}", shell::word(&example)),
        };
        Failure::usage(format!("the value of {key:?} is {error}"))
            .hint(format!("{advice}. For an application that reads plain text through etcd's API, add --raw"))
    })
}

fn with_revision(text: &str) -> Result<(&str, u64), String> {
    let (key, revision) = split(text)?;
    Ok((key, revision.parse().map_err(|_| format!("{revision:?} is no revision"))?))
}

impl Args for Parts {
    fn augment_args(command: Command) -> Command {
        command.args(FLAGS.map(|(name, value, help, part)| {
            let flag = Arg::new(name).long(name).value_name(value).help(help);
            flag.action(ArgAction::Append).value_parser(part).conflicts_with("file")
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Parts {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let of_flag = |(name, ..): Flag| {
            let places = matches.indices_of(name).into_iter().flatten();
            places.zip(matches.get_many::<Part>(name).into_iter().flatten())
        };
        let mut parts: Vec<(usize, &Part)> = FLAGS.into_iter().flat_map(of_flag).collect();
        parts.sort_by_key(|(place, _)| *place);
        Ok(Self(parts.into_iter().map(|(_, part)| part.clone()).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Txn {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let text = self.text()?;
        // The text is JSON by now, so only the cause of the error applies.
        let txn = Transaction::json(&text).map_err(|error| {
            let cause = std::error::Error::source(&error).unwrap_or(&error);
            Failure::usage(format!("the transaction is invalid: {cause}"))
        })?;
        if self.dry_run {
            return endpoints::run(
                Call::Read,
                preview::run(&client, &text, self.format.format(), self.secrecy),
            );
        }
        endpoints::run(Call::Write, async {
            let reply = client.txn(&txn, &WriteOptions::default()).await?;
            print(&reply, self.format.format())?;
            if let Ok(request) = serde_json::from_str(&text) {
                explain(&client, &request, &reply, self.secrecy).await;
            }
            match reply.succeeded {
                true => Ok(()),
                false => Err(Failure::new(Exit::PreconditionFailed, "the conditions do not hold")),
            }
        })
    }

    /// The transaction in JSON.
    fn text(&self) -> Result<String, Failure> {
        if let Some(file) = &self.file {
            return read(file);
        }
        if self.parts.0.is_empty() {
            return Err(Failure::usage("the transaction is empty").hint("add flags such as --put, or a file"));
        }

        let value = |key: &str, text: &str| match self.raw {
            true => Ok(Value::bytes(text.to_owned())),
            false => json_value(key, text),
        };
        let mut txn = Transaction::new();
        for part in self.parts.0.iter().cloned() {
            txn = match (part, self.ttl) {
                (Part::If(condition), _) => txn.when(condition),
                (Part::IfValue(key, text), _) => {
                    txn.when(Compare::value(&key, Is::Equal, &value(&key, &text)?))
                }
                (Part::Do(branch, op), _) => branch(txn, op),
                (Part::Put(branch, key, text), None) => branch(txn, Op::put(&key, value(&key, &text)?)),
                (Part::Put(branch, key, text), Some(ttl)) => {
                    branch(txn, Op::put_with_ttl(&key, value(&key, &text)?, ttl))
                }
            };
        }
        Ok(serde_json::to_string(&txn).expect("the values have been checked"))
    }
}

fn read(file: &Path) -> Result<String, Failure> {
    let bytes = match file.as_os_str() == "-" {
        true => read_stdin()?,
        false => std::fs::read(file).map_err(cannot("read", file))?,
    };
    let json = formats::decode(&bytes).and_then(|text| Ok(formats::json::check(&text)?.get().to_owned()));
    json.map_err(|why| Failure::usage(format!("the transaction is not valid JSON: {why}")))
}

/// The parts of a transaction that notes are about.
#[derive(Default, Deserialize)]
#[serde(default)]
struct TxnRequest {
    r#if: Vec<Box<RawValue>>,
    then: Vec<Operation>,
    r#else: Vec<Operation>,
}

#[derive(Deserialize)]
struct Operation {
    put: Option<String>,
    lease: Option<LeaseId>,
    ttl: Option<String>,
}

/// Prints what the reply does not say: the conditions that failed, and the keys that lost their time to live.
async fn explain(client: &Client, request: &TxnRequest, reply: &TxnReply, secrecy: Secrecy) {
    if !reply.succeeded {
        conditions::failed(client, &request.r#if, reply, secrecy).await.iter().for_each(output::note);
    }

    let branch = if reply.succeeded { &request.then } else { &request.r#else };
    let lost_ttl = async |operation: &Operation| {
        let key = operation.put.as_ref().filter(|_| operation.lease.is_none() && operation.ttl.is_none())?;
        best_effort::had_ttl(client, key, reply.revision?).await.then(|| best_effort::removed_ttl(key))
    };
    join_all(branch.iter().map(lost_ttl)).await.iter().flatten().for_each(output::note);
}

fn found(result: &OpReply) -> &[KeyValue] {
    match result {
        OpReply::Got(entry) => entry.as_slice(),
        OpReply::GotPrefix(entries) => entries,
        OpReply::Put | OpReply::Deleted(_) => &[],
    }
}

fn print(reply: &TxnReply, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json | Format::Jsonl => output::done(output::cell(&as_json(reply))),
        Format::Table => lines(reply).iter().try_for_each(output::done),
        Format::Raw => {
            let mut entries = reply.results.iter().flat_map(found);
            entries.try_for_each(|entry| output::data(entry.value.plain()))
        }
    }
}

/// The lines for all results except puts, and after a success the revision.
fn lines(reply: &TxnReply) -> Vec<String> {
    let mut lines = Vec::new();
    for result in &reply.results {
        match result {
            OpReply::Deleted(keys) => lines.push(format!("{} deleted", output::keys(*keys))),
            OpReply::Got(None) => lines.push("key not found".to_owned()),
            result => lines.extend(found(result).iter().map(output::key_value)),
        }
    }
    if reply.succeeded {
        lines.push(
            reply.revision.map_or_else(|| "ok".to_owned(), |revision| format!("ok revision {revision}")),
        );
    }
    lines
}

/// The reply with the names of the HTTP API, in one line.
fn as_json(reply: &TxnReply) -> String {
    #[derive(Serialize)]
    struct Shown<'a> {
        succeeded: bool,
        revision: Option<u64>,
        results: Vec<Outcome<'a>>,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "lowercase")]
    enum Outcome<'a> {
        Revision(Option<u64>),
        Deleted(u64),
        Exists(bool),
        Keys(&'a [KeyValue]),
        #[serde(untagged)]
        Key(&'a KeyValue),
    }

    let results = reply.results.iter().map(|result| match result {
        OpReply::Put => Outcome::Revision(reply.revision),
        OpReply::Deleted(keys) => Outcome::Deleted(*keys),
        OpReply::Got(None) => Outcome::Exists(false),
        OpReply::Got(Some(entry)) => Outcome::Key(entry),
        OpReply::GotPrefix(entries) => Outcome::Keys(entries),
    });
    json_line(&Shown { succeeded: reply.succeeded, revision: reply.revision, results: results.collect() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn transaction(arguments: &[&str]) -> Result<String, Failure> {
        crate::cli::parse::<Txn>(arguments).expect("parses").text()
    }

    #[test]
    fn flags_keep_their_order() {
        let flags = [
            "--put",
            "b=\"x=y\"",
            "--if-match",
            "a=4",
            "--delete",
            "a",
            "--put",
            "c=1.00",
            "--else-get",
            "a",
            "--if-absent",
            "b",
        ];
        let expected = Transaction::new()
            .when(Compare::revision("a", Is::Equal, 4))
            .when(Compare::missing("b"))
            .then(Op::put("b", Value::string("x=y")))
            .then(Op::delete("a"))
            .then(Op::put("c", Value::Json("1.00".to_owned())))
            .otherwise(Op::get("a"));
        assert_eq!(transaction(&flags).expect("a transaction"), json_line(&expected));
        assert_eq!(transaction(&[]).expect_err("empty").exit(), Exit::Usage);
    }

    #[test]
    fn a_value_that_is_not_json_needs_a_flag() {
        let refusal = transaction(&["--put", "name=Alice"]).expect_err("no JSON").to_string();
        assert!(refusal.contains("--raw") && refusal.contains("name=\"text\""), "{refusal}");
        let expected = Transaction::new().then(Op::put("name", Value::bytes("Alice")));
        assert_eq!(transaction(&["--put", "name=Alice", "--raw"]).expect("plain text"), json_line(&expected));
    }

    #[test]
    fn a_mistake_is_a_usage_error() {
        for (arguments, says) in [
            (&["--put", "name"][..], "the key, = and the value"),
            (&["--if-match", "name=x"][..], "no revision"),
            (&["file", "--delete", "name"][..], "cannot be used with"),
        ] {
            let error = crate::cli::parse::<Txn>(arguments).expect_err(says).to_string();
            assert!(error.contains(says), "{error}");
        }
    }

    #[test]
    fn results_are_printed_in_order() {
        let entry = KeyValue {
            key: "a".into(),
            value: Value::Json("1".to_owned()),
            revision: 4,
            create_revision: 4,
            version: 1,
            lease: None,
        };
        let results =
            vec![OpReply::Put, OpReply::Deleted(1), OpReply::Got(None), OpReply::GotPrefix(vec![entry])];
        let reply = TxnReply { succeeded: true, revision: Some(9), results, is_replay: false };
        assert_eq!(lines(&reply), ["1 key deleted", "key not found", "a  1", "ok revision 9"]);
        let json: serde_json::Value = serde_json::from_str(&as_json(&reply)).expect("JSON");
        assert_eq!(json["results"][0], json!({"revision": 9}));
        assert_eq!(json["results"][3]["keys"][0]["value"], 1);
    }
}
