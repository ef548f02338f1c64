//! The integration tests: one binary, with real `bellwether serve` processes.
//!
//! `support` starts and stops clusters, speaks HTTP, observes the leaders, and records the results of
//! clients. Each test has its own cluster, directory and ports, so tests can run in parallel.
//! `docs/internals/testing.md` explains how to run and reproduce them.

mod alarms;
mod audit;
mod backups;
mod bench;
mod bootstrap;
mod campaigns;
mod command_line;
mod commands_data;
mod commands_hold;
mod commands_keys;
mod damage;
mod detour;
mod directories;
mod disk_faults;
mod distance;
mod docs;
mod doctor;
mod dry_runs;
mod etcd_flags;
mod etcd_gateway;
mod etcd_kv;
mod etcd_leases;
mod etcd_locks;
mod etcd_members;
mod etcd_metrics;
mod etcd_ranges;
mod etcd_sockets;
mod etcd_watch;
mod faults;
mod forwarding;
mod hostile;
mod http_contract;
mod http_idempotency;
mod http_locks;
mod http_txn;
mod http_watch;
mod leadership;
mod members;
mod monitoring;
mod moves;
mod narration;
mod openapi;
mod overload;
mod page;
mod policies;
mod promises;
mod put_back;
mod quota;
mod released;
mod requests;
mod restart;
mod revert;
mod settings;
mod state_check;
mod support;
mod takeover;
mod threads;
mod tidy;
mod tls;
mod upgrade;
mod users;
mod walkthrough;
