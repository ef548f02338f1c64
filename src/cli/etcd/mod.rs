//! `bellwether etcd`: runs a node with the flags, variables and files of etcd 3.7. The program also does this
//! under the name `etcd`.
//!
//! 1. [`written`] reads what the user has written, as etcd does: flags and variables, or one YAML file.
//! 2. [`table`] says what each flag does here. It works, has no effect, or is refused.
//! 3. [`settings`] turns the flags that work into settings of Bellwether.
//!
//! Then the node starts as with `bellwether serve`. For example, `--quota-backend-bytes=-1` becomes
//! `QUOTA_BACKEND_BYTES=0`.

mod go;
mod settings;
pub mod table;
mod written;

use std::env;

use self::written::Written;
use super::serve::Serve;
use super::{Failure, dry_run, output};
use crate::api::etcd::ETCD_VERSION;
use bellwether_node::config::WrittenSettings;

/// The name of the program under which it takes the flags of etcd.
pub const PROGRAM: &str = "etcd";
/// The proxies that are commands of etcd.
const PROXIES: [&str; 2] = ["gateway", "grpc-proxy"];

#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub struct Etcd {
    /// Flags of etcd 3.7, such as --name=a. --help lists them all
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAGS")]
    arguments: Vec<String>,
}

impl Etcd {
    pub fn run(self) -> Result<(), Failure> {
        let asks_for =
            |names: &[&str]| self.arguments.iter().any(|argument| names.contains(&argument.as_str()));
        if asks_for(&["-h", "--h", "-help", "--help"]) {
            return output::print(table::help());
        }
        if self.arguments.first().is_some_and(|first| PROXIES.contains(&first.as_str())) {
            let failure = Failure::usage(format!("there is no {}", self.arguments[0]));
            return Err(failure.hint("clients can connect to any node, which forwards their writes"));
        }
        let written = Written::read(&self.arguments, variables());
        if written.is_on("version") {
            let own = super::LONG_VERSION.as_str();
            return output::line(format_args!("etcd Version: {ETCD_VERSION}\nBellwether Version: {own}"));
        }
        let mut settings = WrittenSettings::default();
        let remarks = settings::translate(&written, &mut settings);
        if written.is_on("dry-run") {
            describe(settings, &remarks)
        } else {
            Serve::with(settings).start(remarks)
        }
    }
}

/// Says what a start would do, and changes nothing.
fn describe(mut settings: WrittenSettings, remarks: &[String]) -> Result<(), Failure> {
    super::settings::complete(&mut settings);
    let (_, config) = settings.resolve().map_err(Failure::usage)?;
    remarks.iter().try_for_each(output::line)?;
    dry_run::describe(&config)
}

fn variables() -> impl Iterator<Item = (String, String)> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    env::vars_os().map(move |(name, value)| (text(name), text(value)))
}

/// A warning for `bellwether serve`, which does not read the variables of etcd.
pub fn unread_variables() -> Option<String> {
    warning_about(variables().map(|(name, _)| name))
}

fn warning_about(names: impl Iterator<Item = String>) -> Option<String> {
    let names: Vec<String> = names.filter(|name| written::flag_of(name).is_some()).collect();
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
