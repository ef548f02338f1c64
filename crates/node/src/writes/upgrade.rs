//! Finishes an upgrade: the leader commits an entry in the newest format, which changes no key.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::{Command, LeaseTick, command::Op};
use bellwether_base::types::Ack;

use super::batch::encode;
use super::request::WriteRequest;
use super::{WriteOptions, Writes};

impl Writes {
    /// Refused unless this node leads, and all members are running and read the newest format.
    pub(crate) async fn adopt_newest_format(&self, timeout: Duration) -> Result<()> {
        let (deadline, newest) = (Instant::now() + timeout, self.versions.own.format);
        let tick = Command { caller: Some(self.own_caller()), ..Op::LeaseTick(LeaseTick {}).into() };
        let request =
            WriteRequest { commands: vec![tick], options: WriteOptions::as_leader(Ack::Quorum, timeout) };
        self.check_writable(&request)?;
        if self.store.newest_format() >= newest {
            return Ok(());
        }

        self.require_all_running(deadline).await?;
        self.versions.require_all_read(newest, &self.store, &self.consensus)?;

        let entry = encode(request.commands, newest, self.clocks.now());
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
