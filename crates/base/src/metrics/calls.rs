//! The metrics of gRPC calls, with the labels that etcd's dashboards expect.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use super::request_histogram;

/// A call of a gRPC service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CallLabels {
    /// `unary`, `server_stream` or `bidi_stream`.
    pub grpc_type: &'static str,
    pub grpc_service: &'static str,
    pub grpc_method: &'static str,
}

/// A call of a gRPC service, with the code of its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EndedLabels {
    grpc_type: &'static str,
    grpc_service: &'static str,
    grpc_method: &'static str,
    grpc_code: &'static str,
}

/// The metrics of one call, which need no lookup.
#[derive(Clone)]
pub struct CallMetrics {
    labels: CallLabels,
    started: Counter,
    succeeded: Counter,
    seconds: Histogram,
    failed: Family<EndedLabels, Counter>,
}

impl CallMetrics {
    pub fn start(&self) {
        self.started.inc();
    }

    /// Counts a call that has ended. `code` is the gRPC name of its error, and `None` for a success.
    pub fn end(&self, code: Option<&'static str>, seconds: f64) {
        match code {
            None => self.succeeded.inc(),
            Some(code) => self.failed.get_or_create(&self.labels.ended(code)).inc(),
        };
        self.seconds.observe(seconds);
    }
}

impl CallLabels {
    fn ended(&self, grpc_code: &'static str) -> EndedLabels {
        let Self { grpc_type, grpc_service, grpc_method } = *self;
        EndedLabels { grpc_type, grpc_service, grpc_method, grpc_code }
    }
}

/// The metrics of all gRPC calls. Clones share them.
#[derive(Clone)]
pub struct GrpcMetrics {
    started: Family<CallLabels, Counter>,
    ended: Family<EndedLabels, Counter>,
    seconds: Family<CallLabels, Histogram, fn() -> Histogram>,
}

impl Default for GrpcMetrics {
    fn default() -> Self {
        let seconds = Family::<_, _, fn() -> Histogram>::new_with_constructor(request_histogram);
        Self { started: Family::default(), ended: Family::default(), seconds }
    }
}

impl GrpcMetrics {
    pub fn call(&self, labels: CallLabels) -> CallMetrics {
        CallMetrics {
            started: self.started.get_or_create_owned(&labels),
            succeeded: self.ended.get_or_create_owned(&labels.ended("OK")),
            seconds: self.seconds.get_or_create_owned(&labels),
            failed: self.ended.clone(),
            labels,
        }
    }

    pub fn register(&self, registry: &mut Registry) {
        let grpc = registry.sub_registry_with_prefix("grpc_server");
        grpc.register("started", "gRPC calls started", self.started.clone());
        grpc.register("handled", "gRPC calls completed, by status code", self.ended.clone());
        grpc.register_with_unit("handling", "Duration of gRPC calls", Unit::Seconds, self.seconds.clone());
    }
}
