//! `bellwether ls`: lists keys by their prefixes, as `ls` lists files by their directories.
//!
//! `config/color` and `config/size` are two keys below the prefix `config/`. A list shows such a prefix in one line,
//! with the number of its keys. Once a page ends below a prefix, the next page begins after this prefix. So a list
//! costs one request for each 1000 keys that it shows, and one for each long prefix.

use bellwether_client::internal::{Fields, json_line};
use bellwether_client::{Key, KeyValue, Page, Pages};
use serde::Serialize;

use crate::cli::Failure;
use crate::cli::connect::best_effort::ExpiringKeys;
use crate::cli::connect::endpoints::{self, AlwaysPrefix, Call, Endpoints, ReadArgs};
use crate::cli::connect::ranges::PAGE_ROWS;
use crate::cli::connect::source::{Selection, Source};
use crate::cli::ui::output::{self, Format, FormatArgs, List};
use crate::cli::ui::{complete, pointers};
use bellwether_backup::KeyFilter;

const EXAMPLES: &str = "\
Examples:
  bellwether ls config/                     show the keys and prefixes below config/
  bellwether ls -r --output raw             print the names of all keys, for a script

The list is in the order of the keys. --output raw prints only names.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Ls {
    /// List only keys that begin with this text, such as config/
    #[arg(default_value = "", add = complete::keys())]
    prefix: String,

    /// List recursively, instead of grouping keys by their next `/`
    #[arg(long, short, alias = "all", short_alias = 'a')]
    recursive: bool,

    /// Leave out the values
    #[arg(long)]
    keys_only: bool,

    /// Print only the number of all keys that begin with PREFIX
    #[arg(long)]
    count: bool,

    #[command(flatten)]
    _prefix: AlwaysPrefix,

    #[command(flatten)]
    read: ReadArgs,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Ls {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let keys_only = self.keys_only || self.format.format() == Format::Raw;
        let is_listed = |key: &[u8]| self.recursive || !key[self.prefix.len()..].contains(&b'/');
        let value = &|key: &[u8]| !keys_only && !self.count && is_listed(key);
        let selection = self.read.selection(KeyFilter { value, ..KeyFilter::prefix(&self.prefix) }, false);
        let mut source = Source::open(&self.read.from, &self.endpoints, &selection)?;
        endpoints::run(Call::Read, async {
            if self.count {
                let count = source.count(&selection).await?;
                if count == 0 {
                    pointers::note_pattern(&self.prefix);
                }
                return output::line(count);
            }
            self.print(&mut source, &selection, keys_only).await
        })
    }

    async fn print(
        &self,
        source: &mut Source,
        selection: &Selection<'_>,
        keys_only: bool,
    ) -> Result<(), Failure> {
        let (format, client) = (self.format.format(), source.client());
        let shape = |pages: Pages| {
            let pages = if keys_only { pages.keys_only() } else { pages };
            if self.recursive { pages.with_rows(PAGE_ROWS) } else { pages }
        };
        let mut pages = source.pages(selection, shape).await?;
        let mut level = Level { depth: (!self.recursive).then_some(self.prefix.len()), open: None, left: 0 };
        let (mut list, mut expiring) = (List::new(format), ExpiringKeys::for_format(format));
        while let Some(page) = pages.next().await? {
            let items = level.add(page);
            list.add(items.iter().map(|item| item.shown(format, keys_only)))?;
            for item in &items {
                if let Item::Key(entry) = item {
                    expiring.add(&entry.key, entry.lease);
                }
            }
            if let Some(start) = level.after_open_prefix() {
                pages.skip_to(start);
            }
        }
        list.add(level.open.map(Item::Prefix).iter().map(|item| item.shown(format, keys_only)))?;
        if list.is_empty() {
            pointers::note_pattern(&self.prefix);
        }
        expiring.note(client.as_ref()).await;
        list.end()
    }
}

/// A line of the list.
#[derive(Debug, PartialEq, Eq)]
enum Item {
    Key(KeyValue),
    Prefix(Prefix),
}

#[derive(Debug, PartialEq, Eq)]
struct Prefix {
    /// Ends with `/`.
    name: Vec<u8>,
    keys: u64,
}

impl Item {
    fn shown(&self, format: Format, keys_only: bool) -> Vec<u8> {
        match (format, self) {
            (Format::Table, Item::Prefix(prefix)) => prefix.as_line().into_bytes(),
            (Format::Json | Format::Jsonl, Item::Prefix(prefix)) => prefix.as_json().into_bytes(),
            (Format::Raw, Item::Prefix(prefix)) => prefix.name.clone(),
            (Format::Raw, Item::Key(entry)) => entry.key.as_bytes().to_vec(),
            (Format::Table, Item::Key(entry)) if keys_only => {
                output::cell(&entry.key.to_string()).as_bytes().to_vec()
            }
            (Format::Table, Item::Key(entry)) => {
                let value = output::listed_value(&entry.value);
                format!("{}  {value}", output::cell(&entry.key.to_string())).into_bytes()
            }
            (Format::Json | Format::Jsonl, Item::Key(entry)) if keys_only => {
                without_value(entry).into_bytes()
            }
            (Format::Json | Format::Jsonl, Item::Key(entry)) => entry.to_json().into_bytes(),
        }
    }
}

