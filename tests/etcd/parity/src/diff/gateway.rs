//! Sends calls through the JSON gateway, with the same messages as over gRPC.
//!
//! A reply is read by the names in the descriptors. If the reply's text differs from the JSON that protobuf
//! would write for the same message, the call fails and shows the text. So the comparison covers everything
//! that a client can see.

use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_etcd_api::ETCD_DESCRIPTORS;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::Value;
use tonic::{Code, Status};

use super::speaker::Speaker;

/// The time after which a request counts as unanswered.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A call and its path in the gateway, after `/v3/`.
pub struct Call {
    pub service: &'static str,
    pub method: &'static str,
    pub path: &'static str,
}

const fn call(service: &'static str, method: &'static str, path: &'static str) -> Call {
    Call { service, method, path }
}

pub const RANGE: Call = call("etcdserverpb.KV", "Range", "kv/range");
pub const PUT: Call = call("etcdserverpb.KV", "Put", "kv/put");
pub const DELETE_RANGE: Call = call("etcdserverpb.KV", "DeleteRange", "kv/deleterange");
pub const TXN: Call = call("etcdserverpb.KV", "Txn", "kv/txn");
pub const COMPACT: Call = call("etcdserverpb.KV", "Compact", "kv/compaction");
pub const GRANT: Call = call("etcdserverpb.Lease", "LeaseGrant", "lease/grant");
pub const REVOKE: Call = call("etcdserverpb.Lease", "LeaseRevoke", "lease/revoke");
pub const TIME_TO_LIVE: Call = call("etcdserverpb.Lease", "LeaseTimeToLive", "lease/timetolive");
pub const LEASES: Call = call("etcdserverpb.Lease", "LeaseLeases", "lease/leases");

#[derive(Clone)]
pub struct Gateway {
    url: String,
    client: Client<HttpConnector, Full<Bytes>>,
    messages: DescriptorPool,
    speaker: Speaker,
}

impl Gateway {
    pub fn at(url: &str, speaker: Speaker) -> Result<Self> {
        let messages = DescriptorPool::decode(ETCD_DESCRIPTORS).context("etcd's descriptors")?;
        let client = Client::builder(TokioExecutor::new()).build_http();
        Ok(Self { url: url.to_owned(), client, messages, speaker })
    }

    pub async fn call<Q: Message, T: Message + Default>(
        &self,
        call: &Call,
        request: &Q,
    ) -> Result<T, Status> {
        let Call { path, .. } = call;
        let (asks, answers) = self.shapes(call).ok_or_else(|| odd("no such call"))?;
        let message = DynamicMessage::decode(asks, request.encode_to_vec().as_slice()).map_err(odd)?;
        let body = serde_json::to_vec(&message).map_err(odd)?;
        let mut request = http::Request::post(format!("{}/v3/{path}", self.url));
        if let Some(token) = self.speaker.token() {
            request = request.header("authorization", token.as_bytes());
        }
        let request = request.body(Full::from(body));
        let sent = self.client.request(request.map_err(odd)?);
        let late = |_| Status::deadline_exceeded("no answer");
        let response = tokio::time::timeout(TIMEOUT, sent).await.map_err(late)?;
        let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
        let status = response.status();
        let body = response.into_body().collect().await.map_err(odd)?.to_bytes();
        let json: Value = serde_json::from_slice(&body).map_err(odd)?;
        if !status.is_success() {
            return Err(refusal(status, &json));
        }
        let message = DynamicMessage::deserialize(answers, &json).map_err(odd)?;
        let options = SerializeOptions::new().use_proto_field_name(true);
        let again = message.serialize_with_options(serde_json::value::Serializer, &options).map_err(odd)?;
        if again != json {
            return Err(odd(format!("not as protobuf writes it: {json}")));
        }
        T::decode(message.encode_to_vec().as_slice()).map_err(odd)
    }

    fn shapes(&self, call: &Call) -> Option<(MessageDescriptor, MessageDescriptor)> {
        let service = self.messages.get_service_by_name(call.service)?;
        let method = service.methods().find(|method| method.name() == call.method)?;
        Some((method.input(), method.output()))
    }
}

/// The error for an answer that no client could read.
fn odd(why: impl ToString) -> Status {
    Status::internal(why.to_string())
}

/// The error of a call, with the status of HTTP, which is also compared.
fn refusal(status: http::StatusCode, json: &Value) -> Status {
    let code = json["code"].as_i64().and_then(|code| i32::try_from(code).ok()).unwrap_or_default();
    let message = json["message"].as_str().unwrap_or_default();
    Status::new(Code::from(code), format!("{message} ({status})"))
}
