//! `bellwether revert`: gives a key the value that it had at an earlier revision.

use bellwether_client::{Client, Condition, ReadOptions, Ttl, WriteOptions};

use super::endpoints::{self, Call, Endpoints};
use super::{Failure, complete, output};

const EXAMPLES: &str = "\
Examples:
  bellwether revert config/color            undo the last change, also a deletion
  bellwether history config/color           find the revision with the value
  bellwether revert config/color 7          write the value of revision 7 again

If the key did not exist at that revision, it is deleted. If somebody changes the key at the same time, nothing \
is written, and the exit code is 4. A key with a time to live keeps it.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Revert {
    /// The key
    #[arg(add = complete::keys())]
    key: String,

    /// The revision whose value comes back [default: the one before the last change]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Revert {
    pub fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        output::done(endpoints::run(Call::Write, self.revert(&client))?)
    }

    /// Returns a sentence about what was done.
    async fn revert(&self, client: &Client) -> Result<String, Failure> {
        let key = &self.key;
        // The stored bytes come back unchanged.
        let newest = ReadOptions { linearizable: true, raw: true, ..ReadOptions::default() };
        let present = client.get(key, &newest).await?;
        let revision = match (self.revision, &present) {
            (Some(revision), _) => revision,
            (None, Some(present)) => present.revision.unwrap_or_default() - 1,
            (None, None) => self.before_deletion(client).await?,
        };
        let old = client.get(key, &ReadOptions { revision: Some(revision), ..newest }).await?;
        let options = WriteOptions {
            condition: present.as_ref().map_or(Condition::IfAbsent, |present| {
                // No key has revision 0.
                Condition::IfMatch(present.revision.unwrap_or_default())
            }),
            ..WriteOptions::default()
        };
        let shown = output::cell(key);
        // The revision before the last change is mostly that of another key, which `history` does not list.
        let (when, revision) = match self.revision {
            Some(named) => (format!("at revision {named}"), named),
            None => (
                format!("before revision {}", revision + 1),
                old.as_ref().and_then(|old| old.revision).unwrap_or(revision),
            ),
        };
        match (old, present) {
            (None, None) => Err(Failure::key_not_found(key)),
            (None, Some(_)) => {
                client.delete(key, &options).await?;
                Ok(format!("{shown} was deleted, because it did not exist {when}"))
            }
            (Some(old), Some(present)) if old.value == present.value => {
                Ok(format!("{shown} already has its value of revision {revision}"))
            }
            (Some(old), present) => {
                let ttl = if present.is_some() { Ttl::Keep } else { Ttl::Forever };
                client.put(key, old.value, &WriteOptions { ttl, ..options }).await?;
                Ok(format!("{shown} has its value of revision {revision} again"))
            }
        }
    }

    /// Returns the last revision at which the deleted key existed.
    async fn before_deletion(&self, client: &Client) -> Result<u64, Failure> {
        let history = client.history(&self.key, 1, None).await?;
        let last = history.and_then(|history| history.versions.into_iter().next());
        let last = last.ok_or_else(|| Failure::key_not_found(&self.key))?;
        // The node that answers may not have the deletion yet.
        Ok(if last.value.is_some() { last.revision } else { last.revision - 1 })
    }
}
