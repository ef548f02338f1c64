//! `bellwether revert`: gives a key, or all keys with a prefix, the value of an earlier time or revision,
//! from the cluster's history or from a backup.

mod from_backup;
mod lease;
mod only;
mod prefix;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bellwether_base::at::At;
use bellwether_base::limits::MAX_VALUE_BYTES;
use bellwether_client::internal::Admin;
use bellwether_client::{Client, Condition, Entry, KeyValue, LeaseId, ReadOptions, Ttl, Value, WriteOptions};
use serde_json::json;

use self::from_backup::BackupRevert;
use self::only::Undo;
use self::prefix::{Goal, PrefixRevert};
use crate::cli::child::Signals;
use crate::cli::connect::at::{self, AtArgs};
use crate::cli::connect::best_effort;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::from::FromArgs;
use crate::cli::connect::ranges::check_scope;
use crate::cli::connect::revisions::Revisions;
use crate::cli::ui::complete;
use crate::cli::ui::output::{self, Format, FormatArgs};
use crate::cli::ui::preview::Difference;
use crate::cli::ui::secrecy::Secrecy;
use crate::cli::{Exit, Failure};
use bellwether_backup::{History, KeyFilter, Keys};

const EXAMPLES: &str = "\
Examples:
  bellwether revert config/color            undo the last change, also a deletion
  bellwether history config/color           find the revision with the value
  bellwether revert config/color 7          write the value of revision 7 again
  bellwether revert config/color --only 106
                                            undo only that change, if the key still has its value
  bellwether revert --prefix config/ --only 106
                                            the same for all keys below config/
  bellwether revert --prefix config/ --at '10 minutes ago'
                                            undo all changes below config/ since then
  bellwether revert --prefix config/ --from backup.db
                                            put config/ back as it is in a backup

If the key did not exist at that revision, it is deleted. If somebody changes the key at the same time, nothing \
is written, and the exit code is 4. A version without a time to live (TTL) comes back without one. Otherwise the key \
keeps its TTL, and a deleted one gets the time that is left. A registration keeps its lease in any case.

