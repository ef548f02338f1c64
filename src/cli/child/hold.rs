//! Holds a lock, a leadership or a lease while the user's command runs.

use std::ffi::OsString;
use std::time::Duration;

use bellwether_client::{Client, Error, Held, LockOptions};
use tokio::time::Instant;

use crate::cli::child::{self, End, Job, Signals};
use crate::cli::connect::endpoints;
use crate::cli::connect::follow::StartArgs;
use crate::cli::ui::output;
use crate::cli::{Exit, Failure};

/// The flags that `lock` and `elect` share.
#[derive(Debug, clap::Args)]
pub(crate) struct HoldArgs {
    /// How long to wait for others and for the cluster, such as 10s, before exiting with 6. With 0s, try once and
    /// do not wait for a holder [default: without a limit]
    #[arg(long, value_name = "TIME", value_parser = endpoints::duration_or_zero)]
    pub timeout: Option<Duration>,

    /// If this process dies, the lock or leadership is released after this time
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = endpoints::ttl)]
    pub ttl: Duration,

    #[command(flatten)]
    pub start: StartArgs,
}

impl HoldArgs {
    pub(crate) fn may_wait(&self) -> bool {
        self.timeout != Some(Duration::ZERO)
    }

    /// `--timeout` covers both the wait for the cluster and that for others.
    pub(crate) async fn acquire(
        &self,
        call: impl AsyncFn(&LockOptions) -> Result<Held, Error>,
    ) -> Result<Held, Error> {
        let deadline = self.timeout.map(|timeout| Instant::now() + timeout);
        let attempt = async || {
            let wait = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            call(&LockOptions { ttl: self.ttl, wait }).await
        };
        self.start.begin_by(deadline, attempt).await
    }
}

/// Waits for a lock, and holds it while the command runs.
pub(crate) async fn run(
    client: &Client,
    acquire: impl Future<Output = Result<Held, Error>>,
    command: &[OsString],
) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let held = signals.unless_terminated(acquire).await.and_then(|held| held.map_err(not_acquired));
    if held.is_err() {
        // This process may still have an entry in the queue.
        client.settle().await;
    }
    let held = held?;
    let env = vec![
        ("BELLWETHER_FENCING_TOKEN", Some(held.fencing_token().to_string().into())),
        ("BELLWETHER_LEASE", Some(held.lease().to_string().into())),
        ("BELLWETHER_LOCK_KEY", Some(held.key().into())),
    ];
    let job = Job::new(command, env);
    let end = child::run(job, &mut signals, held.lost(), held.ttl() / 5, || held.time_left()).await;
    finish(end, held.release()).await
}

/// Releases the command's lease, and passes on the command's exit status.
pub(crate) async fn finish(
    end: Result<End, Failure>,
    release: impl Future<Output = Result<(), Error>>,
) -> Result<(), Failure> {
    let released = release.await;
    match end? {
        End::Stopped(reason) => Err(Failure::from(reason).hint("the command was stopped")),
        End::Exited(code) => {
            match released {
                Ok(()) => {}
                Err(Error::Lost { why }) => {
                    output::note(format_args!("warning: lost just before the command ended: {why}"))
                }
                Err(error) => {
                    output::note(format_args!("warning: the lease ends by itself after its time: {error}"))
                }
            }
            if code == 0 { Ok(()) } else { Err(Failure::passed(code)) }
        }
    }
}

fn not_acquired(error: Error) -> Failure {
    match error {
        Error::Conflict { message, .. } => {
            Failure::new(Exit::Unknown, format!("not acquired in time: {message}"))
        }
        error => error.into(),
    }
}
