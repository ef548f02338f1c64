//! The state of a node, for people, probes and scrapers.

pub(crate) mod checks;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod health;
pub(crate) mod scrape;
mod scrape_facts;
mod scrape_text;
pub(crate) mod series;
pub(crate) mod status;
pub(crate) mod top;
