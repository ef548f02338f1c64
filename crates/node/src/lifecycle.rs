//! The lifecycle of a node: open, run, drain and stop.

pub(crate) mod scaling;
mod services;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::config::Config;
use bellwether_base::env::{Disk, World};
use bellwether_base::metrics::Metrics;
use bellwether_base::types::LogIndex;

use super::health::{Exit, Health};
use super::maintenance::directory_check::DirectoryCheck;
use super::maintenance::last_backup::LastBackup;
use super::maintenance::scrub;
use super::membership::bootstrap::run::Bootstrap;
use super::membership::directory::departure;
use super::membership::directory::identity::Identity;
use super::membership::directory::repair::repair_database;
use super::membership::directory::{Directory, NeedsRepair, State};
use super::membership::discovery::hello::LocalNode;
use super::membership::guard::{Guard, evidence};
use super::membership::{takeover, unverified};
use super::reads::Reads;
use super::requests::Requests;
use super::session::{Backups, LeaseOwners, Logins};
use super::vitals::Vitals;
use super::watch::WatchEndReason;
use super::{Node, Shared, watch};
use crate::data_dir::{clean_shutdown, delete_log_and_database};
use bellwether_base::advice::FREE_SPACE;
use bellwether_base::env::failing_disk::{DiskFaults, FailingDisk};
use bellwether_base::env::fenced_disk::FencedDisk;
use bellwether_base::env::jumping_clock::JumpingClock;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_raft::Consensus;
use bellwether_raft::election::Condition;
use bellwether_raft::events::EventKind;
use bellwether_raft::network::faults::Faults;
use bellwether_store::Store;
use bellwether_wal::Log;

/// Long enough for the event streams to poll a node twice, and so to deliver its last event.
const LAST_EVENT_DELAY: Duration = Duration::from_millis(250);

/// How often the node checks whether one of its parts has reported a fatal failure.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A node that has failed to create a file may have deleted one or two since then.
const FEW_INODES: u64 = 4;

/// The tasks of a running node. All have one type, for which tokio's code is compiled once.
#[derive(Default)]
struct Tasks(JoinSet<()>);

impl Tasks {
    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(task.boxed());
    }
}

/// Makes the first writes to a usable directory, and counts this boot.
fn start_storage(
    mut directory: Directory,
    config: &Config,
    world: &World,
    metrics: &Arc<Metrics>,
) -> io::Result<(Identity, Log, Store)> {
    let World { disk, workers, .. } = world;
    directory.discard_unfinished(disk.as_ref())?;
    let Directory { state, mut identity, log, database } = directory;

    if identity.member_ids().is_none() {
        identity.first_format = config.newest_format;
    }
    if matches!(state, State::Empty) {
        // The identity comes first, because a log or a database without an identity would be refused.
        identity.save(disk.as_ref())?;
    }

    let log = Log::start(log, disk.clone(), workers, crate::config::log_options(config), metrics.clone())?;
    let read_cache_bytes = config.read_cache_bytes.unwrap_or(config.memory.read_cache_bytes as u64);
    let store = Store::start(database, disk.clone(), workers, read_cache_bytes, metrics.clone())?;
    store.set_budget(config.memory.tail_bytes as u64);
    store.set_read_ahead(config.memory.read_ahead_bytes as u64);

    // A killed process may have renamed the database without a sync.
    disk.sync_dir("")?;
    identity.table_index = Some(table_index(&store));
    if let Some(restore) =
        identity.restore.filter(|it| it.revision == 0 && identity.initial_cluster().is_some())
    {
        identity.restore = Some(evidence::restore_point(&store, restore.digest));
    }
    identity.count_boot(disk.as_ref())?;
    Ok((identity, log, store))
}

fn table_index(store: &Store) -> LogIndex {
    store.durable().last.map_or(0, |last| last.index)
}

/// Formats a disk error together with advice on how to fix it.
fn with_advice(error: &io::Error, disk: &dyn Disk) -> String {
    match error.kind() {
        // The kernel has one error for both shortages.
        io::ErrorKind::StorageFull if disk.free_inodes().is_some_and(|free| free < FEW_INODES) => format!(
            "the disk of DATA_DIR has run out of inodes (`df -i`): {error}. Delete unused files outside of DATA_DIR \
             on that file system, and start this node again"
        ),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            format!("the disk of DATA_DIR is full: {error}. {FREE_SPACE}")
        }
        _ => error.to_string(),
    }
}

