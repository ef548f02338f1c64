//! Members and leaders: how a cluster forms, changes, and stays one.

mod address_changes;
mod aged_clusters;
mod bootstrap;
mod campaigns;
mod default_reads;
mod election_policies;
mod leader_placement;
mod leadership;
mod members;
mod neighbours;
mod one_cluster;
mod reassigned_address;
mod restart;
mod slow_links;
