//! The state of a node, for people, probes and scrapers.

pub mod checks;
pub mod doctor;
pub mod events;
pub mod health;
pub mod scrape;
mod scrape_facts;
mod scrape_text;
pub mod series;
pub mod status;
pub mod top;
