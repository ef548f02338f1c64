//! `GET /openapi.json`: a description of all requests over plain HTTP, in the format of [OpenAPI 3.1].
//!
//! Everything comes from the table of routes. Its schemas of replies are derived from the types that the handlers
//! write.
//!
//! [OpenAPI 3.1]: https://spec.openapis.org/oas/v3.1.1.html

use std::sync::OnceLock;

use bytes::Bytes;
use http::StatusCode;
use serde_json::{Map, Value, json};

use crate::reply;
use crate::reply::error::ApiResult;
use crate::reply::error_body::{ErrorBody, Problem};
use crate::request::{Forwarding, Idempotency, Request};
use crate::routes::params::{FORWARD, Param, ParamType};
use crate::routes::schema::{self, JSON, Schema};
use crate::routes::{HTTP, LAB_PREFIX, Route, RouteSpec};
use bellwether_api::limits::{MAX_KEY_BYTES, MAX_RELEASE_KEYS};
use bellwether_api::policy::{AccessLevel, Limit};

const PROBLEM: &str = "application/problem+json";

pub(crate) fn get(request: &Request<'_>) -> ApiResult {
    let mut response = reply::json_chunks(vec![text(request.session.config().lab)]);
    response.extensions_mut().insert(reply::memory::Constant);
    Ok(reply::with_node_headers(request.session, response))
}

/// The [`document`] as JSON, which is written only once. That takes milliseconds, in which the other clients of this
/// thread wait, and anybody may ask for it without a login or a limit.
fn text(lab: bool) -> Bytes {
    static TEXTS: [OnceLock<Bytes>; 2] = [const { OnceLock::new() }; 2];
    TEXTS[usize::from(lab)].get_or_init(|| document(lab).to_string().into()).clone()
}

/// The whole description. The lab's requests are in it if they are served.
pub(crate) fn document(lab: bool) -> Value {
    let mut paths = Map::new();
    for spec in HTTP.iter().filter(|spec| lab || !spec.path.starts_with(LAB_PREFIX)) {
        let path = paths.entry(spec.path).or_insert_with(|| json!({}));
        path[spec.method.as_str().to_lowercase()] = operation(spec);
    }
    let mut replies = schema::generator();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Bellwether",
            "version": env!("CARGO_PKG_VERSION"),
            "summary": "A replicated key-value store",
            "description": "docs/reference/http-api.md in the source code explains these requests.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "paths": paths,
        "components": {
            "schemas": {
                "Problem": replies.subschema_for::<Problem<'_>>(),
                "Error": replies.subschema_for::<ErrorBody>(),
            },
            "securitySchemes": {
                "password": {"type": "http", "scheme": "basic"},
                "token": {"type": "http", "scheme": "bearer"},
            },
        },
    })
}

fn operation(spec: &RouteSpec) -> Value {
    let schema = spec.route.schema();
    let mut operation = json!({
        "operationId": format!("{:?}", spec.route),
        "summary": spec.terms.about,
        "parameters": parameters(spec, &schema),
        "responses": responses(spec, &schema),
    });
    if let Some(body) = schema.body {
        operation["requestBody"] = body;
    }
    if spec.terms.right != AccessLevel::None {
        // Authentication may be off, so a request without a login is described, too.
        operation["security"] = json!([{}, {"password": []}, {"token": []}]);
    }
    operation
}

fn parameters(spec: &RouteSpec, schema: &Schema) -> Vec<Value> {
    let in_path = spec.parameter().map(|name| {
        let schema = match name {
            "lease" => lease(),
            _ => json!({"type": "string", "minLength": 1}),
        };
        json!({"name": name, "in": "path", "required": true, "schema": schema})
    });
    let in_query = spec.query.iter().map(|Param { name, takes: param_type, about }| {
        let about = if matches!(param_type, ParamType::Time(..)) {
            format!("{about} (milliseconds)")
        } else if *name == FORWARD.name && spec.route.contract().supports.forwarding != Forwarding::OnRequest
        {
            "accepted and ignored".to_owned()
        } else {
            (*about).to_owned()
        };
        let mut parameter =
            json!({"name": name, "in": "query", "description": about, "schema": param_schema(*param_type)});
        if schema.required.iter().any(|required| required.name == *name) {
            parameter["required"] = json!(true);
        }
        if *param_type == ParamType::Flag {
            // The name alone means `true`.
            parameter["allowEmptyValue"] = json!(true);
        }
        parameter
    });
    let in_head = headers(spec, schema).into_iter().map(|(name, about)| {
        json!({"name": name, "in": "header", "description": about, "schema": {"type": "string"}})
    });
    in_path.into_iter().chain(in_query).chain(in_head).collect()
}

