//! `bellwether register`: keeps a key for as long as a command runs.

use std::ffi::OsString;
use std::time::Duration;

use crate::cli::Failure;
use crate::cli::child::{self, Job, Signals};
use crate::cli::connect::endpoints::{self, Endpoints};
use crate::cli::connect::follow::StartArgs;
use crate::cli::connect::registration;
use crate::cli::ui::value::KindArgs;

const EXAMPLES: &str = "\
Examples:
  bellwether register web/a '{\"port\": 80}' -- ./server    keep the key while the server runs
  bellwether register web/a --string 10.0.0.1:80          keep it until Ctrl-C or SIGTERM

Watchers see one put and one delete, and none of the renewals. If the key is lost, in an outage or because somebody \
deletes it, the command goes on and the key is written again. The exit code is that of the command, which gets \
signals as under `bellwether run`.

To change the value, use `bellwether put KEY VALUE --ttl keep`. Without that flag, the key would become permanent.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Register {
    /// The key. Each process needs one of its own
    key: String,

    /// The value, in JSON
    #[arg(allow_negative_numbers = true)]
    value: String,

    #[command(flatten)]
    kind: KindArgs,

    /// If this process dies, the key is deleted after this time
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = endpoints::ttl)]
    ttl: Duration,

    #[command(flatten)]
    start: StartArgs,

    /// The command and its arguments
    #[arg(last = true)]
    command: Vec<OsString>,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Register {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (client, value) = (self.endpoints.client()?, self.kind.value(self.value.clone().into_bytes())?);
        endpoints::block_on(async {
            let mut signals = Signals::listen()?;
            let register =
                self.start.begin(async || client.register(&self.key, value.clone(), self.ttl).await);
            let registered = signals.unless_terminated(register).await;
            let mut registration = match registered.and_then(|registered| Ok(registered?)) {
                Ok(registration) => registration,
                Err(failure) => {
                    // The lease may have been granted.
                    client.settle().await;
                    return Err(failure);
                }
            };
            let end = tokio::select! {
                end = self.work(&mut signals) => end,
                never = registration::report(&mut registration, &self.key) => match never {},
            };
            registration.end().await;
            end
        })
    }

    async fn work(&self, signals: &mut Signals) -> Result<(), Failure> {
        if self.command.is_empty() {
            return Err(signals.terminated().await);
        }
        child::run_to_exit(Job::service(&self.command, Vec::new()), signals).await
    }
}
