//! Converts messages to JSON and back, by their descriptors.

use std::sync::{Arc, LazyLock, OnceLock};

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MethodDescriptor, SerializeOptions};
use tokio::sync::Semaphore;

use super::document::Document;
use bellwether_api::long_reads::LONG_BYTES;
use bellwether_base::env::{Workers, panics};
use bellwether_etcd_api::ETCD_DESCRIPTORS;

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(ETCD_DESCRIPTORS).unwrap_or_default());

/// All calls of etcd's services, each with whether it streams in at least one direction.
#[cfg(test)]
pub(crate) fn descriptors() -> Vec<(String, bool)> {
    let methods = POOL.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    let described = methods.map(|method| {
        let is_stream = method.is_client_streaming() || method.is_server_streaming();
        (format!("{}/{}", method.parent_service().full_name(), method.name()), is_stream)
    });
    described.collect()
}

/// A method of a service, with the types of its messages.
pub(crate) struct Method {
    name: &'static str,
    /// Most nodes never get a call in JSON, so the first one reads the descriptors.
    descriptor: OnceLock<MethodDescriptor>,
}

impl Method {
    /// `name` is that of a call in the table, `package.Service/Method`.
    pub(crate) fn named(name: &'static str) -> Self {
        Self { name, descriptor: OnceLock::new() }
    }

    fn descriptor(&self) -> &MethodDescriptor {
        let find = || {
            let (service, method) = self.name.split_once('/')?;
            POOL.get_service_by_name(service)?.methods().find(|known| known.name() == method)
        };
        self.descriptor.get_or_init(|| find().unwrap_or_else(|| panic!("{} has no descriptor", self.name)))
    }

    /// The path of the method in gRPC.
    pub(crate) fn path(&self) -> String {
        format!("/{}", self.name)
    }

    pub(crate) fn is_server_streaming(&self) -> bool {
        self.descriptor().is_server_streaming()
    }

    /// Whether the call lasts as long as the client listens, as a watch does. Other streams end when their
    /// requests have been answered.
    pub(crate) fn keeps_request_stream_open(&self) -> bool {
        self.descriptor().is_client_streaming() && self.descriptor().name() == "Watch"
    }

    /// Encodes the JSON documents of a body. An empty body counts as an empty document. A call with one
    /// request reads the first document and ignores the rest.
    pub(crate) fn encode(&self, body: &[u8]) -> Result<Vec<Bytes>, serde_json::Error> {
        panics::catch_in_parser(|| self.encode_all(body)).map_err(serde::de::Error::custom)?
    }

    fn encode_all(&self, body: &[u8]) -> Result<Vec<Bytes>, serde_json::Error> {
        let most = if self.descriptor().is_client_streaming() { usize::MAX } else { 1 };
        let documents = serde_json::Deserializer::from_slice(body).into_iter::<Document>().take(most);
        let encoded: Result<Vec<Bytes>, _> = documents.map(|document| self.encode_one(document?)).collect();
        let mut encoded = encoded?;
        if encoded.is_empty() {
            encoded.push(Bytes::new());
        }
        Ok(encoded)
    }

    fn encode_one(&self, document: Document) -> Result<Bytes, serde_json::Error> {
        let input = self.descriptor().input();
        let document = document.for_message(&input);
        // Clients of a newer etcd may send fields that we do not know.
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        let message = DynamicMessage::deserialize_with_options(input, document, &options)?;
        Ok(message.encode_to_vec().into())
    }

    /// Converts an encoded response to JSON, with etcd's field names and without fields that are not set.
    fn decode(&self, encoded: &[u8]) -> Option<String> {
        let message = DynamicMessage::decode(self.descriptor().output(), encoded).ok()?;
        let mut json = serde_json::Serializer::new(Vec::new());
        let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(true);
        message.serialize_with_options(&mut json, &options).ok()?;
        String::from_utf8(json.into_inner()).ok()
    }
}

/// Converts responses to JSON. A message with 100,000 keys takes a fifth of a second and cannot be cut into steps, so
/// long responses are converted off the serving thread. They are converted one at a time, which bounds their CPU and
/// memory.
#[derive(Clone)]
pub(crate) struct Converter {
    workers: Workers,
    permit: Arc<Semaphore>,
}

impl Converter {
    pub(crate) fn new(workers: Workers) -> Self {
        Self { workers, permit: Arc::new(Semaphore::new(1)) }
    }

    /// `None` if the response is not a message of this method.
    pub(crate) async fn to_json(&self, method: &Arc<Method>, response: Bytes) -> Option<String> {
        if response.len() <= LONG_BYTES {
            return method.decode(&response);
        }
        let (method, permit) = (method.clone(), self.permit.clone().acquire_owned().await.ok()?);
        // The worker holds the permit, because it keeps running after the client hangs up.
        let convert = move || {
            let _permit = permit;
            method.decode(&response)
        };
        self.workers.run("json", convert).await.ok()?
    }
}
