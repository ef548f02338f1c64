//! etcd's API, flags and data. `tests/etcd` has etcd's own clients and suites.

mod alarms;
mod flags;
mod gateway;
mod kv;
mod leases;
mod locks;
mod members;
mod metrics;
mod ranges;
mod sockets;
mod takeover;
mod watch;
