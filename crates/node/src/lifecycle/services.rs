//! Starts consensus and the services that need a cluster, and gives each only what it uses.

use std::io;
use std::sync::Arc;

use futures::FutureExt;
use tokio::sync::mpsc::UnboundedReceiver;

use bellwether_base::types::{ClusterId, MemberId};

use crate::event_log::writes::WriteLog;
use crate::health::{Exit, Health};
use crate::leader_transfer::LeaderTransfer;
use crate::lease_clock::LeaseClock;
use crate::leases::Leases;
use crate::maintenance::compaction;
use crate::maintenance::disk::DiskSpace;
use crate::maintenance::state_check::{Checks, StateComparer};
use crate::membership::boots::register::{Progress, Registration};
use crate::membership::changes::Members;
use crate::membership::discovery::addresses::{self, Locator};
use crate::peers::{Running, watch_refusals};
use crate::reads::ClusterReads;
use crate::vitals::applying;
use crate::writes::batch::Clocks;
use crate::writes::formats::Versions;
use crate::writes::{DeletionRoom, WriteQueue, Writes};
use crate::{Node, Shared, event_log, watch};
use bellwether_raft::election::Condition;
use bellwether_raft::network::pool::PeerRefusal;
use bellwether_raft::{Consensus, Options, election};

use super::Tasks;

impl Node {
    /// Finds or bootstraps the cluster, then starts the engine and the services that need a cluster.
    pub(super) async fn join_cluster(&self, tasks: &mut Tasks) -> Result<&Running, Exit> {
        let Shared { config, world, metrics, local, store, health, .. } = &*self.shared;
        let (had_cluster, is_first_run) = {
            let identity = local.identity.lock();
            (identity.member_ids().is_some(), identity.member_ids().is_none() && identity.run.starts == 1)
        };

        let (cluster, me) = self.shared.bootstrap.find_cluster().await?;
        match had_cluster {
            true => self.shared.guard.until_unfenced().await?,
            false => self.shared.guard.note_new_cluster(),
        }
        let started = self.start_consensus(cluster, me).await;
        let (consensus, refusals) = started.map_err(Exit::failed)?;

        let lease = LeaseClock::new(consensus.clone(), store.clone());
        let clocks = Clocks { wall: world.clock.clone(), lease: lease.clone() };
        let write_log = WriteLog::default();
        let founding_format = local.identity.lock().bootstrap_format();
        let versions = Arc::new(Versions::new(config.newest_format, founding_format));
        let (queue, batcher) =
            WriteQueue::new(config.memory.queue_bytes, consensus.pool().upcoming_writes().clone());
        let writes = Arc::new(Writes {
            unused_leases: Default::default(),
            queue,
            consensus: consensus.clone(),
            clocks: clocks.clone(),
            name: config.name.clone(),
            store: store.clone(),
            deletion_room: DeletionRoom::new(world.disk.clone(), store.clone(), config.min_free_bytes),
            write_log: write_log.clone(),
            versions: versions.clone(),
            health: health.clone(),
            metrics: metrics.clone(),
        });

        let (reads, confirmer) =
            ClusterReads::new(consensus.clone(), lease.clone(), self.shared.had_clean_shutdown);
        self.shared.reads.join(reads.clone());
        let leader_transfer =
            Arc::new(LeaderTransfer { consensus: consensus.clone(), writes: writes.clone() });
        let registration = self.register(consensus.clone(), versions.clone(), is_first_run, tasks);
        let comparer = self.compare_states(&registration, clocks, tasks);
        tasks.spawn(leader_transfer.clone().step_down_on_alarm(health.clone()));
        let (moves, planned_moves) = tokio::sync::mpsc::channel(1);
        tasks.spawn(leader_transfer.clone().run_planned_transfers(planned_moves));
        tasks.spawn(batcher.run(writes.clone()));
        tasks.spawn(confirmer);

        let leases = Leases {
            clock: lease.clone(),
            store: store.clone(),
            writes: writes.clone(),
            health: health.clone(),
            consensus: consensus.clone(),
            requests: self.shared.requests.clone(),
        };
        tasks.spawn(leases.run());

        // These are the tasks that send to members without being asked.
        tasks.spawn(registration.after_check(consensus.clone().keep_connected()));
        tasks.spawn(registration.after_check(election::drive(consensus.clone(), metrics.clone(), moves)));

        tasks.spawn(consensus.clone().watch_large_packets());
        tasks.spawn(consensus.clone().purge_after_snapshots());
        tasks.spawn(event_log::run(consensus.clone()));
        tasks.spawn(write_log.run(consensus.clone()));
        // The watch feeds work for clients, so they run on serving threads.
        for hub in [&self.shared.watch_hub, &self.shared.contenders] {
            let feeding = feed_watchers(hub.clone(), consensus.clone(), health.clone());
            tasks.0.spawn_on(feeding, &world.threads.next_serving());
        }
        tasks.spawn(self.shared.leaderless.clone().monitor(consensus.clone()));
        tasks.spawn(reads.clone().recover(health.clone()));
        self.measure_health(registration.clone(), had_cluster, tasks);

        let members = Arc::new(Members {
            local: local.clone(),
            consensus: consensus.clone(),
            leader_transfer: leader_transfer.clone(),
            health: health.clone(),
            reads: self.shared.reads.clone(),
            store: store.clone(),
            versions,
            metrics: metrics.clone(),
            requests: self.shared.requests.clone(),
            changing: tokio::sync::Mutex::default(),
        });
        tasks.spawn(members.clone().reconcile());
        self.limit_space(consensus.clone(), writes.clone(), lease, tasks);
        tasks.spawn(watch_refusals(registration.clone(), refusals));
        if let Some(tls) = world.security.tls.clone() {
            let pool = consensus.pool().clone();
            tasks.spawn(tls.keep_renewing(async move || pool.renew_connections()));
        }

        let running = Running { consensus, writes, reads, leader_transfer, members, registration, comparer };
        // A node joins a cluster only once.
        Ok(self.shared.running.get_or_init(|| Arc::new(running)))
    }

