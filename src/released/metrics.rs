//! The node's counters and histograms.

pub use bellwether_base::metrics::{
    CertificateLabels, Counted, Counts, Metrics, PeerMetrics, Peers, Pending, RefusalLabels, RequestLabels,
    Timings, Total, Traffic, VerdictLabels, as_gauge, request_histogram,
};

pub mod etcd {
    pub use bellwether_base::metrics::{Counts as EtcdMetrics, PeerMetrics, Pending};
    pub use bellwether_etcd::metrics::{CallLabels, CallMetrics, CallTable};
}

pub mod quantile {
    pub use bellwether_base::metrics::quantile::Buckets;
}

pub mod requests {
    pub use bellwether_base::metrics::requests::{Kind, READS, WRITES};
}

pub mod scrape {
    pub use bellwether_base::metrics::scrape::{family, gauge, metric};
}
