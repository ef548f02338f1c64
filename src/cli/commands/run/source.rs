//! Reads the folders of a run, again and again.

use std::cell::RefCell;
use std::rc::Rc;

use bellwether_client::{Client, Error, KeyRange, ReadOptions};

use super::Run;
use super::instance::{Config, Reading};
use super::variables::Variables;
use crate::cli::Failure;
use crate::cli::connect::follow::{Outage, pause_after};
use crate::cli::connect::ranges;
use crate::cli::connect::reads::{Folder, FolderReader, Keys, next_change};
use crate::cli::group::Release;

/// The folders at one revision.
pub(super) struct Snapshot {
    keys: Keys,
    folders: Vec<Folder>,
    release: Release,
}

impl Snapshot {
    pub(super) fn read_at(&self) -> u64 {
        self.keys.revision.expect("a folder was read")
    }
}

/// A turn may read while a watch does, so neither keeps a field borrowed across a request.
pub(super) struct Source<'a> {
    run: &'a Run,
    client: &'a Client,
    reader: RefCell<FolderReader>,
    /// The release of the last read, which keeps its revision until the folders change.
    last: RefCell<Option<Release>>,
}

impl<'a> Source<'a> {
    pub(super) fn new(run: &'a Run, client: &'a Client) -> Self {
        Self { run, client, reader: RefCell::default(), last: RefCell::default() }
    }

    pub(super) fn config(&self, snapshot: &Snapshot) -> Result<Config<Rc<Variables>>, Failure> {
        let variables = Rc::new(Variables::of(&snapshot.folders, &self.run.naming)?);
        Ok(Config { release: snapshot.release.clone(), variables })
    }

    pub(super) fn reading(&self, snapshot: &Snapshot) -> Reading<Rc<Variables>> {
        let variables = self.config(snapshot).map(|it| it.variables).map_err(|failure| failure.to_string());
        Reading { release: snapshot.release.clone(), read_at: snapshot.read_at(), variables }
    }

    /// Reads the newest state. `client` decides whether that needs a quorum.
    pub(super) async fn read(&self, client: &Client, min_revision: Option<u64>) -> Result<Snapshot, Error> {
        let mut reader = self.reader.borrow().clone();
        let mut keys = Keys { min_revision, ..Keys::default() };
        let folders = reader.read_all(client, &mut keys, &self.run.folders).await?;
        let release = Release::of(&folders, keys.revision.expect("a folder was read"));
        let mut snapshot = Snapshot { keys, folders, release };
        self.reader.replace(reader);

        let last = self.last.borrow().clone();
        snapshot.release.revision = match last {
            Some(last) if last.is_same(&snapshot.release) => last.revision,
            last => revision_of_release(client, &snapshot, last.map(|last| last.revision)).await?,
        };
        self.last.replace(Some(snapshot.release.clone()));
        Ok(snapshot)
    }

    /// The variables of an earlier release, if the history still has them and they can be used. It may be that of an
    /// instance with other folders, so those that it does not name are read as they are now.
    pub(super) async fn read_earlier(
        &self,
        earlier: &Release,
    ) -> Result<Option<Config<Rc<Variables>>>, Error> {
        let read_at = async |prefix: &String, revision| {
            let keys = FolderReader::default()
                .read(self.client, &mut Keys { revision, ..Keys::default() }, prefix)
                .await?;
            Ok(Folder { prefix: prefix.clone(), keys })
        };
        let mut folders = Vec::new();
        for prefix in &self.run.folders {
            let revision = earlier.prefixes().contains(prefix).then_some(earlier.revision);
            folders.push(match read_at(prefix, revision).await {
                // The release may be months old, and still have been current when the history begins.
                Err(Error::Compacted { oldest: oldest @ Some(_), .. }) => read_at(prefix, oldest).await?,
                read => read?,
            });
        }

        let release = Release::of(&folders, earlier.revision);
        let variables =
            Variables::of(&folders, &self.run.naming).ok().filter(|_| earlier.includes(&release, u64::MAX));
        Ok(variables.map(|variables| Config { release, variables: Rc::new(variables) }))
    }

    /// Reads the folders again, as soon as they have changed. No error ends this wait, because that would end the
    /// program.
    pub(super) async fn next(&self, Snapshot { keys: known, .. }: Snapshot) -> Snapshot {
        let client = self.client;
        let (mut outage, mut has_history) = (Outage::default(), true);
        loop {
            let changed =
                if has_history { next_change(client, &known, &self.run.debounce).await } else { Ok(()) };
            let read = match changed {
                // A node that is behind must not take the program back, but a restored cluster may.
                Ok(()) => self.read(client, known.revision.filter(|_| has_history)).await,
                Err(error) => Err(error),
            };
            match read {
                Ok(snapshot) => return snapshot,
                Err(Error::Compacted { .. }) if has_history => has_history = false,
                Err(error) => {
                    outage.note_with(&error, "the command keeps running with its variables");
                    pause_after(client, &error).await;
                }
            }
        }
    }
}

/// The revision by which users know a release: that of its newest setting, which `apply` has printed. If a key was
/// deleted later, or the history cannot tell, it is the revision of the read.
async fn revision_of_release(
    client: &Client,
    snapshot: &Snapshot,
    previous: Option<u64>,
) -> Result<u64, Error> {
    let newest = snapshot.release.folders.iter().map(|folder| folder.newest).max().unwrap_or_default();
    if newest <= previous.unwrap_or_default() || newest == snapshot.read_at() {
        return Ok(snapshot.read_at());
    }

    let then = ReadOptions { revision: Some(newest), min_revision: Some(newest), ..ReadOptions::default() };
    for Folder { prefix, keys } in &snapshot.folders {
        let survivors = keys.iter().filter(|(entry, _)| entry.create_revision <= newest).count();
        match ranges::count(client, &KeyRange::prefix(prefix), &then).await {
            Ok(count) if count == survivors as u64 => {}
            Ok(_) | Err(Error::Compacted { .. }) => return Ok(snapshot.read_at()),
            Err(error) => return Err(error),
        }
    }
    Ok(newest)
}
