//! `serve --check` and `etcd --dry-run`: says what a start would do, or fails as the start would. Changes nothing.

use std::io::ErrorKind;

use super::{Failure, cannot, etcd_data, output};
use bellwether_base::env::overlay::OverlayDisk;
use bellwether_base::env::{Workers, etcd_around};
use bellwether_node::Node;
use bellwether_node::config::Config;

pub fn describe(config: &Config) -> Result<(), Failure> {
    bellwether_server::serve::check_files(config).map_err(|error| Failure::error(format!("{error:#}")))?;

    let (name, dir) = (&config.name, config.data_dir.display());
    let is_member = match OverlayDisk::open(&config.data_dir, &std::env::temp_dir()) {
        Ok(disk) => Node::check_directory(&disk, name, &Workers::Threads).map_err(Failure::error)?,
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        // New settings are checked before a restart, while the node still runs.
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            output::note(format_args!("{dir} is in use, so its data was not checked"));
            true
        }
        Err(error) => return Err(cannot("read", &config.data_dir)(error)),
    };
    if is_member {
        return output::line(format_args!("{name} would continue with its data in {dir}"));
    }

    if let Some(etcd) = etcd_around(&config.data_dir).map_err(Failure::error)? {
        return etcd_data::describe(&etcd);
    }
    let start = match (config.joins, config.peers.as_slice()) {
        (true, members) => format!("join the cluster of {}", members.join(", ")),
        (false, []) => "found a cluster of one member".to_owned(),
        (false, others) => format!("found a cluster with {}", others.join(", ")),
    };
    output::line(format_args!("{name} would {start}, with its data in {dir}"))
}
