//! Reads groups and their folders at one revision, and compares what the instances say with what the folders hold.

use std::collections::BTreeMap;

use bellwether_client::{Client, Error, KeyValue};
use serde::Serialize;

use crate::cli::Failure;
use crate::cli::connect::ranges::unless_denied;
use crate::cli::connect::reads::{Call, FolderReader, Keys};
use crate::cli::group::{Attempt, Group, Identity, Outcome, Record, Release, State, Status, missing_grants};
use crate::cli::ui::output;

pub(super) struct Survey {
    pub prefix: String,
    /// Everything that was read.
    pub keys: Keys,
    pub rows: Vec<Row>,
    pub halts: Vec<Halt>,
    /// The attempts that have left an instance down, and hold up later releases until it is replaced.
    pub losses: Vec<Halt>,
    /// The groups that have had instances, and now have none.
    pub deserted: Vec<Group>,
}

impl Survey {
    /// Whether the instances that are behind need help from outside: they are silent, or wait for a lost one.
    pub(super) fn is_stuck(&self) -> bool {
        let has_loss = |row: &Row| self.losses.iter().any(|loss| loss.group.to_string() == row.group);
        let is_stuck = |row: &Row| row.is_silent || (row.state == State::Waiting && has_loss(row));
        self.rows.iter().filter(|row| !row.is_current()).all(is_stuck)
    }

    pub(super) fn find(&self, instance: &Identity) -> Option<&Row> {
        self.rows.iter().find(|row| row.instance == *instance)
    }
}

/// One instance.
#[derive(Serialize)]
pub(super) struct Row {
    pub group: String,
    #[serde(flatten)]
    pub instance: Identity,
    pub folders: Vec<String>,
    pub read: u64,
    pub runs: u64,
    pub state: State,
    pub reason: Option<String>,
    /// Its status has expired during the wait.
    #[serde(skip)]
    pub is_silent: bool,
}

impl Row {
    pub(super) fn is_current(&self) -> bool {
        self.state == State::Current
    }

    pub(super) fn name(&self) -> String {
        output::cell(&format!("{} of {}", self.instance, self.group)).into_owned()
    }

    /// The state with its reason. That of a halt is the same for the whole group, and is reported once.
    pub(super) fn describe(&self) -> String {
        let state = format!("{:?}", self.state).to_lowercase();
        match &self.reason {
            Some(why) if self.state != State::Halted => format!("{state}: {}", output::cell(why)),
            _ => state,
        }
    }
}

pub(super) struct Halt {
    pub group: Group,
    pub attempt: Attempt,
    pub key_revision: u64,
}

/// The keys of one group.
#[derive(Default)]
struct Records {
    /// With the revision of its key.
    attempt: Option<(Attempt, u64)>,
    statuses: Vec<Listed>,
}

/// A status, with the revisions of its key.
#[derive(Clone)]
struct Listed {
    status: Status,
    joined_at: u64,
    written_at: u64,
    is_silent: bool,
}

/// The present state of each list of folders.
type Releases = BTreeMap<Vec<String>, Release>;

pub(super) struct Surveyor<'a> {
    client: &'a Client,
    prefix: String,
    reader: FolderReader,
    /// The revision of the first read.
    began_at: Option<u64>,
    /// The instances that were not current at the last read.
    behind: Vec<(Group, Listed)>,
}

impl<'a> Surveyor<'a> {
    pub(super) fn new(client: &'a Client, prefix: String) -> Self {
        Self { client, prefix, reader: FolderReader::default(), began_at: None, behind: Vec::new() }
    }

    /// The inner error is one that lasts.
    pub(super) async fn read(&mut self) -> Result<Result<Survey, Failure>, Error> {
        let mut keys = Keys::default();
        let Some(entries) = unless_denied(keys.read(self.client, Call::List(self.prefix.clone())).await)?
        else {
            return Ok(Err(missing_grants("read", std::slice::from_ref(&self.prefix))));
        };
        let mut groups = match parse(&entries) {
            Ok(groups) => groups,
            Err(failure) => return Ok(Err(failure)),
        };
        self.keep_silent(&mut groups, keys.revision.expect("the groups were read")).await?;

        let mut releases = Releases::new();
        for prefixes in groups.values().flat_map(Records::releases).map(Release::prefixes) {
            if releases.contains_key(&prefixes) {
                continue;
            }
            let Some(folders) = unless_denied(self.reader.read_all(self.client, &mut keys, &prefixes).await)?
            else {
                return Ok(Err(missing_grants("read", &prefixes)));
            };
            releases.insert(prefixes, Release::of(&folders, keys.revision.expect("the groups were read")));
        }

        let mut survey = Survey {
            prefix: self.prefix.clone(),
            keys,
            rows: Vec::new(),
            halts: Vec::new(),
            losses: Vec::new(),
            deserted: Vec::new(),
        };
        self.behind.clear();
        for (group, records) in groups {
            let halt = records.halt(&releases);
            for listed in &records.statuses {
                let row = row(&group, listed, halt.map(|(attempt, _)| attempt), &releases);
                self.behind.extend((!row.is_current()).then(|| (group.clone(), listed.clone())));
                survey.rows.push(row);
            }
            if records.statuses.is_empty() {
                survey.deserted.push(group.clone());
            }
            let is_halted = halt.is_some();
            let Some((attempt, key_revision)) = records.attempt else { continue };
            if is_halted {
                survey.halts.push(Halt { group, attempt, key_revision });
            } else if matches!(attempt.outcome, Outcome::Down { .. }) {
                survey.losses.push(Halt { group, attempt, key_revision });
            }
        }
        survey
            .rows
            .sort_by_cached_key(|row| (row.group.clone(), row.instance.host.clone(), row.instance.pid));
        Ok(Ok(survey))
    }

