//! The repository itself: its manual, scripts, workflows and house rules.

mod ci_scripts;
pub mod docs;
mod guarantees;
mod releases;
mod tidy;
