//! A node in production: its settings, its log, its diagnosis, and too much load.

mod client_path;
mod doctor;
mod event_log;
mod monitoring;
mod overload;
mod process_environment;
mod production;
mod settings;
mod threads;
