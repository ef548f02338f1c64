//! etcd with its defaults. Only names, addresses and the directory are set.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::{Cluster, node_name};
use crate::free_ports;

/// The version that the program reports, such as 3.7.3.
pub fn etcd_version(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output();
    let output = output.with_context(|| format!("starting {}", program.display()))?;
    let said = String::from_utf8_lossy(&output.stdout);
    let version = said.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    Ok(version.with_context(|| format!("{} --version names none", program.display()))?.to_owned())
}

/// The parts of the members' command lines that Bellwether's nodes do not have.
struct Flags {
    peer_ports: Vec<u16>,
    more: Vec<String>,
}

impl Cluster {
    /// Prepares this number of etcd's members in `dir`, with these additional flags.
    pub fn etcd(program: &Path, dir: &Path, members: usize, flags: &[&str]) -> Result<Self> {
        let names = (1..=members).map(|number| format!("etcd-{number}")).collect();
        let more = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let flags = Flags { peer_ports: free_ports(members.try_into()?), more };
        Self::other(program, dir, names, move |cluster, i| Ok(cluster.etcd_command(i, &flags)))
    }

    fn etcd_command(&self, i: usize, flags: &Flags) -> Command {
        let peer_url = |j: usize| self.url_at(flags.peer_ports[j]);
        let initial: Vec<_> = (0..self.len()).map(|j| format!("{}={}", self.name(j), peer_url(j))).collect();
        let mut command = Command::new(&self.program);
        command.env_clear().args(["--name", self.name(i), "--data-dir"]).arg(self.data_dir(i));
        command.args(["--listen-client-urls", &self.url(i), "--advertise-client-urls", &self.url(i)]);
        command.args(["--listen-peer-urls", &peer_url(i), "--initial-advertise-peer-urls", &peer_url(i)]);
        command.args(["--initial-cluster", &initial.join(",")]).args(&flags.more);

        if let Some((certs, _)) = &self.tls {
            for (setting, value) in certs.env_of(&node_name(i)) {
                command.arg(format!("--{}={value}", setting.to_lowercase().replace('_', "-")));
            }
            command.arg("--peer-client-cert-auth");
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_is_not_etcd_has_no_version() {
        let error = etcd_version(Path::new("/bin/echo")).expect_err("it names none");
        assert!(error.to_string().contains("/bin/echo --version"), "{error}");
    }
}
