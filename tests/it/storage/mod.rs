//! The data directory, on disks that are full, slow, corrupt or replaced.

mod compaction;
pub mod directory_validation;
pub mod disk_faults;
pub mod disk_rollback;
mod file_corruption;
mod footprint;
mod full_machines;
mod little_memory;
mod live_directory_loss;
mod quota;
mod repair;
mod replica_divergence;
mod salvage;
mod slow_disks;
mod unequal_disks;
mod volumes;