With --prefix or --only, the command shows the difference first, and asks if it runs on a terminal. Keys get their old \
values and leases, and newer keys are deleted. A key stays as it is, and is named, if its old lease has ended, or if \
somebody changes it after the preview or after the revisions of --only; in the second case, the exit code is 4. Up to 10,000 changes or 3 MiB are one \
transaction (from a backup, 100 or 512 KiB), and the preview says if there are more.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Revert {
    /// The key
    #[arg(add = complete::keys())]
    key: String,

    /// The revision to restore [default: the one before the last change]
    #[arg(value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "at")]
    revision: Option<u64>,

    #[command(flatten)]
    at: AtArgs,

    #[command(flatten)]
    from: FromArgs,

    /// Revert all keys that begin with KEY
    #[arg(long)]
    prefix: bool,

    /// Undo only these revisions, such as 106, 106..108 or 106,108. Keys that were changed again stay as they are
    #[arg(long, value_name = "REVISIONS", conflicts_with_all = ["at", "revision", "since", "from"])]
    only: Option<Revisions>,

    /// Allow the prefix '', which is the whole store, or /
    #[arg(long, requires = "prefix")]
    all: bool,

    /// List the whole difference, and write nothing
    #[arg(long)]
    dry_run: bool,

    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,

    /// Leave keys that were changed after this revision, such as that of a dry run [default: the newest]
    #[arg(long, value_name = "REVISION", requires = "prefix")]
    since: Option<u64>,

    #[command(flatten)]
    secrecy: Secrecy,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

/// The state to which one key is reverted.
struct EarlierState {
    /// `None` if the key did not exist.
    value: Option<Value>,
    /// The key as it was then, if it had a lease.
    leased: Option<KeyValue>,
    /// For the report: when it did not exist, and the revision of its value.
    when: String,
    revision: u64,
}

impl EarlierState {
    fn in_backup(mut keys: Keys) -> Result<Self, Failure> {
        let (old, revision) = (keys.next_raw()?, keys.revision);
        Ok(Self {
            leased: old.clone().filter(|old| old.lease.is_some()),
            value: old.map(|old| old.value),
            when: format!("at revision {revision}"),
            revision,
        })
    }
}

/// The options with which the stored bytes come back unchanged.
fn newest() -> ReadOptions {
    ReadOptions { raw: true, ..ReadOptions::default() }
}

impl Revert {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.prefix || self.only.is_some() {
            return self.revert_in_parts();
        }
        let client = self.endpoints.client()?;
        let backup = self.read_backup(KeyFilter::key(&self.key))?;
        let (done, planned) = endpoints::run(Call::Write, self.revert(&client, backup))?;
        let mut json = json!({"key": self.key});
        if let Some(planned) = planned {
            if self.format.format() == Format::Table {
                output::line(&planned)?;
            }
            json = json!(planned);
        }
        json["message"] = json!(done);
        self.format.done(&done, json)
    }

    fn at(&self) -> Option<At> {
        self.at.at.or(self.revision.map(At::Revision))
    }

    fn read_backup(&self, wanted: KeyFilter<'_>) -> Result<Option<Keys>, Failure> {
        Ok(self.from.open(self.at(), History::Short)?.map(|backup| backup.keys(wanted)).transpose()?)
    }

    fn revert_in_parts(&self) -> Result<(), Failure> {
        if self.at().is_none() && self.from.from.is_none() && self.only.is_none() {
            return Err(Failure::usage("--prefix needs a time or a revision")
                .hint("add --only REVISION, --at '10 minutes ago', or --from BACKUP"));
        }
        let wanted = if self.prefix {
            check_scope(&self.key, self.all)?;
            KeyFilter::prefix(&self.key)
        } else if self.key.is_empty() {
            return Err(Failure::usage("the key is empty").hint("for all keys, add --prefix and --all"));
        } else {
            KeyFilter::key(&self.key)
        };

        let client = self.endpoints.client()?;
        let backup = self.read_backup(wanted)?;
        let reverting = |goal| PrefixRevert {
            client: client.clone(),
            goal,
            is_dry: self.dry_run,
            is_confirmed: self.yes,
            format: self.format,
            secrecy: self.secrecy,
        };
        endpoints::block_on(async {
            let mut signals = Signals::ending()?;
            if let Some(revisions) = &self.only {
                let undo = Undo::new(&client, wanted, revisions);
                return reverting(Goal::Undo(revisions.clone())).run(undo, &mut signals).await;
            }
            if let Some(old) = backup {
                if old.count() == 0 {
                    output::note(
                        "warning: the backup has no key with this prefix. Is it the right one, and the right time?",
                    );
                }
                return reverting(Goal::State(old.revision))
                    .run(BackupRevert::new(client.clone(), &self.key, old, self.since), &mut signals)
                    .await;
            }
            let finding =
                at::find(&client, self.at().expect("checked above"), ReadOptions::default().timeout);
            let revision = endpoints::until_signal_with(&mut signals, Call::Read, finding).await?;
            reverting(Goal::State(revision))
                .run(client.preview_revert(&self.key, revision, self.since), &mut signals)
                .await
        })
    }

    /// Reads the key's earlier state from the cluster.
    async fn earlier(&self, client: &Client, present: Option<&Entry>) -> Result<EarlierState, Failure> {
        let named = self.at.apply(client, newest()).await?.revision.or(self.revision);
        let revision = match (named, present) {
            (Some(revision), _) => revision,
            (None, Some(present)) => present.revision.unwrap_or_default() - 1,
            (None, None) => self.before_deletion(client).await?,
        };
        let old = client.get(&self.key, &ReadOptions { revision: Some(revision), ..newest() }).await?;
        let leased = lease::key_at(client, &self.key, revision).await?.filter(|old| old.lease.is_some());

        // The revision before the last change is mostly that of another key, which `history` does not list.
        let (when, revision) = match named {
            Some(named) => (format!("at revision {named}"), named),
            None => (
                format!("before revision {}", revision + 1),
                old.as_ref().and_then(|old| old.revision).unwrap_or(revision),
            ),
        };
        Ok(EarlierState { value: old.map(|old| old.value), leased, when, revision })
    }

    /// Returns a sentence about what was done, and the change that a dry run has not made.
    async fn revert(
        &self,
        client: &Client,
        backup: Option<Keys>,
    ) -> Result<(String, Option<Difference>), Failure> {
        let key = &self.key;
        let present = client.get(key, &newest()).await?;
        let EarlierState { value: old, leased, when, revision } = match backup {
            Some(keys) => EarlierState::in_backup(keys)?,
            None => self.earlier(client, present.as_ref()).await?,
        };
        let options = WriteOptions {
            condition: present.as_ref().map_or(Condition::IfAbsent, |present| {
                // No key has revision 0.
                Condition::IfMatch(present.revision.unwrap_or_default())
            }),
            ..WriteOptions::default()
        };
        let present_lease = lease::of(client, key, present.as_ref()).await?;
        let is_permanent_again = old.is_some() && leased.is_none();
        let lease = match (present_lease, &leased) {
            (Some(lease), _) if is_permanent_again && lease::is_ttl(client, key, lease).await? => None,
            (None, Some(old)) => lease::living(client, old).await?,
            (kept, _) => kept,
        };
        let loses_ttl = present_lease.is_some() && lease.is_none();
        let ttl = match lease {
            None if loses_ttl => ", without a time to live (TTL)".to_owned(),
            Some(lease) if is_permanent_again => format!(", but still with the lease {lease}"),
            _ => String::new(),
        };

        let shown = output::cell(key);
        let [from, to] =
            [present.as_ref().map(|it| &it.value), old.as_ref()].map(|it| it.map(Value::as_bytes));
        let planned = (self.dry_run && (from != to || loses_ttl)).then(|| {
            Difference::new(key, from, to, self.secrecy)
                .with_leases(present_lease.filter(|_| loses_ttl), None)
        });
        let done = match (old, present) {
            (None, None) if self.from.from.is_some() && !key.ends_with('/') => Err(Failure::key_not_found(key)
                .hint("--at selects an earlier state of the backup, as `bellwether history KEY --from BACKUP` lists them")),
            (None, None) => Err(Failure::not_a_key(key)),
            (None, Some(_)) if self.dry_run => Ok(format!("{shown} would be deleted, because it did not exist {when}")),
            (None, Some(_)) => {
                client.delete(key, &options).await?;
                Ok(format!("{shown} was deleted, because it did not exist {when}"))
            }
            (Some(old), Some(present)) if old.as_bytes() == present.value.as_bytes() && !loses_ttl => {
                Ok(format!("{shown} already has its value of revision {revision}"))
            }
            (Some(_), _) if self.dry_run => Ok(format!("{shown} would get its value of revision {revision} again{ttl}")),
            (Some(old), present) => {
                if old.as_bytes().len() > MAX_VALUE_BYTES {
                    put_large(client, key, &old, lease, present.and_then(|present| present.revision)).await?;
                } else {
                    let ttl = match lease {
                        None => Ttl::Forever,
                        Some(_) if lease == present_lease => Ttl::Keep,
                        Some(lease) => Ttl::Lease(lease),
                    };
                    client.put(key, old, &WriteOptions { ttl, ..options }).await?;
                }
                if leased.is_some() && lease.is_none() {
                    output::note(best_effort::removed_ttl(key));
                }
                Ok(format!("{shown} has its value of revision {revision} again{ttl}"))
            }
        };
        Ok((done?, planned))
    }

    /// Returns the last revision at which the deleted key existed.
    async fn before_deletion(&self, client: &Client) -> Result<u64, Failure> {
        let history = client.history(&self.key, 1, None).await?;
        let last = history.and_then(|history| history.versions.into_iter().next());
        let last = last.ok_or_else(|| Failure::not_a_key(&self.key))?;
        // The responding node may not have applied the deletion yet.
        Ok(if last.value.is_some() { last.revision } else { last.revision - 1 })
    }
}

/// Only etcd's API takes a value of this size. Unlike a put, the request is not repeated after a failover. `seen` is the
/// revision that the key must still have.
async fn put_large(
    client: &Client,
    key: &str,
    value: &Value,
    lease: Option<LeaseId>,
    seen: Option<u64>,
) -> Result<(), Failure> {
    let (encoded, value) = (BASE64_STANDARD.encode(key), BASE64_STANDARD.encode(value.as_bytes()));
    let txn = json!({
        "compare": [{"key": encoded, "target": "MOD", "result": "EQUAL", "mod_revision": seen.unwrap_or(0).to_string()}],
        "success": [{"request_put": {"key": encoded, "value": value, "lease": lease.map_or(0, LeaseId::number).to_string()}}],
    });
    let reply: serde_json::Value = Admin::Txn(&txn).send(client).await?;
    if reply["succeeded"] == true {
        return Ok(());
    }
    Err(Failure::new(Exit::PreconditionFailed, format!("{} was changed meanwhile", output::cell(key))))
}
