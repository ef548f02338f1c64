//! A folder as one document, and its replacement in one revision.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::options::DEFAULT_TIMEOUT;
use crate::reply::{found, header_number, parse, unexpected_reply};
use crate::requests::{Repeat, Write};
use crate::rows;
use crate::target::Target;
use crate::value::{Encoding, WholeValue};
use crate::{Client, Error, Key, KeyRange, ReadOptions, Value};

/// How often a release without `since` begins again if another one gets in between.
const ATTEMPTS: usize = 8;

/// The keys of a folder that have no lease, as one nested document.
#[derive(Clone, Debug)]
pub struct Tree {
    /// A JSON object, which [`Value::parse`] turns into your own type.
    pub document: Value,
    pub revision: u64,
}

impl Tree {
    /// Sets the field at a path such as `db/port`, and adds missing objects on the way. All other values keep their
    /// text, whereas parsing and printing the document would turn `1.10` into `1.1`.
    pub fn set(&mut self, path: &str, value: &Value) -> Result<(), Error> {
        let (value, None | Some("text")) = value.to_json() else {
            return Err(Error::invalid("a document can hold only JSON and text"));
        };
        let document = with_field(&self.document.to_json().0, path, &value);
        let cannot = |error| Error::invalid(format!("cannot set {path:?} in the document: {error}"));
        self.document = Value::Json(document.map_err(cannot)?);
        Ok(())
    }
}

fn with_field(object: &str, path: &str, value: &str) -> Result<String, serde_json::Error> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(object)?;
    let (name, json) = match path.split_once('/') {
        Some((name, rest)) => (name, with_field(fields.get(name).map_or("{}", |it| it.get()), rest, value)?),
        None => (path, value.to_owned()),
    };
    fields.insert(name.to_owned(), serde_json::from_str(&json)?);
    serde_json::to_string(&fields)
}

#[derive(Clone, Debug)]
pub struct ApplyOptions {
    /// Fails with [`Error::PreconditionFailed`] if the folder was changed after this revision.
    pub since: Option<u64>,
    /// Only returns the changes.
    pub dry_run: bool,
    /// Makes a key of each field, and stores strings as JSON, whatever the folder has now. Without this and `raw`, an
    /// object that is one value stays one, and plain text stays plain.
    pub exact: bool,
    /// As `exact`, but stores strings as plain text, without quotes.
    pub raw: bool,
    /// Confirms that you mean the folder `""` or `"/"`.
    pub all: bool,
    pub timeout: Duration,
}

impl Default for ApplyOptions {
    fn default() -> Self {
        Self { since: None, dry_run: false, exact: false, raw: false, all: false, timeout: DEFAULT_TIMEOUT }
    }
}

/// The result of [`Client::apply`].
#[derive(Clone, Debug)]
pub struct Release {
    /// The revision that has the changes. For a dry run, or without changes, the revision that was read.
    pub revision: u64,
    /// Empty if the folder was as wanted, which it also is after an attempt whose response was lost.
    pub changes: Vec<ReleasedKey>,
}

/// A key that a release changes. `None` means that it does not exist.
#[derive(Clone, Debug)]
pub struct ReleasedKey {
    pub key: Key,
    pub before: Option<Value>,
    pub after: Option<Value>,
}

#[derive(Deserialize)]
struct ReleaseBody {
    revision: u64,
    changes: Vec<Row>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    key: String,
    key_encoding: Option<Encoding>,
    before: Option<WholeValue>,
    after: Option<WholeValue>,
}

impl Row {
    fn read(self) -> Result<ReleasedKey, String> {
        let value = |side: Option<WholeValue>| side.map(WholeValue::read).transpose();
        Ok(ReleasedKey {
            key: rows::key(self.key, self.key_encoding)?,
            before: value(self.before)?,
            after: value(self.after)?,
        })
    }
}

fn target_of(folder: &str) -> Result<Target, Error> {
    if folder.is_empty() { Ok(Target::new("/v1/tree/")) } else { Target::of("/v1/tree", folder) }
}

impl Client {
    /// Reads a folder such as `config/prod/` at one revision. The key `db/port` in it is the field `port` of the field
    /// `db`, and plain text is a string.
    pub async fn tree(&self, folder: &str, options: &ReadOptions) -> Result<Tree, Error> {
        let response = found(self.read(self.read_of(target_of(folder)?, options)).await?)?;
        let document: Box<RawValue> = parse(&response)?;
        let revision = header_number(response.headers(), "x-bellwether-revision")
            .ok_or_else(|| unexpected_reply(&response, "it has no revision"))?;
        Ok(Tree { document: Value::Json(document.get().to_owned()), revision })
    }

    /// Makes a folder equal to a JSON object, in one revision or not at all. Keys with a lease stay as they are.
    ///
    /// ```no_run
    /// # use bellwether_client::{ApplyOptions, Client, Error, Value};
    /// # async fn example(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let document = Value::json(r#"{"db": {"host": "db-2", "port": 5432}}"#)?;
    /// let release = client.apply("config/prod/", document, &ApplyOptions::default()).await?;
    /// println!("{} keys have changed at revision {}", release.changes.len(), release.revision);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn apply(
        &self,
        folder: &str,
        document: Value,
        options: &ApplyOptions,
    ) -> Result<Release, Error> {
        if options.since.is_some() || options.dry_run {
            return self.put_tree(folder, document, options).await;
        }

        // Without a revision, a retry could overwrite a release that has followed this one.
        let read = ReadOptions { timeout: options.timeout, ..ReadOptions::default() };
        let prefix =
            if folder.is_empty() || folder.ends_with('/') { folder.to_owned() } else { format!("{folder}/") };
        let mut attempts = 0;
        loop {
            let mut pages = self.pages(&KeyRange::prefix(&prefix), &read).with_rows(1).keys_only();
            let since = pages.next().await.map_err(Error::before_write)?.map(|page| page.revision);
            attempts += 1;
            match self.put_tree(folder, document.clone(), &ApplyOptions { since, ..options.clone() }).await {
                Err(Error::PreconditionFailed { .. }) if attempts < ATTEMPTS => {}
                Err(Error::PreconditionFailed { .. }) => {
                    return Err(Error::Conflict {
                        message: "the folder keeps changing".to_owned(),
                        hint: None,
                    });
                }
                done => return done,
            }
        }
    }

    async fn put_tree(
        &self,
        folder: &str,
        document: Value,
        options: &ApplyOptions,
    ) -> Result<Release, Error> {
        let ApplyOptions { since, dry_run, exact, raw, all, timeout } = *options;
        let target = target_of(folder)?
            .with_some("since", since)
            .with("dry_run", dry_run)
            .with_some("raw", (exact || raw).then_some(raw))
            .with("all", all);
        let mut write = Write { repeat: Repeat::Idempotent, ..Write::new(Method::PUT, target, timeout) };
        write.set_value(document);

        let response = match self.write(write).await {
            Err(Error::Unknown { why }) if dry_run => return Err(Error::Timeout { why: why.into() }),
            response => found(response?)?,
        };
        let ReleaseBody { revision, changes } = parse(&response)?;
        let changes = changes.into_iter().map(Row::read).collect::<Result<_, _>>();
        Ok(Release { revision, changes: changes.map_err(|why| unexpected_reply(&response, why))? })
    }
}
