//! etcd with its defaults. Only names, addresses and the directory are set.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::certificates::{Certificates, scheme};
use super::{Cluster, NODES, Spec, empty, ports};

/// The version that the program reports, such as 3.7.3.
pub fn version(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output();
    let output = output.with_context(|| format!("starting {}", program.display()))?;
    let said = String::from_utf8_lossy(&output.stdout);
    let version = said.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    Ok(version.with_context(|| format!("{} --version names none", program.display()))?.to_owned())
}

/// A cluster of three members that have not started yet.
pub fn cluster(program: &Path, dir: &Path) -> Result<Cluster> {
    cluster_of(NODES, program, dir, &[], None)
}

/// A cluster with this number of members and these additional flags. With certificates, it uses TLS.
pub fn cluster_of(
    members: usize,
    program: &Path,
    dir: &Path,
    flags: &[&str],
    certificates: Option<&Certificates>,
) -> Result<Cluster> {
    empty(dir)?;
    let ports = ports::free(2 * members)?;
    let (client, peer) = ports.split_at(members);
    let url = |port: u16| format!("{}://127.0.0.1:{port}", scheme(certificates));
    let name = |index: usize| format!("etcd-{}", index + 1);
    let initial: Vec<String> =
        (0..members).map(|index| format!("{}={}", name(index), url(peer[index]))).collect();
    let spec = |index: usize| {
        let data = dir.join(name(index));
        let (clients, peers) = (url(client[index]), url(peer[index]));
        let mut args: Vec<OsString> = vec![
            "--name".into(),
            name(index).into(),
            "--data-dir".into(),
            data.clone().into(),
            "--listen-client-urls".into(),
            clients.clone().into(),
            "--advertise-client-urls".into(),
            clients.clone().into(),
            "--listen-peer-urls".into(),
            peers.clone().into(),
            "--initial-advertise-peer-urls".into(),
            peers.into(),
            "--initial-cluster".into(),
            initial.join(",").into(),
        ];
        args.extend(flags.iter().map(OsString::from));
        for (flag, file) in certificates.iter().flat_map(|certificates| certificates.flags(index)) {
            args.extend([format!("--{flag}").into(), file.into()]);
        }
        if let Some(certificates) = certificates {
            args.push("--peer-client-cert-auth".into());
            args.extend(certificates.asks_clients.then(|| "--client-cert-auth".into()));
        }
        let log = dir.join(format!("{}.log", name(index)));
        Spec { program: program.to_owned(), args, env: vec![], log, data, url: clients }
    };
    Ok(Cluster::new(dir, (0..members).map(spec).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_is_not_etcd_has_no_version() {
        let error = version(Path::new("/bin/echo")).expect_err("it names none");
        assert!(error.to_string().contains("/bin/echo --version"), "{error}");
    }
}
