//! `bellwether get`: prints only the value on standard output, so that other programs can read it.

use bellwether_client::internal::Fields;
use bellwether_client::{Client, Entry, KeyValue, LeaseId, Value};
use serde::Serialize;

use crate::cli::Failure;
use crate::cli::connect::best_effort::ExpiringKeys;
use crate::cli::connect::endpoints::{self, Call, Endpoints, ReadArgs};
use crate::cli::connect::ranges::PAGE_ROWS;
use crate::cli::connect::source::{Pages, Source};
use crate::cli::ui::output::{self, Format, FormatArgs, List};
use crate::cli::ui::{complete, pointers};
use bellwether_backup::KeyFilter;
use bellwether_formats::is_plain_text;

const EXAMPLES: &str = "\
Examples:
  bellwether get config/ --prefix           print all keys below config/ with their values
  bellwether get name --at '1 hour ago'     print an earlier value
  bellwether get name --from backup.db      print the value in a backup
  name=$(bellwether get name -o raw)        use a string in a script, without its quotes

--output raw prints the text of a JSON string, and any other value byte for byte, without a newline at the end.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Get {
    /// The key. It may contain any text, including `/`
    #[arg(add = complete::keys())]
    key: String,

    /// Print all keys that begin with KEY, and their values
    #[arg(long)]
    prefix: bool,

    #[command(flatten)]
    read: ReadArgs,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Get {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let format = self.format.format();
        let wanted = KeyFilter { is_prefix: self.prefix, ..KeyFilter::key(&self.key) };
        let selection = self.read.selection(wanted, format == Format::Raw && !self.prefix);
        let mut source = Source::open(&self.read.from, &self.endpoints, &selection)?;
        let client = source.client();
        endpoints::run(Call::Read, async {
            if self.prefix {
                let pages = source.pages(&selection, |pages| pages.with_rows(PAGE_ROWS)).await?;
                return print_all(client.as_ref(), &self.key, pages, format).await;
            }
            let entry = source.get(&selection).await?.ok_or_else(|| Failure::not_a_key(&self.key))?;
            output::bytes(&shown(&self.key, &entry, format))?;
            let mut expiring = ExpiringKeys::for_format(format);
            note_plain_text(u64::from(is_plain_text(&entry.value)), format);
            expiring.add(&self.key, entry.lease);
            expiring.note(client.as_ref()).await;
            Ok(())
        })
    }
}

async fn print_all(
    client: Option<&Client>,
    prefix: &str,
    mut pages: Pages<'_>,
    format: Format,
) -> Result<(), Failure> {
    let (mut list, mut expiring) = (List::new(format), ExpiringKeys::for_format(format));
    let mut texts = 0;
    while let Some(page) = pages.next().await? {
        texts += page.entries.iter().filter(|entry| is_plain_text(&entry.value)).count() as u64;
        list.add(page.entries.iter().map(|entry| item(entry, format)))?;
        page.entries.iter().for_each(|entry| expiring.add(&entry.key, entry.lease));
    }
    if list.is_empty() {
        pointers::note_pattern(prefix);
    }
    note_plain_text(texts, format);
    expiring.note(client).await;
    list.end()
}

/// Scripts parse the default output as JSON, so plain text must keep the quotes that it gets there.
fn note_plain_text(values: u64, format: Format) {
    let subject = match values {
        _ if format != Format::Table => return,
        0 => return,
        1 => "1 value is".to_owned(),
        _ => format!("{values} values are"),
    };
    output::note(format_args!(
        "note: {subject} plain text, so the quotes are not stored. --output raw prints only the text, and --output json marks it"
    ));
}

/// One of several keys.
fn item(entry: &KeyValue, format: Format) -> Vec<u8> {
    match format {
        Format::Table => output::key_value(entry).into_bytes(),
        Format::Json | Format::Jsonl => entry.to_json().into_bytes(),
        Format::Raw => plain(&entry.value),
    }
}

/// The output for a single key.
fn shown(key: &str, entry: &Entry, format: Format) -> Vec<u8> {
    match format {
        Format::Table => format!("{}\n", entry.value.to_json().0).into_bytes(),
        Format::Json => format!("{}\n", as_json(key, entry)).into_bytes(),
        Format::Jsonl => format!("{}\n", output::one_line(&as_json(key, entry))).into_bytes(),
        Format::Raw => plain(&entry.value),
    }
}

/// The text of a JSON string, and the stored bytes of any other value.
fn plain(value: &Value) -> Vec<u8> {
    let text = serde_json::from_slice::<String>(value.as_bytes());
    text.map_or_else(|_| value.as_bytes().to_vec(), String::into_bytes)
}

/// The names are those of the HTTP API. `revision` is the key's revision, for `--if-match`.
fn as_json(key: &str, entry: &Entry) -> String {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Shown<'a> {
        key: &'a str,
        #[serde(flatten)]
        value: Fields<&'a Value>,
        revision: Option<u64>,
        store_revision: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<LeaseId>,
    }
    let Entry { ref value, revision, store_revision, lease } = *entry;
    serde_json::to_string(&Shown { key, value: Fields(value), revision, store_revision, lease })
        .expect("the value is valid JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: Value, format: Format) -> String {
        let entry = Entry { value, revision: Some(2), store_revision: None, lease: None };
        String::from_utf8(shown("a\"b", &entry, format)).expect("text")
    }

    #[test]
    fn values_are_printed_as_they_were_stored() {
        let value = || Value::Json("1.00".to_owned());
        let json = "{\"key\":\"a\\\"b\",\"value\":1.00,\"revision\":2,\"storeRevision\":null}\n";
        assert_eq!([text(value(), Format::Json), text(value(), Format::Jsonl)], [json, json]);
        assert_eq!(text(value(), Format::Table), "1.00\n");
        assert_eq!(text(Value::bytes("a"), Format::Table), "\"a\"\n", "written by a client of etcd");
        let json = text(Value::bytes(&b"\x00\xff"[..]), Format::Json);
        assert!(json.contains("\"value\":\"AP8=\",\"encoding\":\"base64\""), "{json}");
        assert!(!text(Value::Json("[1,\n2]".to_owned()), Format::Jsonl).trim_end().contains('\n'));
    }

    #[test]
    fn only_a_text_loses_its_quotes() {
        for (stored, raw) in [("\"Al\\nice\"", "Al\nice"), (" 1.00 ", " 1.00 "), ("[\"a\"]", "[\"a\"]")] {
            assert_eq!(plain(&Value::bytes(stored)), raw.as_bytes());
        }
        assert_eq!(plain(&Value::bytes(&b"\x00\xff"[..])), b"\x00\xff");
    }
}