impl Prefix {
    fn as_line(&self) -> String {
        let name = String::from_utf8_lossy(&self.name);
        format!("{} ({})", output::cell(&name), output::keys(self.keys))
    }

    fn as_json(&self) -> String {
        #[derive(Serialize)]
        struct Shown<'a> {
            prefix: &'a str,
            keys: u64,
        }
        json_line(&Shown { prefix: &String::from_utf8_lossy(&self.name), keys: self.keys })
    }
}

/// The key as the HTTP API shows it with `keys_only`.
fn without_value(entry: &KeyValue) -> String {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Shown<'a> {
        #[serde(flatten)]
        key: Fields<&'a Key>,
        revision: u64,
        create_revision: u64,
        version: u64,
    }
    let KeyValue { ref key, revision, create_revision, version, .. } = *entry;
    json_line(&Shown { key: Fields(key), revision, create_revision, version })
}

/// Turns pages of keys into lines.
struct Level {
    /// The length of the text that all keys begin with. `None` gives each key its own line.
    depth: Option<usize>,
    /// The prefix of the last key. The next page may have more of its keys.
    open: Option<Prefix>,
    /// The number of keys after the last page.
    left: usize,
}

impl Level {
    /// Returns the lines that are complete.
    fn add(&mut self, page: Page) -> Vec<Item> {
        if let Some(prefix) = &mut self.open {
            // The keys that no page has shown.
            prefix.keys += self.left.saturating_sub(page.count) as u64;
        }
        self.left = page.count.saturating_sub(page.entries.len());
        page.entries.into_iter().flat_map(|entry| self.add_key(entry)).collect()
    }

    fn add_key(&mut self, entry: KeyValue) -> Vec<Item> {
        let name = self.prefix_of(entry.key.as_bytes());
        if let (Some(open), Some(name)) = (&mut self.open, name)
            && open.name == name
        {
            open.keys += 1;
            return Vec::new();
        }
        let prefix = name.map(|name| Prefix { name: name.to_vec(), keys: 1 });
        let key = if prefix.is_none() { Some(Item::Key(entry)) } else { None };
        let before = std::mem::replace(&mut self.open, prefix).map(Item::Prefix);
        before.into_iter().chain(key).collect()
    }

    /// The prefix that stands for this key in the list: everything up to the next `/`.
    fn prefix_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let rest = key.get(self.depth?..)?;
        let end = rest.iter().position(|byte| *byte == b'/')?;
        Some(&key[..key.len() - rest.len() + end + 1])
    }

    /// The first possible key after the prefix of the last key.
    fn after_open_prefix(&self) -> Option<String> {
        let name = std::str::from_utf8(&self.open.as_ref()?.name).ok()?;
        // 0 follows / in the order of bytes.
        Some(format!("{}0", name.strip_suffix('/')?))
    }
}

#[cfg(test)]
mod tests {
    use bellwether_client::Value;

    use super::*;

    fn entry(key: &str) -> KeyValue {
        let value = Value::Json("1".to_owned());
        KeyValue { key: key.into(), value, revision: 7, create_revision: 7, version: 1, lease: None }
    }

    /// `count` includes the keys of later pages.
    fn page(count: usize, keys: &[&str]) -> Page {
        Page { revision: 9, count, entries: keys.iter().map(|key| entry(key)).collect() }
    }

    fn lines(items: impl IntoIterator<Item = Item>) -> Vec<String> {
        let line = |item: Item| String::from_utf8(item.shown(Format::Table, true)).expect("text");
        items.into_iter().map(line).collect()
    }

    #[test]
    fn a_prefix_has_one_line_however_many_pages_it_has() {
        let mut level = Level { depth: Some(0), open: None, left: 0 };
        assert_eq!(lines(level.add(page(500, &["a", "b/1", "b/2/3", "c/1"]))), ["a", "b/ (2 keys)"]);
        assert_eq!(level.after_open_prefix().as_deref(), Some("c0"));
        // 496 keys were left, and 3 of them come after c/.
        assert_eq!(
            lines(level.add(page(3, &["c0", "d/1", "e"]))),
            ["c/ (494 keys)", "c0", "d/ (1 key)", "e"]
        );
        assert_eq!((level.open, level.left), (None, 0));
    }

    #[test]
    fn a_level_is_below_its_prefix() {
        let keys = ["a/", "a/b", "a/b/c"];
        for (depth, expected) in [
            (Some(0), &["a/ (3 keys)"][..]),
            (Some(2), &["a/", "a/b", "a/b/ (1 key)"][..]),
            (None, &["a/", "a/b", "a/b/c"][..]),
        ] {
            let mut level = Level { depth, open: None, left: 0 };
            let mut items = level.add(page(3, &keys));
            items.extend(level.open.map(Item::Prefix));
            assert_eq!(lines(items), expected);
        }
    }

    #[test]
    fn programs_get_json_and_names() {
        let prefix = Item::Prefix(Prefix { name: b"a/".to_vec(), keys: 3 });
        assert_eq!(prefix.shown(Format::Jsonl, false), br#"{"prefix":"a/","keys":3}"#);
        assert_eq!(prefix.shown(Format::Raw, true), b"a/");
        let key = Item::Key(entry("a"));
        let without_value = br#"{"key":"a","revision":7,"createRevision":7,"version":1}"#;
        assert_eq!(key.shown(Format::Json, true), without_value);
        assert_eq!(key.shown(Format::Table, false), b"a  1");
    }
}
