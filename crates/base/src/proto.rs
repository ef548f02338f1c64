//! The protobuf types. `just proto` generates them from the files in `proto/`, which explain them.
#![allow(missing_docs, clippy::all, clippy::pedantic)]

use std::cmp::Ordering;
use std::io;

use bytes::Bytes;
use prost::Message;

use crate::error::invalid;

/// The module tree that the generated code expects: one module for each part of a package's name.
mod bellwether {
    pub(crate) mod log {
        pub mod v1 {
            include!("../../../proto/generated/bellwether.log.v1.rs");
        }
    }
    pub(crate) mod peer {
        pub mod v1 {
            include!("../../../proto/generated/bellwether.peer.v1.rs");
        }
    }
    pub(crate) mod data {
        pub mod v1 {
            include!("../../../proto/generated/bellwether.data.v1.rs");
        }
    }
}

pub use bellwether::data::v1 as data;
pub use bellwether::log::v1 as log;
pub use bellwether::peer::v1 as peer;

/// The newest format of a `CommandBatch` that this version reads. `log.proto` says what each format added.
pub const BATCH_FORMAT: u32 = 7;
/// The oldest format that this version writes. Every member reads it, because the previous release does.
pub const MIN_FORMAT: u32 = 7;

impl log::CommandBatch {
    /// Whether this entry only advances the lease clock and renews leases, which no local read shows. An idle cluster
    /// with sessions writes such entries all day.
    pub fn only_keeps_time(&self) -> bool {
        use log::command::Op::{LeaseRenew, LeaseTick};
        self.commands.iter().all(|command| matches!(command.op, Some(LeaseTick(_) | LeaseRenew(_))))
    }

    /// Decodes the payload of a log entry. A format above `newest` is an error.
    pub fn read(encoded: Bytes, newest: u32) -> io::Result<Self> {
        let batch = Self::decode(encoded).map_err(io::Error::other)?;
        if batch.format > newest {
            let found = batch.format;
            return Err(invalid(format!(
                "a log entry has format {found}, and this version reads up to {newest}: upgrade this node"
            )));
        }
        Ok(batch)
    }
}

impl From<log::command::Op> for log::Command {
    /// Makes a command without a condition and without a caller.
    fn from(op: log::command::Op) -> Self {
        Self { op: Some(op), ..Self::default() }
    }
}

impl log::Comparison {
    /// Whether the comparison holds, given the ordering of the key's property relative to the operand.
    pub fn admits(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::Greater => ordering.is_gt(),
            Self::Less => ordering.is_lt(),
            Self::NotEqual => ordering.is_ne(),
        }
    }
}

impl log::AlarmKind {
    /// The name under which operators know the alarm.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
        }
    }
}
