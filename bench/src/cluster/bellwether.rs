//! Bellwether, with three processes of `bellwether serve`.

use std::ffi::OsString;
use std::path::Path;

use anyhow::Result;

use super::certificates::{Certificates, scheme};
use super::{Cluster, NODES, Spec, empty, ports};

/// A cluster of three nodes with default settings that have not started yet.
pub fn cluster(program: &Path, dir: &Path) -> Result<Cluster> {
    cluster_with(program, dir, &[], None)
}

/// A cluster of three nodes with other settings. With certificates, the nodes use TLS.
pub fn cluster_with(
    program: &Path,
    dir: &Path,
    settings: &[(&'static str, String)],
    certificates: Option<&Certificates>,
) -> Result<Cluster> {
    empty(dir)?;
    let ports = ports::free(NODES)?;
    let urls: Vec<String> =
        ports.iter().map(|port| format!("{}://127.0.0.1:{port}", scheme(certificates))).collect();
    let spec = |index: usize| {
        let name = format!("node-{}", index + 1);
        let peers: Vec<&str> =
            urls.iter().enumerate().filter(|(at, _)| *at != index).map(|(_, url)| url.as_str()).collect();
        let mut env: Vec<(&'static str, OsString)> = vec![
            ("NODE_ID", name.clone().into()),
            ("PORT", ports[index].to_string().into()),
            ("PEERS", peers.join(",").into()),
            ("DATA_DIR", dir.join(&name).into()),
            ("LISTEN", "127.0.0.1".into()),
        ];
        env.extend(settings.iter().map(|(name, value)| (*name, value.into())));
        let mut env: Vec<(String, OsString)> =
            env.into_iter().map(|(name, value)| (format!("BELLWETHER_{name}"), value)).collect();
        for (flag, file) in certificates.iter().flat_map(|certificates| certificates.flags(index)) {
            env.push((format!("BELLWETHER_{}", flag.to_uppercase().replace('-', "_")), file.into()));
        }
        if certificates.is_some_and(|certificates| certificates.asks_clients) {
            env.push(("BELLWETHER_CLIENT_CERT_AUTH".to_owned(), "true".into()));
        }
        Spec {
            program: program.to_owned(),
            args: vec!["serve".into()],
            env,
            log: dir.join(format!("{name}.log")),
            data: dir.join(&name),
            url: urls[index].clone(),
        }
    };
    Ok(Cluster::new(dir, (0..NODES).map(spec).collect()))
}