fn headers(spec: &RouteSpec, schema: &Schema) -> Vec<(&'static str, &'static str)> {
    let supports = spec.route.contract().supports;
    let supported = [
        (supports.conditions, "If-Match", "the key must have this revision, in quotes: `\"7\"`"),
        (supports.conditions, "If-None-Match", "only `*`: the key must not exist"),
        (
            supports.idempotency != Idempotency::Refused,
            "Idempotency-Key",
            "a retry with this key returns the original response",
        ),
    ];
    let supported =
        supported.into_iter().filter_map(|(applies, name, about)| applies.then_some((name, about)));
    schema.headers.iter().copied().chain(supported).collect()
}

/// The usual spellings of a duration, such as `30s` or `1h30m`.
const DURATION: &str = "([0-9]+(ms|s|m|h|d))+";

/// The schema of a parameter. Times may also have a unit, as in `2s`.
fn param_schema(param_type: ParamType) -> Value {
    let (least, most) = param_type.bounds();
    let number = json!({"type": "integer", "minimum": least, "maximum": most});
    match param_type {
        ParamType::Text => json!({"type": "string"}),
        ParamType::Flag => json!({"type": "boolean"}),
        ParamType::Integer => json!({"type": "integer", "minimum": i64::MIN, "maximum": i64::MAX}),
        ParamType::Number(..) | ParamType::Time(..) => number,
        ParamType::TimeToLive => {
            json!({"type": "string", "pattern": format!("^({DURATION})$"), "examples": ["30s"]})
        }
        ParamType::TimeToLiveOrKeep => {
            json!({"type": "string", "pattern": format!("^({DURATION}|keep)$"), "examples": ["30s"]})
        }
        ParamType::Lease => lease(),
        ParamType::OneOf(values) => json!({"type": "string", "enum": values}),
    }
}

/// A number above 0 and below 2^63, in hexadecimal.
fn lease() -> Value {
    json!({"type": "string", "pattern": "^0*([1-7][0-9a-f]{0,15}|[89a-f][0-9a-f]{0,14})$"})
}

/// An object with these required fields, perhaps also the optional ones, and no others.
fn object_schema(required: &[(&str, Value)], optional: &[(&str, Value)]) -> Value {
    let names: Vec<&str> = required.iter().map(|(name, _)| *name).collect();
    let fields = required.iter().chain(optional).map(|(name, schema)| ((*name).to_owned(), schema.clone()));
    let fields: Map<String, Value> = fields.collect();
    json!({"type": "object", "required": names, "properties": fields, "additionalProperties": false})
}

