//! Measurements of the machine and of the servers' processes.

pub mod disk;
pub mod machine;
pub mod memory;
