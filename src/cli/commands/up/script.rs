//! `up` for programs: waits until all nodes are ready, says so in JSON, and runs the command of `--run`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use bellwether_client::Client;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::plan::Plan;
use crate::cli::Failure;
use crate::cli::child::{self, End, Job, Signals};
use crate::cli::ui::output;

/// A cluster starts within a second, but dozens may be starting on a small machine.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time between SIGTERM and SIGKILL for processes that the command leaves behind.
const GRACE: Duration = Duration::from_secs(5);
/// These variables describe the user's real cluster, and would make clients of this one fail.
const CLIENT_VARIABLES: [&str; 6] = [
    "BELLWETHER_CONTEXT",
    "BELLWETHER_USER",
    "BELLWETHER_PASSWORD_FILE",
    "BELLWETHER_CACERT",
    "BELLWETHER_CERT",
    "BELLWETHER_KEY",
];

pub(crate) struct Script {
    endpoints: Vec<String>,
    env: BTreeMap<&'static str, OsString>,
    prints_json: bool,
    command: Option<OsString>,
}

impl Script {
    pub(crate) fn of(plan: &Plan) -> Self {
        let endpoints: Vec<String> = plan.nodes.iter().map(|node| node.url.clone()).collect();
        let mut env = BTreeMap::from([
            ("BELLWETHER_ENDPOINT", endpoints.join(",").into()),
            ("BELLWETHER_UP_DIR", plan.dir.clone().into()),
        ]);
        env.extend(plan.ca.clone().map(|ca| ("BELLWETHER_CACERT", ca.into())));
        Self { endpoints, env, prints_json: plan.up.prints_json(), command: plan.up.run.clone() }
    }

    /// Returns when the command has ended. Without a command, never returns.
    pub(crate) async fn run(self, client: Client, on_ready: impl FnOnce()) -> Result<(), Failure> {
        let mut signals = self.command.as_ref().map(|_| Signals::listen()).transpose()?;
        match &mut signals {
            Some(signals) => signals.unless_terminated(self.until_ready(&client)).await??,
            None => self.until_ready(&client).await?,
        }
        on_ready();
        if self.prints_json {
            let env: BTreeMap<_, _> =
                self.env.iter().map(|(name, value)| (name, value.to_string_lossy())).collect();
            output::line(json!({"endpoints": self.endpoints, "env": env}))?;
        }

        let Some((line, mut signals)) = self.command.zip(signals) else {
            return std::future::pending().await;
        };
        let command = ["/bin/sh".into(), "-c".into(), line];
        let unset = CLIENT_VARIABLES.map(|name| (name, None));
        let env = unset.into_iter().chain(self.env.into_iter().map(|(name, value)| (name, Some(value))));
        let job = Job { ends_leftovers: true, ..Job::new(&command, env.collect()) };
        match child::run(job, &mut signals, std::future::pending(), GRACE, || GRACE).await? {
            End::Exited(0) => Ok(()),
            End::Exited(code) => Err(Failure::passed(code)),
            End::Stopped(error) => Err(error.into()),
        }
    }

    async fn until_ready(&self, client: &Client) -> Result<(), Failure> {
        let deadline = Instant::now() + READY_TIMEOUT;
        for url in &self.endpoints {
            while !matches!(client.readiness_of(url).await, Ok(Ok(_))) {
                if Instant::now() > deadline {
                    return Err(Failure::error(format!("{url} is not ready after {READY_TIMEOUT:?}")));
                }
                sleep(READY_POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
