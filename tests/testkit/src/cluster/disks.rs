//! The disks below the nodes.

use std::collections::BTreeSet;

use anyhow::Result;

use super::Cluster;
use crate::volume::{Volume, block_device, flushes};

impl Cluster {
    /// Gives each node its own [`Volume`], before its first start.
    pub fn on_volumes(mut self, seed: Option<u64>) -> Result<Self> {
        let volumes = (0..self.len()).map(|i| Volume::mount(&self.data_dir(i), seed));
        self.volumes = volumes.collect::<Result<_>>()?;
        Ok(self)
    }

    /// Cuts the power of all machines, and restores it without starting the nodes.
    pub fn power_cycle(&mut self) {
        assert_eq!(self.volumes.len(), self.len(), "only a volume can lose power");
        // The disks stop first, because a killed process would still finish its synced write.
        self.volumes.iter_mut().for_each(Volume::cut_power);
        (0..self.len()).for_each(|i| self.kill9(i));
        self.volumes.iter_mut().for_each(Volume::restore_power);
    }

    /// The flushes of all disks together, or `None` if the kernel does not count them.
    pub fn flushes(&self) -> Option<u64> {
        let devices: BTreeSet<_> = (0..self.len()).filter_map(|i| block_device(&self.data_dir(i))).collect();
        if devices.is_empty() {
            return None;
        }
        devices.iter().map(|device| flushes(device)).sum()
    }

    /// The growth of [`Cluster::flushes`].
    pub fn flushes_since(&self, before: Option<u64>) -> Option<f64> {
        Some((self.flushes()? - before?) as f64)
    }
}
