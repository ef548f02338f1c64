//! Finds the keys that the names in a file stand for: those to which an export would give these names.
//!
//! For example, `{"db": {"host": "a"}}` is the export of the key `db/host`, but also of the key `db` with an object.
//! `DB_HOST` is the export of `db/host`, too. The keys that exist settle that. Keys that the user may not read count as
//! missing, because they are in no export of that user.

use std::collections::{BTreeMap, BTreeSet};

use bellwether_base::limits::{MAX_KEY_BYTES, MAX_TXN_OPS};
use bellwether_client::{
    Client, Error, KeyRange, KeyValue, Op, OpReply, Pages, ReadOptions, Txn, WriteOptions,
};
use bellwether_formats::{Entry, json, variable_name};
use futures::{StreamExt, TryStreamExt, stream};

use super::{MAX_CONCURRENT_BATCHES, TIMEOUT};
use crate::cli::Failure;
use crate::cli::connect::ranges::{PAGE_ROWS, unless_denied};
use crate::cli::ui::output;

pub(crate) struct Existing<'a> {
    pub client: &'a Client,
    pub prefix: &'a str,
}

impl Existing<'_> {
    /// The names of the file's objects that are the value of one key.
    pub(crate) async fn values_among(&self, objects: &[String]) -> Result<BTreeSet<String>, Failure> {
        let keys = objects.iter().map(|name| format!("{}{name}", self.prefix));
        let keys: Vec<String> = keys.filter(|key| (1..=MAX_KEY_BYTES).contains(&key.len())).collect();

        let mut names = BTreeSet::new();
        for batch in keys.chunks(MAX_TXN_OPS) {
            let found = self.read(batch).await?;
            let checks = stream::iter(&found).map(|entry| self.name_if_value(entry));
            let checked: Vec<_> = checks.buffered(MAX_CONCURRENT_BATCHES).try_collect().await?;
            names.extend(checked.into_iter().flatten());
        }
        self.note_new_records(objects, &names).await?;
        Ok(names)
    }

    /// A new object beside stored ones is probably meant as one more record.
    async fn note_new_records(&self, objects: &[String], values: &BTreeSet<String>) -> Result<(), Error> {
        let folder_of = |name: &String| name[..name.rfind('/').unwrap_or(0)].to_owned();
        let folders: BTreeSet<String> = values.iter().map(folder_of).collect();
        for name in
            objects.iter().filter(|name| !values.contains(*name) && folders.contains(&folder_of(name)))
        {
            let key = format!("{}{name}", self.prefix);
            if self.first_below(&key).await?.is_none() {
                output::note(format_args!(
                    "note: a new object, such as {key:?}, becomes a key for each field, unlike its neighbours. To keep \
                     it whole, export and import with --flat"
                ));
                break;
            }
        }
        Ok(())
    }

    async fn first_below(&self, key: &str) -> Result<Option<KeyValue>, Error> {
        let page = unless_denied(self.keys_below(&format!("{key}/"), 1).next().await)?.flatten();
        Ok(page.and_then(|mut page| page.entries.pop()))
    }

    /// `entry` is a key whose name has an object in the file.
    async fn name_if_value(&self, entry: &KeyValue) -> Result<Option<String>, Failure> {
        let (key, value) = (entry.key.as_str().expect("it was asked for as text"), entry.value.to_json().0);
        // An earlier import has stored `{}` for each section that was still empty.
        let has_fields = value.starts_with('{') && !json::is_same(&value, "{}");
        match (has_fields, self.first_below(key).await?) {
            (true, None) => return Ok(Some(key[self.prefix.len()..].to_owned())),
            (true, Some(child)) => {
                return Err(ambiguous("an object", key, &child.key.to_string()));
            }
            (false, None) => output::note(format_args!(
                "note: {key:?} has a value without fields, so those in the file become keys below it. --delete \
                 removes the old value"
            )),
            (false, Some(_)) => {}
        }
        Ok(None)
    }

    /// Gives the variables of a `.env` file the names of their keys. Returns the variable of each key with another name.
    pub(crate) async fn rename_variables(
        &self,
        entries: &mut [Entry],
    ) -> Result<BTreeMap<String, String>, Failure> {
        let mut names: BTreeMap<_, _> = entries.iter().map(|entry| (entry.key.clone(), Vec::new())).collect();
        let mut pages = self.keys_below(self.prefix, PAGE_ROWS);
        while let Some(page) = unless_denied(pages.next().await)?.flatten() {
            for name in page.entries.iter().filter_map(|entry| entry.key.as_str()?.strip_prefix(self.prefix))
            {
                let variable = if names.contains_key(name) { name.to_owned() } else { variable_name(name) };
                names.entry(variable).and_modify(|names| names.push(name.to_owned()));
            }
        }

        let mut variables = BTreeMap::new();
        for entry in entries {
            match &names[&entry.key][..] {
                [name] if *name != entry.key => {
                    let variable = std::mem::replace(&mut entry.key, name.clone());
                    variables.insert(format!("{}{name}", self.prefix), variable);
                }
                all @ [one, other, ..] if !all.contains(&entry.key) => {
                    let [one, other] = [one, other].map(|name| format!("{}{name}", self.prefix));
                    return Err(ambiguous(&entry.key, &one, &other));
                }
                _ => {}
            }
        }
        Ok(variables)
    }

    fn keys_below(&self, prefix: &str, rows: usize) -> Pages {
        let options = ReadOptions { timeout: TIMEOUT, ..ReadOptions::default() };
        self.client.pages(&KeyRange::prefix(prefix), &options).with_rows(rows).keys_only()
    }

    async fn read(&self, keys: &[String]) -> Result<Vec<KeyValue>, Error> {
        let options = WriteOptions { timeout: TIMEOUT, ..WriteOptions::default() };
        let (mut found, mut parts) = (Vec::new(), vec![keys]);
        while let Some(keys) = parts.pop() {
            let txn = keys.iter().fold(Txn::new(), |txn, key| txn.then(Op::get(key)));
            match unless_denied(self.client.txn(&txn, &options).await)? {
                Some(reply) => found.extend(reply.results.into_iter().filter_map(|result| match result {
                    OpReply::Got(entry) => entry,
                    _ => None,
                })),
                None if keys.len() > 1 => parts.extend(keys.chunks(1)),
                None => {}
            }
        }
        Ok(found)
    }
}

fn ambiguous(what: &str, one: &str, other: &str) -> Failure {
    Failure::usage(format!(
        "{what} in the file could stand for {one:?} or for {other:?}, and both keys exist"
    ))
    .hint("nothing was changed. If both are in use, export and import with --flat, or as JSON Lines")
}
