//! Alarms that an operator raises and clears, as in etcd. While an alarm is raised, some commands
//! are refused: `NoSpace` refuses those that need more space, and `Corrupt` refuses the writes of
//! clients.
//!
//! Alarms are replicated, so every member refuses the same commands at the same place in the log. A
//! node can also detect a problem itself, such as a full disk or a state that differs. Such a
//! problem concerns only that node, and `node::maintenance` handles it.

use std::sync::Arc;

use prost::Message;

use bellwether_base::error::Refusal;
use bellwether_base::proto::log::{AlarmKind, Command, SetAlarm, Txn, command::Op, txn_op};
use bellwether_base::types::MemberId;

/// An alarm, and the member for which it was raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaisedAlarm {
    pub member: MemberId,
    pub kind: AlarmKind,
}

/// All raised alarms, without duplicates and in order. A clone is cheap, because every log entry
/// keeps one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alarms(Option<Arc<Vec<RaisedAlarm>>>);

/// An alarm in the database's record and in a snapshot's header.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct StoredAlarm {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(enumeration = "AlarmKind", tag = "2")]
    kind: i32,
}

impl Alarms {
    pub fn all(&self) -> &[RaisedAlarm] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Raises or clears an alarm. Returns whether the alarms changed.
    pub fn set(&mut self, set: &SetAlarm) -> bool {
        let alarm = RaisedAlarm { member: MemberId(set.member), kind: set.kind() };
        let mut all = self.all().to_vec();
        match (all.binary_search(&alarm), set.raised) {
            (Err(place), true) => all.insert(place, alarm),
            (Ok(place), false) => drop(all.remove(place)),
            _ => return false,
        }
        self.0 = (!all.is_empty()).then(|| Arc::new(all));
        true
    }

    /// The reason why an alarm forbids the command, if one does.
    pub fn refuse(&self, command: &Command) -> Option<Refusal> {
        let is_raised = |kind| self.all().iter().any(|alarm| alarm.kind == kind);
        if self.0.is_none() {
            None
        } else if is_raised(AlarmKind::Corrupt) && is_client_write(command) {
            Some(Refusal::Alarm(AlarmKind::Corrupt))
        } else if is_raised(AlarmKind::NoSpace) && grows(command) {
            Some(Refusal::Alarm(AlarmKind::NoSpace))
        } else {
            None
        }
    }

    pub(crate) fn store(&self) -> Vec<StoredAlarm> {
        self.all()
            .iter()
            .map(|alarm| StoredAlarm { member: alarm.member.0, kind: alarm.kind.into() })
            .collect()
    }

    pub(crate) fn load(stored: &[StoredAlarm]) -> Self {
        let mut all: Vec<_> = stored
            .iter()
            .map(|alarm| RaisedAlarm { member: MemberId(alarm.member), kind: alarm.kind() })
            .collect();
        all.sort_unstable();
        Self((!all.is_empty()).then(|| Arc::new(all)))
    }
}

/// Whether the command is a client's write: a change of keys, a compaction, or the grant or revocation of a lease.
/// The cluster's own commands, such as lease expiry, are never refused.
fn is_client_write(command: &Command) -> bool {
    matches!(
        command.op,
        Some(
            Op::Put(_)
                | Op::Delete(_)
                | Op::Increment(_)
                | Op::Txn(_)
                | Op::Compact(_)
                | Op::LeaseGrant(_)
                | Op::LeaseRevoke(_)
        )
    )
}

/// Whether the command can make the store larger.
pub fn grows(command: &Command) -> bool {
    match &command.op {
        Some(Op::Put(_) | Op::Increment(_) | Op::LeaseGrant(_)) => true,
        Some(Op::Txn(txn)) => puts(txn),
        _ => false,
    }
}

fn puts(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.op {
        Some(txn_op::Op::Put(_)) => true,
        Some(txn_op::Op::Txn(nested)) => puts(nested),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(kind: AlarmKind, member: u64, raised: bool) -> SetAlarm {
        SetAlarm { member, kind: kind.into(), raised }
    }

    #[test]
    fn an_alarm_is_raised_once_and_cleared_for_its_member() {
        let mut alarms = Alarms::default();
        assert!(alarms.set(&set(AlarmKind::NoSpace, 7, true)));
        assert!(!alarms.set(&set(AlarmKind::NoSpace, 7, true)));
        assert!(!alarms.set(&set(AlarmKind::NoSpace, 8, false)));
        assert!(alarms.set(&set(AlarmKind::Corrupt, 0, true)));
        assert_eq!(Alarms::load(&alarms.store()), alarms);
        assert!(
            alarms.set(&set(AlarmKind::Corrupt, 0, false)) && alarms.set(&set(AlarmKind::NoSpace, 7, false))
        );
        assert_eq!(alarms, Alarms::default());
    }

    #[test]
    fn each_alarm_refuses_the_right_commands() {
        let command = |op| Command { op: Some(op), ..Command::default() };
        let put = command(Op::Put(Default::default()));
        let delete = command(Op::Delete(Default::default()));
        let expire = command(Op::LeaseExpire(Default::default()));
        let mut alarms = Alarms::default();
        assert_eq!(alarms.refuse(&put), None);
        alarms.set(&set(AlarmKind::NoSpace, 7, true));
        assert_eq!(alarms.refuse(&put), Some(Refusal::Alarm(AlarmKind::NoSpace)));
        assert_eq!((alarms.refuse(&delete), alarms.refuse(&expire)), (None, None));
        alarms.set(&set(AlarmKind::Corrupt, 7, true));
        assert_eq!(alarms.refuse(&delete), Some(Refusal::Alarm(AlarmKind::Corrupt)));
        assert_eq!(alarms.refuse(&expire), None);
    }
}
