//! `bellwether serve`: runs one node.

use std::env;

use crate::cli::Failure;
use crate::cli::local::start::Start;
use bellwether_etcd::flags::parsed;

#[derive(Debug, clap::Args)]
#[command(after_help = "Sizes and times accept units, such as 8GiB or 7d. -h prints a shorter list.")]
pub(crate) struct Serve {
    #[command(flatten)]
    start: Start,
}

impl Serve {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let names = env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
        self.start.run(warning_about(names).into_iter().collect())
    }
}

/// `serve` does not read the variables of etcd, which somebody who has set them may expect.
fn warning_about(names: impl Iterator<Item = String>) -> Option<String> {
    let names: Vec<String> = names.filter(|name| parsed::flag_of(name).is_some()).collect();
    let warning =
        || format!("{} have no effect here: start the node with `bellwether etcd`", names.join(", "));
    (!names.is_empty()).then(warning)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_variables_of_etcd_s_flags_cause_a_warning() {
        let warning = |names: &[&str]| warning_about(names.iter().map(|name| (*name).to_owned()));
        assert_eq!(warning(&["PATH", "ETCDCTL_API", "ETCD_VERSION", "ETCD_SERVICE_HOST"]), None);
        let said = warning(&["ETCD_NAME", "PATH", "ETCD_INITIAL_CLUSTER"]).expect("two of them");
        assert!(said.starts_with("ETCD_NAME, ETCD_INITIAL_CLUSTER have no effect"), "{said}");
    }
}