/// Like [`with_advice`], but returns an error of the same kind.
fn error_with_advice(error: &io::Error, disk: &dyn Disk) -> io::Error {
    io::Error::new(error.kind(), with_advice(error, disk))
}

fn storage_failure(error: &io::Error, disk: &dyn Disk) -> Exit {
    Exit::Failed(format!("this node stopped: {}", with_advice(error, disk)))
}

impl Node {
    /// Reads the directory, and refuses it unchanged unless its parts belong together. Then the workers of the
    /// log and the store start. Nothing is sent yet. A large store takes minutes. Needs a tokio runtime.
    pub fn open(config: Config, mut world: World, metrics: Arc<Metrics>) -> io::Result<Self> {
        let disk_faults = DiskFaults::default();
        let jumping_clock = JumpingClock::new(world.clock.clone());
        if config.lab {
            world.disk = Arc::new(FailingDisk::new(world.disk, disk_faults.clone()));
            world.clock = Arc::new(jumping_clock.clone());
        }
        let fenced = Arc::new(FencedDisk::new(world.disk));
        world.disk = fenced.clone();
        let disk = world.disk.clone();

        // Nothing is written until the directory has passed these checks.
        let directory = Directory::inspect(disk.as_ref(), &config.name, &world.workers).usable()?;
        takeover::check_present(&directory.identity, world.etcd.as_ref())?;
        let (identity, log, store) = start_storage(directory, &config, &world, &metrics)
            .map_err(|error| error_with_advice(&error, disk.as_ref()))?;

        let faults = match config.lab || !config.replication_delay.is_zero() {
            true => Faults::possible(config.replication_delay),
            false => Faults::default(),
        };
        let health = Arc::new(Health::new(identity.alarm.clone()));

        // The hub for contenders has metrics of its own, so that they are not counted as client watches.
        let limits = watch::limits::Limits::new(&config.memory, config.watch_progress_interval);
        let contenders = watch::Hub::new(store.clone(), Arc::default(), limits.for_contenders());
        let watch_hub = watch::Hub::new(store.clone(), metrics.clone(), limits);

        let config = Arc::new(config);
        let local = Arc::new(LocalNode::new(config.clone(), &world, identity));
        let guard = Arc::new(Guard::new(local.clone(), log.clone(), store.clone(), health.clone())?);

        let shared = Shared {
            faults,
            watch_hub,
            contenders,
            directory: Arc::new(DirectoryCheck::new(fenced.clone(), log.clone(), store.clone())),
            leaderless: Arc::default(),
            vitals: Arc::new(Vitals::new(&world, fenced)),
            relay: Default::default(),
            last_backup: LastBackup::load(disk.as_ref()),
            reads: Arc::new(Reads::new(store.clone(), health.clone(), metrics.clone())),
            logins: Arc::new(Logins::new(&config, &world, store.clone())),
            knows_users: false.into(),
            backups: Backups::within(&config.memory),
            hashing: Arc::new(tokio::sync::Semaphore::new(1)),
            lease_owners: LeaseOwners::default(),
            requests: Arc::new(Requests::open(&config, &world)?),
            disk_faults,
            jumping_clock,
            bootstrap: Bootstrap {
                guard: guard.clone(),
                local: local.clone(),
                log: log.clone(),
                health: health.clone(),
            },
            guard,
            local,
            health,
            config,
            world,
            metrics,
            log,
            store,
            had_clean_shutdown: clean_shutdown::take(disk.as_ref())?,
            running: Arc::default(),
            started: Instant::now(),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Like [`Node::open`], but on a worker thread. If the member has left its cluster, its files are set aside
    /// first. If only the database is corrupt, it is first replaced with a snapshot from another member. The future
    /// is boxed for the same reason as that of [`Node::run`].
    pub fn open_or_repair(
        config: Config,
        world: World,
        metrics: Arc<Metrics>,
    ) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            let departed = departure::complete(&config, &world).await;
            departed.map_err(|error| error_with_advice(&error, world.disk.as_ref()))?;

            let open = || {
                let config = config.clone();
                let node_world = world.clone();
                let metrics = metrics.clone();
                world.workers.run_blocking(move || Self::open(config, node_world, metrics))
            };
            let error = match open().await? {
                Ok(node) => return Ok(node),
                Err(error) => error,
            };

            let Some(NeedsRepair(cause)) = error.get_ref().and_then(|inner| inner.downcast_ref()) else {
                return Err(error);
            };
            let repaired = repair_database(&config, &world, cause).await;
            repaired.map_err(|error| error_with_advice(&error, world.disk.as_ref()))?;

            open().await?.inspect(|node| node.shared.vitals.note_repair())
        })
    }

    /// Runs until something ends the node. Everything it started ends with it.
    ///
    /// This is a boxed future, because rustc compiles an `async fn` in each crate that polls it. Consensus would
    /// be compiled with the program, and not with this crate.
    pub fn run(&self) -> BoxFuture<'_, Exit> {
        Box::pin(async {
            let mut tasks = Tasks::default();
            tasks.spawn(self.shared.requests.clone().run_slow_log());
            tasks.spawn(self.shared.requests.clone().run_audit_log());
            let Shared { config, world, store, directory, .. } = &*self.shared;
            tasks.spawn(scrub::run(store.clone(), world.workers.clone(), config.scrub_interval));

            let as_member = async {
                match self.join_cluster(&mut tasks).await {
                    Ok(running) => self.watch(&running.consensus).await,
                    Err(exit) => exit,
                }
            };
            let exit = tokio::select! { biased;
                why = directory.clone().until_lost(world.workers.clone(), self.shared.metrics.clone()) => Exit::Failed(why),
                exit = as_member => exit,
            };

            let has_cluster = self.shared.local.identity.lock().member_ids().is_some();
            let abandoned_bootstrap = matches!(exit, Exit::StartAfresh) && !has_cluster;

            let exit = self.exit_for_storage().unwrap_or(exit);
            if let Exit::Failed(why) = &exit {
                self.shared.health.fail(why.clone());
                self.report_lab_fault(why).await;
            }

            tasks.0.shutdown().await;
            self.stop().await;
            if let Some(running) = self.shared.running.get() {
                running.registration.withdraw_if_refused().await;
            }

            match exit {
                // The log and the database hold no data. The next boot must not read them while this node's workers
                // close them.
                Exit::StartAfresh if abandoned_bootstrap => {
                    delete_log_and_database(world.disk.as_ref()).map_or_else(Exit::failed, |()| exit)
                }
                exit => exit,
            }
        })
    }

    /// If a lab fault has stopped this node, the web console gets the cause as a last event.
    async fn report_lab_fault(&self, why: &str) {
        let Some(running) = self.shared.running.get().filter(|_| self.shared.disk_faults.struck() > 0) else {
            return;
        };
        running.consensus.events().note(EventKind::Line(format!("Disk failure! {why}")));
        tokio::time::sleep(LAST_EVENT_DELAY).await;
    }

    /// The exit that a storage failure requires, if any. Consensus reports a failure of the storage in its own
    /// terms, and each cause here makes those after it fail, too.
    fn exit_for_storage(&self) -> Option<Exit> {
        let Shared { directory, log, store, world, .. } = &*self.shared;

        // A write may fail because the directory is gone, before the next check has noticed that.
        if let Some(why) = directory.check() {
            return Some(Exit::Failed(why.clone()));
        }
        if let Some(error) = log.failure() {
            return Some(storage_failure(&error, world.disk.as_ref()));
        }
        // Corruption is not fatal, because the next boot checks and repairs the database.
        if store.corruption_found().is_some() && !is_planted(Bug::DamageIgnored) {
            return Some(Exit::StartAfresh);
        }
        store.failure().map(|error| storage_failure(&error, world.disk.as_ref()))
    }

    /// Whether this node was the only voter, and its directory was taken away or overwritten while it ran. A
    /// restart would then bootstrap an empty cluster, or serve older data.
    pub fn has_lost_the_only_directory(&self) -> bool {
        let is_alone = self.shared.running.get().is_some_and(|running| running.consensus.view().alone);
        is_alone && self.shared.directory.loss().is_some()
    }

    /// Returns when this node has found corruption in its database. The caller should then drain it, stop it,
    /// [close](Node::close) it and open the directory again.
    pub async fn until_damaged(&self) {
        let why = self.shared.store.until_corrupt().await;
        if self.shared.directory.loss().is_some() || is_planted(Bug::DamageIgnored) {
            // `run` ends this node for good.
            return std::future::pending().await;
        }
        tracing::error!("{why}. This node stops serving, and restarts to check and repair its database");
    }

    /// Ends the use of the directory by a node that has stopped, so that another one can open it in this process.
    /// Fails if the directory is not this node's any more.
    pub async fn close(&self) -> io::Result<()> {
        let directory = self.shared.directory.clone();
        self.shared.world.workers.run_blocking(move || directory.close()).await?.map_err(io::Error::other)
    }

    /// Stops serving clients, without an interruption for them: new writes go to other members, writes
    /// under way are answered, and another member becomes the leader.
    pub async fn drain(&self) {
        self.shared.health.drain();
        self.shared.watch_hub.end(WatchEndReason::Stopping);
        let Some(running) = self.shared.running.get() else { return };
        running.consensus.set_condition(Condition::Stopping, true);
        running.leader_transfer.step_down_for_shutdown("before the stop").await;
    }

    /// The time for which the disk has left a write of this node unfinished.
    pub fn disk_stalled_for(&self) -> Duration {
        self.shared.log.stalled_for().max(self.shared.vitals.disk.stalled_for())
    }

    /// The bytes of the snapshot that arrives, and the last applied entry. One of them changes while a node catches up.
    pub fn catch_up_progress(&self) -> (Option<u64>, Option<u64>) {
        let Some(running) = self.shared.running.get() else { return (None, None) };
        (
            running.consensus.incoming_snapshot().map(|snapshot| snapshot.bytes),
            running.consensus.view().applied,
        )
    }

    /// Returns when this member has known no leader for some election timeouts.
    pub async fn leaderless(&self) {
        self.shared.leaderless.begins().await;
    }

    /// Stops consensus after [`Node::drain`]. The applied state goes to disk, with a checkpoint that speeds up the
    /// next boot.
    pub async fn stop(&self) {
        self.stop_consensus().await;
        self.shared.requests.close().await;
    }

    async fn stop_consensus(&self) {
        let Some(running) = self.shared.running.get() else { return };

        // The directory check comes first, because nothing may be written into a directory that has just been replaced.
        let is_lost = self.shared.directory.check().is_some();
        running.consensus.shutdown().await;
        if is_lost || self.shared.store.corruption_found().is_some() {
            return;
        }

        if let Err(error) = self.shared.store.checkpoint().await {
            tracing::warn!(%error, "cannot write a checkpoint of the index; the next start will take longer");
        }

        let boots = self.shared.guard.boots.clone();
        if let Err(error) = self.shared.local.small_files.write(move || boots.save()).await {
            tracing::warn!(%error, "cannot record how far the other members have come");
        }

        let store = &self.shared.store;
        if self.shared.health.is_draining()
            && let Err(error) = self.shared.local.change_identity(|identity| {
                identity.table_index = Some(table_index(store));
                // An alarm that was raised just now may not have been saved by its worker yet.
                identity.alarm = self.shared.health.alarm();
            })
        {
            tracing::warn!(%error, "cannot record the database's last log index");
        }

        // A draining node has already closed its port. A boot that never finished recovery may lack data that an
        // earlier boot has served.
        if self.shared.health.is_draining()
            && self.shared.reads.has_recovered()
            && store.durable().last == store.applied().last
            && let Err(error) = clean_shutdown::leave(self.shared.world.disk.as_ref())
        {
            tracing::warn!(%error, "cannot record the clean shutdown; local reads will wait for a leader after the next start");
        }
    }

    /// Returns when the node must end.
    async fn watch(&self, consensus: &Consensus) -> Exit {
        tokio::select! { biased;
            Err(why) = check_start(&self.shared, consensus) => Exit::Failed(why.to_owned()),
            why = consensus.stopped() => Exit::Failed(format!("this node stopped: {why}")),
            exit = self.shared.guard.watch(consensus) => exit,
            exit = self.shared.bootstrap.until_abandoned(consensus) => exit,
            why = wait_for_failure(&self.shared, consensus) => Exit::Failed(why),
        }
    }
}

/// Fails if this node must not run with its state. After a crash, the state is complete only when the node has recovered.
async fn check_start(node: &Shared, consensus: &Consensus) -> Result<(), &'static str> {
    let mut ticks = consensus.ticks(FAILURE_POLL_INTERVAL);
    while node.config.lets_clients_pose_as_members() {
        let is_complete = node.reads.has_recovered();
        unverified::check_start(&node.config, &node.store.applied())?;
        if is_complete {
            break;
        }
        ticks.tick().await;
    }
    Ok(())
}

/// Returns with the reason once some part of the node has reported a failure.
async fn wait_for_failure(node: &Shared, consensus: &Consensus) -> String {
    let mut ticks = consensus.ticks(FAILURE_POLL_INTERVAL);
    loop {
        ticks.tick().await;
        // The engine would notice a failure of the storage only with the next entry.
        let of_storage =
            || node.log.failure().or_else(|| node.store.failure()).map(|error| error.to_string());
        if let Some(why) = node.health.failure().or_else(of_storage) {
            return why;
        }
    }
}