    /// The status of a paused instance expires, while its program goes on with old variables. So an instance that was
    /// behind stays listed until it is back, or until a newer one has joined: on its host, or since the first read.
    async fn keep_silent(
        &mut self,
        groups: &mut BTreeMap<Group, Records>,
        revision: u64,
    ) -> Result<(), Error> {
        let began_at = *self.began_at.get_or_insert(revision);
        for (group, old) in &self.behind {
            let instance = &old.status.instance;
            let replaces = |new: &Listed| {
                let is_on_its_host = new.status.instance.host == instance.host;
                new.status.instance == *instance
                    || new.joined_at > if is_on_its_host { old.written_at } else { began_at }
            };
            let Records { attempt, statuses } = groups.entry(group.clone()).or_default();
            // An attempt without its instance is a halt.
            let has_turn =
                attempt.as_ref().is_some_and(|(it, _)| it.is_unsuccessful() && it.instance == *instance);
            if has_turn || statuses.iter().any(replaces) {
                continue;
            }

            // An instance that is stopped deletes its status itself.
            let history = self.client.history(&group.status_key(instance), 1, Some(revision + 1)).await?;
            if history.iter().flat_map(|it| &it.versions).all(|last| last.expired) {
                statuses.push(Listed { is_silent: true, ..old.clone() });
            }
        }
        Ok(())
    }
}

/// A record that cannot be read is an error, because its instance may be behind.
fn parse(entries: &[KeyValue]) -> Result<BTreeMap<Group, Records>, Failure> {
    let mut groups = BTreeMap::<Group, Records>::new();
    for entry in entries {
        let Some((group, record)) = entry.key.as_str().and_then(Group::of_key) else { continue };
        let unreadable = |_| {
            Failure::error(format!("the key {:?} does not hold a record of a group", entry.key.to_string()))
                .hint("if a newer version of Bellwether has written it, use that version. Otherwise delete the key")
        };
        let records = groups.entry(group).or_default();
        match record {
            Record::Attempt => {
                records.attempt = Some((entry.value.parse().map_err(unreadable)?, entry.revision))
            }
            Record::Status => records.statuses.push(Listed {
                status: entry.value.parse().map_err(unreadable)?,
                joined_at: entry.create_revision,
                written_at: entry.revision,
                is_silent: false,
            }),
        }
    }
    Ok(groups)
}

impl Records {
    /// The releases whose folders matter.
    fn releases(&self) -> impl Iterator<Item = &Release> {
        let attempt = self.attempt.iter().filter(|(attempt, _)| attempt.is_unsuccessful());
        self.statuses
            .iter()
            .map(|Listed { status, .. }| &status.read)
            .chain(attempt.map(|(it, _)| &it.release))
    }

    /// The attempt, if it keeps the current variables from the group.
    fn halt(&self, releases: &Releases) -> Option<&(Attempt, u64)> {
        let halt @ (attempt, written_at) = self.attempt.as_ref().filter(|(it, _)| it.is_unsuccessful())?;
        let mut statuses = self.statuses.iter().map(|Listed { status, .. }| status);
        if attempt.outcome == Outcome::Open && statuses.any(|status| status.instance == attempt.instance) {
            return None;
        }

        let now = |release: &Release| &releases[&release.prefixes()];
        let is_current =
            |status: &Status| status.state == State::Current && status.read.is_same(now(&status.read));
        let behind = Vec::from_iter(self.statuses.iter().filter(|Listed { status, .. }| !is_current(status)));
        let halts = if behind.is_empty() {
            // The release has cost the group an instance, unless another has joined since, or that one has recovered.
            let is_replaced = |Listed { status, joined_at, .. }: &Listed| {
                joined_at > written_at || status.instance == attempt.instance
            };
            attempt.halts(now(&attempt.release)) && !self.statuses.iter().any(is_replaced)
        } else {
            behind.iter().any(|Listed { status, .. }| attempt.halts(now(&status.read)))
        };
        halts.then_some(halt)
    }
}

/// An instance learns of a halt only when its turn comes, and of a retry a moment after it, so the attempt decides.
fn row(group: &Group, listed: &Listed, halt: Option<&Attempt>, releases: &Releases) -> Row {
    let Listed { ref status, is_silent, .. } = *listed;
    let folders = status.read.prefixes();
    let now = &releases[&folders];
    let (state, reason) = match (status.state, halt.filter(|halt| halt.halts(now))) {
        _ if is_silent || !status.read.is_same(now) => (State::Outdated, None),
        (State::Waiting | State::Halted | State::Failed, Some(halt)) => halt.state_of(&status.instance),
        (State::Halted, None) => (State::Waiting, None),
        (state, _) => (state, status.reason.clone()),
    };
    let (instance, read, runs) = (status.instance.clone(), status.read.revision, status.runs);
    Row { group: group.to_string(), instance, folders, read, runs, state, reason, is_silent }
}
