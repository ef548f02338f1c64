//! Moves the log to a newer format: the leader commits an entry in that format, which changes no key.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use bellwether_base::error::{Error, Result};
use bellwether_base::proto::MIN_FORMAT;
use bellwether_base::proto::log::{Command, LeaseTick, command::Op};
use bellwether_base::types::Ack;

use super::batch::encode;
use super::request::WriteRequest;
use super::{WriteOptions, Writes};

impl Writes {
    /// Refused unless this node leads, and all members are running and read the newest format.
    pub(crate) async fn adopt_newest_format(&self, timeout: Duration) -> Result<()> {
        let (deadline, newest) = (Instant::now() + timeout, self.versions.own.format);
        self.check_writable(&self.tick(timeout))?;
        if self.store.newest_format() >= newest {
            return Ok(());
        }

        self.require_all_running(deadline).await?;
        self.versions.require_all_read(newest, &self.store, &self.consensus)?;
        self.commit_tick(newest, deadline, timeout).await
    }

    /// Makes sure that the log has an entry in [`MIN_FORMAT`]. Until it has, only running nodes know that members of a
    /// skipped release are no longer welcome, and such a node could catch up and become a voter.
    pub(crate) async fn adopt_min_format(&self) -> Result<()> {
        if self.store.newest_format() >= MIN_FORMAT {
            return Ok(());
        }

        let timeout = self.consensus.timing().response_timeout();
        self.check_writable(&self.tick(timeout))?;
        self.commit_tick(MIN_FORMAT, Instant::now() + timeout, timeout).await
    }

    /// An upgraded cluster may be idle for long. A new one counts as having its initial members' format.
    pub(crate) async fn leave_old_format(&self) {
        if self.store.newest_format() < MIN_FORMAT
            && self.versions.formats(&self.store, &self.consensus).in_use < MIN_FORMAT
            && let Err(why) = self.adopt_min_format().await
        {
            tracing::debug!("the log does not have format {MIN_FORMAT} yet: {why}");
        }
    }

    fn tick(&self, timeout: Duration) -> WriteRequest {
        let tick = Command { caller: Some(self.own_caller()), ..Op::LeaseTick(LeaseTick {}).into() };
        WriteRequest { commands: vec![tick], options: WriteOptions::as_leader(Ack::Quorum, timeout) }
    }

    async fn commit_tick(&self, format: u32, deadline: Instant, timeout: Duration) -> Result<()> {
        let entry = encode(self.tick(timeout).commands, format, self.clocks.now());
        match timeout_at(deadline, self.consensus.propose(entry, None)).await {
            Ok(outcome) => outcome.map(drop).map_err(|error| self.explain(error)),
            Err(_) => Err(Error::Unknown { why: format!("no answer within {timeout:?}") }),
        }
    }

    /// Waits until each member has answered since this call. A member that is down may have been stopped for a
    /// rollback, so the version that it last reported says nothing.
    async fn require_all_running(&self, deadline: Instant) -> Result<()> {
        let (began, timing) = (Instant::now(), self.consensus.timing());
        let deadline = deadline.min(began + timing.response_timeout() * 3);
        loop {
            let view = self.consensus.view();
            let mut others = view.members.iter().filter(|member| member.id != self.consensus.me());
            let Some(silent) = others.find(|member| !member.answered_within(began.elapsed())) else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                let name = &silent.name;
                let why = format!(
                    "{name} does not answer, and may return with an older version: start or remove it first"
                );
                return Err(Error::NotReady { why });
            }
            sleep(timing.heartbeat).await;
        }
    }
}