    async fn start_consensus(
        &self,
        cluster: ClusterId,
        me: MemberId,
    ) -> io::Result<(Consensus, UnboundedReceiver<PeerRefusal>)> {
        let Shared { config, world, metrics, local, log, store, faults, .. } = &*self.shared;
        let identity = local.identity.lock().clone();
        let options = Options {
            cluster,
            me,
            run: identity.run,
            ancestors: identity.ancestors().to_vec(),
            // A repaired database may be newer than the vote.
            first_term: log
                .vote()
                .map_or(0, |vote| vote.term)
                .max(store.applied().last.map_or(0, |last| last.term)),
            log_end: self.shared.guard.log_end,
            url: config.own_url(),
            client_urls: config.listeners.client_urls.clone(),
            name: config.name.clone(),
            timing: local.timing(),
            fixed_urls: config.fixed_peers.clone(),
            policy: config.election,
            priority: config.leader_priority,
            moves_by_rtt: config.leader_placement,
            early_election: config.early_election,
            snapshot_every: config.snapshot_every_entries,
            log_keep: config.log_keep_entries,
            newest_format: config.newest_format,
        };
        let addresses = addresses::load(world.disk.as_ref())?;
        let (log, store, faults) = (log.clone(), store.clone(), faults.clone());
        Consensus::start(options, world, log, store, faults, addresses, metrics.clone()).await
    }

