//! `serve --check` and `etcd --dry-run`: describes what starting the node would do, or fails as it would. Changes
//! nothing.

use std::io::ErrorKind;

use crate::cli::connect::endpoints;
use crate::cli::local::etcd_data;
use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_base::env::overlay::OverlayDisk;
use bellwether_base::env::{Workers, etcd_around};
use bellwether_config::Config;
use bellwether_node::Roster;
use bellwether_server::serve::{certificate_warnings, check_files, check_host, net_of_member};

/// `needs_addresses` is false for settings that may be those of another machine.
pub(crate) fn describe(config: &Config, needs_addresses: bool) -> Result<(), Failure> {
    let failed = |error| Failure::error(format!("{error:#}"));
    check_files(config).map_err(failed)?;
    certificate_warnings(config).iter().for_each(|warning| output::note(format_args!("warning: {warning}")));
    let notes = endpoints::runtime()?.block_on(check_host(config, needs_addresses)).map_err(failed)?;

    let (name, dir) = (&config.name, config.data_dir.display());
    let mut is_running = false;
    let roster = match OverlayDisk::open(&config.data_dir, &std::env::temp_dir()) {
        Ok(disk) => Roster::read(&disk, config, &Workers::Threads).map_err(Failure::error)?,
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        // New settings are checked before a restart, while the node still runs.
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            output::note(format_args!("{dir} is in use, so its data was not checked"));
            is_running = true;
            None
        }
        Err(error) => return Err(cannot("read", &config.data_dir)(error)),
    };
    let is_member = is_running || roster.is_some();
    notes.iter().filter(|_| !is_running).for_each(output::note);
    if is_member && !is_running {
        check_ignored_etcd(config).map_err(Failure::error)?;
    }
    if is_member {
        endpoints::runtime()?.block_on(note_stale_settings(config, roster));
        return output::line(format_args!("{name} would continue with its data in {dir}"));
    }

    if let Some(etcd) = etcd_around(&config.data_dir).map_err(Failure::error)? {
        // The flags are checked before the downtime begins, but a running etcd changes its files while they are read.
        let opened = OverlayDisk::of_etcd(&etcd, &std::env::temp_dir());
        if !opened.is_err_and(|error| error.kind() == ErrorKind::ResourceBusy) {
            return etcd_data::describe(&etcd, output::Format::Table);
        }
        output::note("etcd is running, so its data was not checked: run this again when it has stopped");
        return output::line(format_args!("{name} would take over the data in {}", etcd.display()));
    }
    let start = match (config.joins, config.peers.as_slice()) {
        _ if config.pod.is_some() => "join or found the cluster of its StatefulSet".to_owned(),
        (true, members) => format!("join the cluster of {}", members.join(", ")),
        (false, []) => "found a cluster of one member".to_owned(),
        (false, others) => format!("found a cluster with {}", others.join(", ")),
    };
    output::line(format_args!("{name} would {start}, with its data in {dir}"))
}

/// `roster` is `None` if the node is running.
async fn note_stale_settings(config: &Config, mut roster: Option<Roster>) {
    let (net, name) = (net_of_member(config), config.name.as_str());
    if roster.is_none() {
        roster = Roster::ask(&net, config).await;
    }
    if let Some(roster) = roster
        && let Some(stale) = roster.check(&net, config).await
    {
        output::note(format_args!(
            "warning: {} {} {}",
            stale.title(name),
            stale.evidence(),
            stale.advice(name)
        ));
    }
}

fn check_ignored_etcd(config: &Config) -> std::io::Result<()> {
    let Some(dir) = etcd_around(&config.data_dir)? else { return Ok(()) };
    let own = OverlayDisk::open(&config.data_dir, &std::env::temp_dir())?;
    let etcd = OverlayDisk::of_etcd(&dir, &std::env::temp_dir())?;
    if let Some(warning) = bellwether_etcd::takeover::check_ignored(&own, &etcd, &dir.display().to_string())?
    {
        output::note(format_args!("warning: {}", bellwether_base::advice::for_this_command(warning)));
    }
    Ok(())
}
