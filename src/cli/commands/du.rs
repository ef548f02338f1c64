//! `bellwether du`: shows which keys fill the store.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use bellwether_base::size::size;
use bellwether_base::text::part_end;
use bellwether_client::Key;
use bellwether_client::internal::Admin;

use crate::cli::Failure;
use crate::cli::connect::at::AtArgs;
use crate::cli::connect::endpoints::{self, AlwaysPrefix, Call, Endpoints, LocalArgs};
use crate::cli::connect::from::FromArgs;
use crate::cli::ui::output::{self, FormatArgs};
use crate::cli::ui::pointers;
use bellwether_backup::{self as backups, KeyFilter, Keys};

/// A smaller history is not worth a compaction, and its estimate is mostly error.
const MIN_HISTORY_BYTES: u64 = 10_000;

#[derive(Debug, clap::Args)]
#[command(mut_arg("at", |at| at.requires("from")))]
pub(crate) struct Du {
    /// Show only keys with this prefix, such as app/
    #[arg(default_value = "")]
    prefix: String,

    #[command(flatten)]
    _prefix: AlwaysPrefix,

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

#[derive(Deserialize, Serialize)]
struct Usage {
    keys: u64,
    bytes: u64,
    parts: Vec<Part>,
    history: Option<History>,
}

#[derive(Deserialize, Serialize)]
struct History {
    versions: u64,
    bytes: u64,
}

#[derive(Deserialize, Serialize)]
struct Part {
    prefix: String,
    keys: u64,
    bytes: u64,
}

impl Du {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let usage = match self.from.open(self.at.at, backups::History::Short)? {
            Some(backup) => self.usage_of_backup(
                &backup.keys(KeyFilter { value: &|_| false, ..KeyFilter::prefix(&self.prefix) })?,
            ),
            None => self.fetch_usage()?,
        };
        if usage.keys == 0 {
            pointers::note_pattern(&self.prefix);
        }
        if self.format.format().is_json() {
            return output::json(&usage);
        }

        let line = |name: &str, keys: u64, bytes: u64| {
            [bytes.to_string(), keys.to_string(), output::cell(name).into_owned()]
        };
        let parts = usage.parts.iter().map(|part| {
            let name = if part.prefix == self.prefix { "(other keys)" } else { &part.prefix };
            line(name, part.keys, part.bytes)
        });
        let total = line("total", usage.keys, usage.bytes);
        output::print(output::table(["BYTES", "KEYS", "PREFIX"], parts.chain([total])))?;

        if let Some(History { versions, bytes }) =
            usage.history.filter(|history| history.bytes >= MIN_HISTORY_BYTES)
        {
            let share = bytes * 100 / (bytes + usage.bytes);
            let noun = if versions == 1 { "old version" } else { "old versions" };
            output::note(format_args!(
                "The history adds about {} in {versions} {noun}, which is {share}% of the data. `bellwether compact` frees it",
                size(bytes)
            ));
        }
        Ok(())
    }

    fn fetch_usage(&self) -> Result<Usage, Failure> {
        let client = self.local.client(&self.endpoints)?;
        endpoints::request(Call::Read, Admin::Usage { prefix: &self.prefix }.send(&client))
    }

    fn usage_of_backup(&self, keys: &Keys) -> Usage {
        let mut sums = BTreeMap::<&[u8], (u64, u64)>::new();
        for (key, value_bytes) in keys.sizes() {
            let (keys, bytes) = sums.entry(&key[..part_end(key, self.prefix.len())]).or_default();
            (*keys, *bytes) = (*keys + 1, *bytes + (key.len() + value_bytes) as u64);
        }

        let part = |(prefix, (keys, bytes))| Part {
            prefix: Key::from(Bytes::copy_from_slice(prefix)).to_string(),
            keys,
            bytes,
        };
        let mut parts: Vec<Part> = sums.into_iter().map(part).collect();
        parts.sort_by_key(|part| std::cmp::Reverse(part.bytes));
        let bytes = parts.iter().map(|part| part.bytes).sum();
        Usage { keys: keys.count() as u64, bytes, parts, history: None }
    }
}
