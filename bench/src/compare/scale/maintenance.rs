//! The steps of the parent module at a size that etcd supports, for each system.

use anyhow::{Context, Result};
use bellwether_testkit::etcd_version;
use serde::Serialize;

use super::node::Nodes;
use super::{Copies, Size, VALUE_BYTES, measure};
use crate::compare::Compare;
use crate::compare::page::{self, Page, RunInfo};
use crate::compare::ratios::{self, Results};
use crate::number::count;

const KEYS: u64 = 500_000;
const QUICK_KEYS: u64 = 10_000;

#[derive(Debug, Serialize)]
pub struct Maintenance {
    circumstances: RunInfo,
    etcd_version: String,
    /// This version comes first.
    systems: Vec<Results<Size>>,
}

pub async fn run(compare: &Compare) -> Result<Maintenance> {
    let (keys, usual_rounds) = if compare.quick { (QUICK_KEYS, 1) } else { (KEYS, 3) };
    let systems = compare.systems();
    let empty = systems.iter().map(|system| Results { name: system.name.clone(), rounds: Vec::new() });
    let mut results: Vec<_> = empty.collect();

    for _ in 0..compare.rounds.unwrap_or(usual_rounds) {
        for (system, results) in systems.iter().zip(&mut results) {
            eprintln!("{}", system.name);
            let size = measure(&Nodes::new(compare, system)?, keys, Copies::Made).await;
            results.rounds.push(size.context(system.name.clone())?);
        }
    }
    let (circumstances, etcd_version) = (compare.circumstances().await?, etcd_version(&compare.etcd)?);
    Ok(Maintenance { circumstances, etcd_version, systems: results })
}

impl Page for Maintenance {
    fn markdown(&self, _: Option<&str>) -> String {
        let Size { keys, steps, .. } = &self.systems[0].rounds[0];
        let about = format!(
            "The operations whose cost depends on all data of a node, beside etcd {}. {}",
            self.etcd_version,
            ratios::ABOUT
        );
        let head = page::head("Maintenance", " --maintenance", &about, &self.circumstances);

        let data_mib = (*keys as usize * VALUE_BYTES) as f64 / super::MIB;
        let disk = ratios::row(&self.systems, "data directory, times the values", 2, |size| {
            Some(size.disk_mib / data_mib)
        });
        let times = steps.iter().enumerate().map(|(place, step)| {
            ratios::row(&self.systems, &format!("{}, s", step.title), 1, |size| {
                Some(size.steps[place].seconds)
            })
        });
        let title = format!("{} keys of {} bytes", count(*keys), count(VALUE_BYTES as u64));
        let table = page::table(&ratios::header(&self.systems, &title), [disk].into_iter().chain(times));

        format!(
            "{head}\n\n{table}## How it is measured\n\n\
            - Rounds: {}. The steps are those of [the largest sizes](scale.md), on one system after the other.\n\
            - The directory is measured ten seconds after the keys are written. Each system's own tool restores a \
            backup that `etcdctl` has saved.\n",
            self.systems[0].rounds.len()
        )
    }
}