    /// Compares this node's state with the other members' states.
    fn compare_states(
        &self,
        registration: &Registration,
        clocks: Clocks,
        tasks: &mut Tasks,
    ) -> Arc<StateComparer> {
        let consensus = registration.consensus.clone();
        let Shared { config, world, metrics, local, store, health, .. } = &*self.shared;
        if let Some(alarm) = health.alarm() {
            tracing::error!("ALARM, from before the start: {alarm}");
            consensus.set_condition(Condition::StateDiffers, true);
        }
        let (local, health, metrics) = (local.clone(), health.clone(), metrics.clone());
        let (workers, checks) = (world.workers.clone(), Checks::new(config.hash_check_interval));
        let comparer = StateComparer {
            local,
            consensus,
            store: store.clone(),
            clocks,
            health,
            metrics,
            workers,
            checks,
        };
        let comparer = Arc::new(comparer);
        if !config.hash_check_interval.is_zero() {
            tasks.spawn(registration.after_check(comparer.clone().compare(store.follow_marks())));
        }
        tasks.spawn(comparer.clone().propose_marks());
        tasks.spawn(comparer.clone().watch_committed());
        comparer
    }

    /// Registers this boot with the other members, and finds members that have moved.
    fn register(
        &self,
        consensus: Consensus,
        versions: Arc<Versions>,
        is_first_run: bool,
        tasks: &mut Tasks,
    ) -> Arc<Registration> {
        let Shared { local, guard, log, store, health, .. } = &*self.shared;
        consensus.addresses().set_client_urls(guard.boots.client_urls());
        let locator = Arc::new(Locator::new(local.clone(), consensus.clone()));
        let looking = locator.clone().relocate_silent_members();
        let start = Registration {
            local: local.clone(),
            consensus,
            locator,
            log: log.clone(),
            store: store.clone(),
            boots: guard.boots.clone(),
            versions,
            health: health.clone(),
            progress: Progress::new(is_first_run, log),
            guard: guard.clone(),
        };
        let registration = Arc::new(start);
        tasks.spawn(registration.clone().keep_registering());
        tasks.spawn(looking);
        registration
    }

    fn measure_health(&self, registration: Arc<Registration>, had_cluster: bool, tasks: &mut Tasks) {
        let Shared { config, world, metrics, health, watch_hub, vitals, .. } = &*self.shared;
        // A restored directory has a cluster, but has never been started.
        if had_cluster && !self.shared.had_clean_shutdown && self.shared.local.identity.lock().run.starts > 1
        {
            vitals.note_unclean_start();
        }
        let (consensus, delay) = (registration.consensus.clone(), config.replication_delay);
        let applying = applying::monitor(consensus, health.clone(), watch_hub.clone(), delay);
        tasks.0.spawn_on(applying.boxed(), &world.threads.next_serving());
        tasks.spawn(vitals.clone().watch_core());
        let measuring = vitals.clone().run_sampler(registration, metrics.clone());
        tasks.0.spawn_on(measuring.boxed(), &world.threads.next_serving());
    }

    /// Limits the log and the history.
    fn limit_space(&self, consensus: Consensus, writes: Arc<Writes>, lease: LeaseClock, tasks: &mut Tasks) {
        let Shared { config, world, log, store, health, .. } = &*self.shared;
        let (config, disk, health) = (config.clone(), world.disk.clone(), health.clone());
        let (log, store) = (log.clone(), store.clone());
        let workers = world.workers.clone();
        let space = Arc::new(DiskSpace { config, disk, workers, log, store, consensus, health });
        tasks.spawn(compaction::memory::limit(
            space.clone(),
            writes.clone(),
            lease.clone(),
            world.usable_memory,
        ));
        tasks.spawn(compaction::compact(space.clone(), writes.clone(), lease));
        tasks.spawn(space.clone().limit_log());
        tasks.spawn(space.clone().release_space());
        tasks.spawn(space.clone().watch_space(writes));
        tasks.spawn(space.watch_stalls());
    }
}

async fn feed_watchers(watch_hub: watch::Hub, consensus: Consensus, health: Arc<Health>) {
    watch_hub.feed(consensus.watch_applied(), || !health.is_in_alarm()).await;
}
