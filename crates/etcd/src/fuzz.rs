//! Sends series of arbitrary calls to a leading node, all within this process. The calls come from the table, and their
//! messages from the descriptors, so a new call or field needs no change here.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{Request, header};
use http_body_util::BodyExt;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value,
};
use tonic::{Code, Status};

use crate::Direct;
use crate::calls::CALLS;
use bellwether_api::admission::Admission;
use bellwether_etcd_api::ETCD_DESCRIPTORS;
use bellwether_fuzz::{Choices, Successes, explore, mutate};
use bellwether_node::Caller;
use bellwether_node::session::WriteOptions;
use bellwether_node::session::ops::Put;
use bellwether_node::testing::leading_node;

/// Few values, so that a call often names what an earlier one has made.
const NUMBERS: [i64; 8] = [1, 1, 1, 2, 3, -1, i64::MAX, i64::MIN];
const TEXTS: [&str; 6] = ["a", "a", "a", "b", "\0", "root"];
/// Transactions nest.
const MAX_DEPTH: usize = 5;
/// The time for which the replies of a stream are read. The clock is paused, so it costs nothing.
const LISTENING_TIME: Duration = Duration::from_secs(1);
/// These calls would spend all the time on hashing passwords.
const SLOW_CALLS: [&str; 3] = ["UserAdd", "UserChangePassword", "Authenticate"];

fn message(descriptor: MessageDescriptor, choices: &mut Choices<'_>, depth: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields().filter(|field| depth < MAX_DEPTH && !field.is_map()) {
        // The first field names the subject of most calls, and the others are options.
        let is_set = if field.number() == 1 { !choices.one_in(8) } else { choices.one_in(4) };
        if is_set {
            let value = value(&field, choices, depth);
            message.set_field(&field, if field.is_list() { Value::List(vec![value]) } else { value });
        }
    }
    message
}

fn value(field: &FieldDescriptor, choices: &mut Choices<'_>, depth: usize) -> Value {
    match field.kind() {
        Kind::Message(inner) => Value::Message(message(inner, choices, depth + 1)),
        Kind::Bool => Value::Bool(true),
        Kind::Bytes => Value::Bytes(choices.pick(&TEXTS).into()),
        Kind::String => Value::String(choices.pick(&TEXTS).to_owned()),
        Kind::Enum(_) => Value::EnumNumber(choices.pick(&[1, 2, 3, 99])),
        Kind::Int64 => Value::I64(choices.pick(&NUMBERS)),
        Kind::Uint64 => Value::U64(choices.pick(&NUMBERS).cast_unsigned()),
        Kind::Int32 => Value::I32(choices.pick(&[1, -1, i32::MAX])),
        other => panic!("{} has the type {other:?}, which this generator lacks", field.full_name()),
    }
}

fn request(method: &MethodDescriptor, mut encoded: Vec<u8>, corruption: Option<&[u8]>) -> Request<Body> {
    mutate(&mut encoded, corruption.unwrap_or_default());
    let length = u32::try_from(encoded.len()).expect("a small message").to_be_bytes();
    let frame = Bytes::from([&[0], &length[..], &encoded].concat());

    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    Request::post(path)
        .header(header::CONTENT_TYPE, "application/grpc")
        .body(frame.into())
        .expect("a request")
}

/// The code with which the call has ended. A stream that is still open counts as a success.
async fn call(direct: &Direct, request: Request<Body>) -> Code {
    let whole = async {
        let (head, body) = direct.clone().dispatch(request).await.into_parts();
        let body = body.collect().await.expect("a whole body");
        let status = Status::from_header_map(body.trailers().unwrap_or(&head.headers)).expect("a status");
        // tonic reports a message that it cannot decode as an internal error, like etcd.
        let is_undecodable = status.message().contains("decode");
        assert!(status.code() != Code::Internal || is_undecodable, "{status:?}");
        status.code()
    };
    tokio::time::timeout(LISTENING_TIME, whole).await.unwrap_or(Code::Ok)
}

/// The services of a node that has the key `a`.
async fn services() -> Direct {
    let node = leading_node().await;
    let session = node.session(Caller::Anybody);
    let put = Put { key: "a".into(), ..Put::default() };
    session.put(put, None, WriteOptions::committed(LISTENING_TIME)).await.expect("written");

    let admission = Admission::of(&node).into();
    let long_calls = bellwether_api::admission::LongCalls::of(&node);
    let budgets = bellwether_api::memory::Budgets::of(&session).into();
    crate::services(session, admission, long_calls, Default::default(), budgets, &mut Default::default()).0
}

#[test]
fn etcd_s_calls_with_random_messages_are_answered() {
    let pool = DescriptorPool::decode(ETCD_DESCRIPTORS).expect("descriptors");
    let method = |name: &str| {
        let (service, method) = name.split_once('/')?;
        pool.get_service_by_name(service)?.methods().find(|it| it.name() == method)
    };
    let methods = CALLS.iter().filter_map(|call| method(call.name));
    let methods: Vec<_> = methods.filter(|method| !SLOW_CALLS.contains(&method.name())).collect();

    let successes = Successes::default();
    explore(256, |input| {
        // Each input gets its own node, so that a finding can be repeated alone.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime.expect("a runtime").block_on(async {
            let direct = services().await;
            let choices = &mut Choices::new(input);
            while !choices.is_empty() {
                let method = choices.pick(&methods);
                let encoded = message(method.input(), choices, 0).encode_to_vec();
                let code = call(&direct, request(&method, encoded, choices.arbitrary())).await;
                successes.count(method.name(), code == Code::Ok);
            }
        });
    });
    successes.require(["Range", "Put", "DeleteRange", "Txn", "Compact", "Watch", "LeaseGrant", "RoleAdd"]);
}
