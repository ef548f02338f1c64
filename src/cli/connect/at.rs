//! `--at`: the flag of the commands that read or bring back an earlier state.

use std::time::Duration;

use bellwether_base::at::{At, describe_revision};
use bellwether_client::{Client, Moment, ReadOptions};
use chrono::{Local, Utc};

use crate::cli::Failure;
use crate::cli::ui::output;

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct AtArgs {
    /// The state at this time or revision, such as '10 minutes ago', '2026-01-31 14:30' (local time),
    /// 2026-01-31T13:30:00Z or 42
    #[arg(long, value_name = "TIME|REVISION", value_parser = parse)]
    pub at: Option<At>,
}

fn parse(text: &str) -> Result<At, String> {
    let now = Utc::now();
    let zone = match std::env::var_os("TZ") {
        // As in the C library, an empty variable means UTC. These names need no database of zones.
        Some(zone) if ["", "UTC", "Etc/UTC", "GMT", "Etc/GMT"].iter().any(|utc| zone == *utc) => {
            return At::parse(text, now, Some(&Utc));
        }
        Some(zone) if !zone.to_str().is_some_and(is_known) => zone,
        _ => return At::parse(text, now, Some(&Local)),
    };

    // Only a local time needs the zone, and errors in any other input are reported first.
    At::parse(text, now, Some(&Utc))?;
    At::parse(text, now, None::<&Utc>).map_err(|_| {
        format!("the time zone TZ={zone:?} is unknown; correct it, or add Z or an offset such as +01:00 to the time")
    })
}

/// Whether chrono uses this value of `TZ`. Otherwise it silently takes another zone.
fn is_known(zone: &str) -> bool {
    const DAY_S: i32 = 24 * 3600;
    let fits = |kind: &tz::LocalTimeType| kind.ut_offset().abs() < DAY_S;
    tz::TimeZone::from_posix_tz(zone).is_ok_and(|zone| zone.as_ref().local_time_types().iter().all(fits))
}

impl AtArgs {
    /// Returns the options that read this state.
    pub async fn apply(self, client: &Client, options: ReadOptions) -> Result<ReadOptions, Failure> {
        match self.at {
            None => Ok(options),
            // As with --revision, this needs no quorum.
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
pub async fn find(client: &Client, at: At, timeout: Duration) -> Result<u64, Failure> {
    let Moment { revision, time, earliest_revision, .. } =
        client.revision_at(&at.to_string(), timeout).await?;
    let asked = (!matches!(at, At::Revision(_))).then(|| at.to_string());
    output::note(describe_revision(asked.as_deref(), revision, time, earliest_revision));
    Ok(revision)
}