/// The forms of a value, each with the fields that it needs.
fn values_in_body() -> [Vec<(&'static str, Value)>; 3] {
    let base64 = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$";
    [
        vec![("value", json!({}))],
        vec![("value", json!({"type": "string"})), ("encoding", json!({"const": "text"}))],
        vec![
            ("value", json!({"type": "string", "pattern": base64})),
            ("encoding", json!({"const": "base64"})),
        ],
    ]
}

/// The body of a transaction. `txn.rs` reads it.
pub(crate) fn txn_body() -> Value {
    let key = json!({"type": "string", "minLength": 1, "maxLength": MAX_KEY_BYTES});
    let number = json!({"type": "integer", "minimum": 0, "maximum": u64::MAX});
    let is = ("is", json!({"enum": ["=", "!=", "<", ">"]}));
    let with_key = |mut fields: Vec<(&'static str, Value)>, name| {
        fields.push((name, key.clone()));
        fields
    };
    let or_null = json!({"anyOf": [lease(), {"type": "null"}]});
    let mut conditions =
        vec![object_schema(&with_key(vec![("exists", json!({"type": "boolean"}))], "key"), &[])];
    for (name, schema) in
        [("revision", &number), ("createRevision", &number), ("version", &number), ("lease", &or_null)]
    {
        conditions
            .push(object_schema(&with_key(vec![(name, schema.clone())], "key"), std::slice::from_ref(&is)));
    }
    let mut operations = Vec::new();
    let ttl = json!({"type": "string", "pattern": "^([2-9]s|[1-9][0-9]{1,4}s|[1-9][0-9]{0,4}[mhd])$", "examples": ["30s"]});
    for value in values_in_body() {
        conditions.push(object_schema(&with_key(value.clone(), "key"), std::slice::from_ref(&is)));
        let put = with_key(value, "put");
        operations.push(object_schema(&put, &[("lease", lease())]));
        operations.push(object_schema(&put, &[("ttl", ttl.clone())]));
    }
    for name in ["delete", "deletePrefix", "get"] {
        operations.push(object_schema(&with_key(Vec::new(), name), &[]));
    }
    operations.push(object_schema(&[("getPrefix", json!({"type": "string"}))], &[]));
    let lists = [
        ("if", txn_list("The conditions, which must all hold for `then` to run.", &conditions)),
        ("then", txn_list("The operations to run if every condition holds.", &operations)),
        ("else", txn_list("The operations to run if a condition fails.", &operations)),
    ];
    object_schema(&[], &lists)
}

fn txn_list(about: &str, forms: &[Value]) -> Value {
    json!({"description": about, "type": "array", "maxItems": MAX_RELEASE_KEYS, "items": {"anyOf": forms}})
}

fn responses(spec: &RouteSpec, schema: &Schema) -> Value {
    let content = Value::Object(schema.reply.clone());
    let refusal = match spec.path.starts_with("/v1/") {
        true => json!({PROBLEM: {"schema": {"$ref": "#/components/schemas/Problem"}}}),
        false => json!({JSON: {"schema": {"$ref": "#/components/schemas/Error"}}}),
    };
    let mut responses = json!({"200": {"description": "Success", "content": content.clone()}});
    for (status, about) in errors(spec, schema) {
        responses[status.as_str()] = json!({"description": about, "content": refusal});
    }
    if schema.is_cacheable {
        responses[StatusCode::NOT_MODIFIED.as_str()] =
            json!({"description": "The key still has the ETag in `If-None-Match`. The response has no body"});
    }
    // A failed check answers in the form of a successful one.
    let other = if schema.is_health_check { merged(content, refusal) } else { refusal };
    responses["default"] = json!({"description": "Refused. `hint` says what to do", "content": other});
    responses
}

fn merged(mut content: Value, other: Value) -> Value {
    if let (Some(content), Value::Object(other)) = (content.as_object_mut(), other) {
        for (kind, schema) in other {
            content.entry(kind).or_insert(schema);
        }
    }
    content
}

/// The refusals that this request is likely to get, and what they mean.
fn errors(spec: &RouteSpec, schema: &Schema) -> Vec<(StatusCode, &'static str)> {
    let has = |name: &str| spec.query.iter().any(|param| param.name == name);
    let is_served_always = spec.terms.limit == Limit::None;
    let reads_history = (has("since") || has("revision")) && spec.route != Route::Compact;
    let all = [
        (true, StatusCode::BAD_REQUEST, "The request is invalid"),
        (spec.terms.right != AccessLevel::None, StatusCode::UNAUTHORIZED, "A login is required"),
        (spec.terms.right != AccessLevel::None, StatusCode::FORBIDDEN, "The user lacks the permission"),
        (reads_history, StatusCode::GONE, "The history is compacted"),
        (
            spec.route.contract().supports.conditions,
            StatusCode::PRECONDITION_FAILED,
            "The condition does not hold",
        ),
        (schema.body.is_some(), StatusCode::PAYLOAD_TOO_LARGE, "The body is too large"),
        (!is_served_always, StatusCode::TOO_MANY_REQUESTS, "The node is overloaded"),
        (!is_served_always, StatusCode::SERVICE_UNAVAILABLE, "Ask another node, or retry"),
        (
            has("timeout"),
            StatusCode::GATEWAY_TIMEOUT,
            "The request timed out. The outcome of a write is unknown",
        ),
        (spec.changes_cluster(), StatusCode::INSUFFICIENT_STORAGE, "The disk is full"),
    ];
    let common = all.into_iter().filter_map(|(applies, status, about)| applies.then_some((status, about)));
    common.chain(schema.failures.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::keys::txn;

    /// Handlers read their parameters from the table, so the description has what they read.
    #[test]
    fn each_route_and_parameter_is_described() {
        let document = document(true);
        let mut operations = Vec::new();
        for spec in HTTP {
            let operation = &document["paths"][spec.path][spec.method.as_str().to_lowercase()];
            operations.push(operation["operationId"].as_str().expect("described"));
            let named = |name: &str| {
                let parameters = operation["parameters"].as_array().expect("a list");
                parameters.iter().any(|parameter| parameter["name"] == name)
            };
            for param in spec.query {
                assert!(named(param.name), "{} of {}", param.name, spec.path);
            }
            assert!(spec.parameter().is_none_or(named), "the parameter in {}", spec.path);
            let success = &operation["responses"]["200"]["content"];
            assert!(success.as_object().is_some_and(|content| !content.is_empty()), "{}", spec.path);
        }
        operations.sort_unstable();
        operations.dedup();
        assert_eq!(operations.len(), HTTP.len(), "an id is there twice");
        let plain = super::document(false);
        assert!(plain["paths"].as_object().expect("paths").keys().all(|path| !path.starts_with(LAB_PREFIX)));
    }

    #[test]
    fn requests_share_one_text_with_the_lab_and_one_without() {
        for lab in [true, false] {
            let (first, second) = (text(lab), text(lab));
            assert_eq!(first.as_ptr(), second.as_ptr());
            assert_eq!(serde_json::from_slice::<Value>(&first).expect("JSON"), document(lab));
        }
    }

    /// A gateway that validates requests by the description must let `?forward` pass, as the server does.
    #[test]
    fn a_flag_may_be_empty_and_a_number_may_not() {
        let document = document(false);
        let parameters = document["paths"]["/key/{key}"]["put"]["parameters"].as_array().expect("a list");
        let may_be_empty = |name: &str| {
            let parameter = parameters.iter().find(|parameter| parameter["name"] == name).expect("described");
            parameter["allowEmptyValue"] == true
        };
        assert!(may_be_empty("forward"));
        assert!(!may_be_empty("timeout"));
    }

    /// Generators of clients fail at the schema `true`, and read `{}`.
    #[test]
    fn no_schema_is_a_boolean() {
        fn check(value: &Value, path: &str) {
            let flags = ["/required", "/additionalProperties", "/default", "/allowEmptyValue"];
            let is_flag = flags.iter().any(|flag| path.ends_with(flag));
            match value {
                Value::Bool(_) => assert!(is_flag, "{path}"),
                Value::Object(fields) => {
                    fields.iter().for_each(|(name, field)| check(field, &format!("{path}/{name}")));
                }
                Value::Array(items) => items.iter().for_each(|item| check(item, &format!("{path}/-"))),
                _ => {}
            }
        }
        check(&document(true), "");
    }

    /// An example of a schema, with all of its fields.
    fn example(schema: &Value) -> Value {
        if let Some(value) = schema.get("const") {
            return value.clone();
        }
        if let Some(values) = schema["enum"].as_array().or(schema["anyOf"].as_array()) {
            let first = values.first().expect("a choice");
            return if schema["enum"].is_array() { first.clone() } else { example(first) };
        }
        match schema["type"].as_str() {
            Some("object") => {
                let fields = schema["properties"].as_object().expect("fields");
                fields
                    .iter()
                    .map(|(name, schema)| (name.clone(), example(schema)))
                    .collect::<Map<_, _>>()
                    .into()
            }
            Some("integer") => json!(1),
            Some("boolean") => json!(true),
            _ if schema["examples"].is_array() => schema["examples"][0].clone(),
            // A lease, text in base64, and a key.
            _ => json!("7f9a"),
        }
    }

    #[test]
    fn each_form_of_a_transaction_is_read() {
        let body = txn_body();
        for (list, count) in [("if", 8), ("then", 10), ("else", 10)] {
            let forms = body["properties"][list]["items"]["anyOf"].as_array().expect("forms");
            assert_eq!(forms.len(), count);
            for object_schema in forms {
                let asked = json!({ list: [example(object_schema)] }).to_string();
                if let Err(error) = txn::check(&asked.clone().into()) {
                    panic!("{asked}: {}", error.text());
                }
            }
        }
    }

    #[test]
    fn replies_have_the_fields_that_are_sent() {
        let document = document(false);
        let reply = |path: &str, method: &str| {
            document["paths"][path][method]["responses"]["200"]["content"][JSON]["schema"].clone()
        };
        let key = reply("/key/{key}", "get");
        assert_eq!(key["properties"]["createRevision"]["type"], "integer", "{key}");
        let required = key["required"].as_array().expect("fields");
        assert!(required.contains(&"value".into()) && !required.contains(&"lease".into()), "{key}");
        let keys = reply("/v1/keys", "get");
        assert_eq!(keys["properties"]["keys"]["items"]["properties"]["key"]["type"], "string", "{keys}");
        let problem = &document["components"]["schemas"]["Problem"];
        assert!(
            problem["properties"]["hint"].is_object() && problem["properties"]["title"].is_object(),
            "{problem}"
        );
    }
}
