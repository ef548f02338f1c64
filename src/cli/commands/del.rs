//! `bellwether del`: deletes a key, or all keys with a prefix. The exit code is 3 if a single key did not exist.

mod in_parts;

use std::io::{self, IsTerminal};

use bellwether_client::{Cause, Client, Deleted, Error, KeyRange, ReadOptions};
use serde_json::json;

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints, WriteArgs};
use crate::cli::connect::ranges;
use crate::cli::ui::preview::Preview;
use crate::cli::ui::secrecy::Secrecy;
use crate::cli::ui::{complete, input, output, pointers};

const EXAMPLES: &str = "\
Examples:
  bellwether del config/color               delete a key
  bellwether del --prefix config/           delete all keys below config/
  bellwether del --prefix jobs/ --compact   delete very many keys from a full disk

If a single key does not exist, the exit code is 3.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Del {
    /// The key. It may contain any text, including `/`
    #[arg(add = complete::keys())]
    key: String,

    /// Delete all keys that begin with KEY. On a terminal, the command shows their number and asks first
    #[arg(long, conflicts_with = "if_match")]
    prefix: bool,

    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,

    /// List the keys, and delete nothing
    #[arg(long, conflicts_with = "if_match")]
    dry_run: bool,

    /// Delete the keys in parts instead of at once, and delete the history of the whole store after each part. This
    /// needs hardly any free disk space, and cannot be undone
    #[arg(long, requires = "prefix")]
    compact: bool,

    /// Allow the prefix '', which is the whole store, or /
    #[arg(long, requires = "prefix")]
    all: bool,

    #[command(flatten)]
    secrecy: Secrecy,

    #[command(flatten)]
    write: WriteArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Del {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        if self.dry_run {
            let range = if self.prefix { self.range()? } else { KeyRange::key(&self.key) };
            return endpoints::run(Call::Read, self.preview(&client, &range));
        }
        if self.compact && !self.yes && !io::stdin().is_terminal() {
            return Err(Failure::usage("--compact deletes the history of all keys, which cannot be undone")
                .hint("without a terminal, add --yes"));
        }
        if self.prefix {
            return self.delete_range(&client, &self.range()?);
        }
        let options = self.write.options();
        let written = endpoints::request(Call::Write, client.delete(&self.key, &options))?;
        let written = written.ok_or_else(|| Failure::not_a_key(&self.key))?;
        output::written(&written, &self.key, self.write.format)
    }

    fn range(&self) -> Result<KeyRange, Failure> {
        ranges::check_scope(&self.key, self.all)?;
        Ok(if self.key.is_empty() { KeyRange::All } else { KeyRange::prefix(&self.key) })
    }

    fn delete_range(&self, client: &Client, range: &KeyRange) -> Result<(), Failure> {
        let options = self.write.options();
        let deleted = endpoints::block_on(async {
            if !self.yes && io::stdin().is_terminal() {
                endpoints::until_signal(Call::Read, self.confirm(client, range)).await?;
            }
            let delete = async {
                match self.compact {
                    true => in_parts::delete(client, range, &options).await,
                    false => client.delete_range(range, &options).await.map_err(explain),
                }
            };
            endpoints::until_signal(Call::Write, delete).await
        })?;
        if deleted.deleted == 0 {
            pointers::note_pattern(&self.key);
        }
        self.write
            .format
            .done(shown(&deleted), json!({ "deleted": deleted.deleted, "revision": deleted.revision }))
    }

    async fn preview(&self, client: &Client, range: &KeyRange) -> Result<(), Failure> {
        let options = ReadOptions { timeout: self.write.timeout, ..ReadOptions::default() };
        let mut preview = Preview::new(self.write.format.format(), self.secrecy);
        preview.add_deletions(client.pages(range, &options).with_rows(ranges::PAGE_ROWS)).await?;
        if preview.count() == 0 && !self.prefix {
            return Err(Failure::not_a_key(&self.key));
        }
        if preview.count() == 0 {
            pointers::note_pattern(&self.key);
        }
        let summary = format!("{} would be deleted", output::keys(preview.count()));
        preview.end(summary)
    }

    /// Shows the number of keys, and fails unless the user agrees.
    async fn confirm(&self, client: &Client, range: &KeyRange) -> Result<(), Failure> {
        let options = ReadOptions::default();
        let keys = ranges::count(client, range, &options).await?;
        let history = if self.compact { ", and the history of all keys" } else { "" };
        if keys == 0 || input::confirm(&format!("Delete {}{history}?", output::keys(keys))).await? {
            return Ok(());
        }
        Err(Failure::error("nothing was deleted"))
    }
}

fn explain(error: Error) -> Failure {
    if error.cause() != Some(Cause::DiskFull) {
        return error.into();
    }
    Failure::error("the disk is too full to record the deletion of so many keys, so nothing was deleted")
        .hint("add --compact, which deletes them in parts, and deletes the history of all keys in between")
}

fn shown(deleted: &Deleted) -> String {
    let keys = output::keys(deleted.deleted);
    match deleted.revision {
        Some(revision) => format!("ok revision {revision}, {keys} deleted"),
        None => format!("ok, {keys} deleted"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Exit;

    fn range(arguments: &[&str]) -> Result<KeyRange, Exit> {
        let del: Del = crate::cli::parse(arguments).expect("parses");
        del.range().map_err(|failure| failure.exit())
    }

    #[test]
    fn every_key_needs_two_flags() {
        assert_eq!(range(&["--prefix", "config/"]), Ok(KeyRange::prefix("config/")));
        assert_eq!(range(&["--prefix", ""]), Err(Exit::Usage));
        assert_eq!(range(&["--prefix", "", "--all"]), Ok(KeyRange::All));
        assert_eq!(range(&["--prefix", "/", "--all"]), Ok(KeyRange::prefix("/")));
        assert_eq!(range(&["--prefix", "config/", "--all"]), Err(Exit::Usage));
        for bad in [&["--all", "a"][..], &["--prefix", "a", "--if-match", "7"]] {
            assert!(crate::cli::parse::<Del>(bad).is_err(), "{bad:?}");
        }
    }
}
