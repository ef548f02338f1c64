//! `--at`: the flag of the commands that read or bring back an earlier state.

use std::ffi::OsString;
use std::time::Duration;

use bellwether_base::at::{At, describe_revision};
use bellwether_client::{Client, Moment, ReadOptions};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::cli::Failure;
use crate::cli::ui::output;

#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct AtArgs {
    /// The state at this time or revision, such as '10 minutes ago', '2026-01-31 14:30' (local time),
    /// 2026-01-31T13:30:00Z or 42
    #[arg(long, value_name = "TIME|REVISION", value_parser = parse)]
    pub at: Option<At>,
}

fn parse(text: &str) -> Result<At, String> {
    let now = Timestamp::now();
    // Without a database of zones, as in a container, the C library takes UTC too.
    let is_utc = |name: &OsString| ["UTC", "Etc/UTC", "GMT", "Etc/GMT"].iter().any(|utc| name == *utc);
    let unknown = match (TimeZone::try_system(), std::env::var_os("TZ")) {
        (Err(_), Some(name)) if !is_utc(&name) => name,
        (zone, _) => return At::parse(text, now, Some(&zone.unwrap_or(TimeZone::UTC))),
    };

    // Only a local time needs the zone, and errors in any other input are reported first.
    At::parse(text, now, Some(&TimeZone::UTC))?;
    At::parse(text, now, None).map_err(|_| {
        format!("the time zone TZ={unknown:?} is unknown; correct it, or add Z or an offset such as +01:00 to the time")
    })
}

impl AtArgs {
    /// Returns the options that read this state.
    pub(crate) async fn apply(self, client: &Client, options: ReadOptions) -> Result<ReadOptions, Failure> {
        match self.at {
            None => Ok(options),
            Some(At::Revision(revision)) => Ok(ReadOptions { revision: Some(revision), ..options }),
            Some(at) => {
                let revision = Some(find(client, at, options.timeout).await?);
                // The read may go to a node that is behind.
                Ok(ReadOptions { revision, min_revision: revision.max(options.min_revision), ..options })
            }
        }
    }
}

/// Finds the revision, and tells the user, who can then see a mistake such as a wrong time zone.
pub(crate) async fn find(client: &Client, at: At, timeout: Duration) -> Result<u64, Failure> {
    let Moment { revision, time, earliest_revision, .. } =
        client.revision_at(&at.to_string(), timeout).await?;
    let asked = (!matches!(at, At::Revision(_))).then(|| at.to_string());
    output::note(describe_revision(asked.as_deref(), revision, time, earliest_revision));
    Ok(revision)
}
