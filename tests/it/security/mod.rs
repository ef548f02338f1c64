//! Users, permissions, certificates and the audit log.

mod access_control;
mod audit;
mod certificate_chains;
mod files;
mod members;
mod openssl_certificates;
mod tls;
pub mod users;
