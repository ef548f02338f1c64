//! Passes a command's cluster on to its child processes.
//!
//! If a flag has chosen the cluster, `BELLWETHER_ENDPOINT` names its nodes, for any program. Otherwise, the user's
//! variables stay as they are. The login and the certificates travel in a variable of their own, together with the nodes
//! that they are for. In `BELLWETHER_USER`, they would follow a job that changes `BELLWETHER_ENDPOINT` to another cluster.

use std::ffi::OsString;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::cli::connect::cluster::{Cluster, User};
use crate::cli::connect::context::Context;

const VARIABLE: &str = "BELLWETHER_PARENT";
const NODE_VARIABLES: [&str; 3] = ["BELLWETHER_ENDPOINT", "BELLWETHER_ENDPOINTS", "BELLWETHER_CONTEXT"];

/// The command under which this one runs. The Python client reads `context` and `kept`, too.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Parent {
    pub context: Context,
    /// The values of [`NODE_VARIABLES`], if they were kept. They stand for `context`, which a child in another directory
    /// may not find by itself.
    kept: Option<[Option<String>; 3]>,
    /// The flags that lead to this cluster from the user's shell.
    pub flags: Vec<String>,
}

impl Parent {
    pub(super) fn of_this_process() -> Option<Self> {
        serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()
    }

    /// A password that was typed or piped stays out of it.
    pub(super) fn new(cluster: &Cluster, flags: Vec<String>) -> Self {
        // The child may change its directory.
        let absolute = |path: &PathBuf| std::path::absolute(path).ok();
        let user = cluster.user.as_ref().map(|user| match user {
            User::Typed(login) if cluster.password_file.is_none() => login.split(':').next().unwrap_or(login),
            User::Typed(name) | User::OfContext(name) => name,
        });
        let certificate = cluster.tls.certificate.as_ref();
        let context = Context {
            endpoints: cluster.urls.clone(),
            user: user.map(str::to_owned),
            password_file: cluster.password_file.as_ref().filter(|file| file.is_file()).and_then(absolute),
            cacert: cluster.tls.ca.as_ref().and_then(absolute),
            cert: certificate.and_then(|(cert, _)| absolute(cert)),
            key: certificate.and_then(|(_, key)| absolute(key)),
        };
        Self { context, kept: None, flags }
    }

    /// This command's nodes, if the child has not changed the variables that were kept for it.
    pub(super) fn nodes_for_kept_variables(&self) -> Option<String> {
        self.context.nodes().filter(|_| self.kept == Some(node_variables()))
    }

    /// The changes to a child's environment. `unused` names the variables that are meant for another cluster.
    pub(super) fn variables(
        mut self,
        unused: &[&'static str],
        needs_endpoint: bool,
    ) -> Vec<(&'static str, Option<OsString>)> {
        let mut changes: Vec<_> = unused.iter().map(|name| (*name, None)).collect();
        if needs_endpoint {
            let nodes = self.context.nodes().map(OsString::from);
            changes.extend(NODE_VARIABLES.into_iter().zip([nodes, None, None]));
        } else {
            self.kept = Some(node_variables());
        }

        // JSON cannot hold a path that is not UTF-8. The child then needs flags of its own.
        changes.push((VARIABLE, serde_json::to_string(&self).ok().map(OsString::from)));
        changes
    }
}

fn node_variables() -> [Option<String>; 3] {
    NODE_VARIABLES.map(|name| std::env::var(name).ok())
}
