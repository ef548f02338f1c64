//! The schemas of a route's request and reply, for `/openapi.json` and for the tests that try every route.

use http::StatusCode;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::reply::OCTETS;
use crate::request::params::Param;

pub(crate) const JSON: &str = "application/json";
pub(crate) const TEXT: &str = "text/plain";
pub(crate) const EVENTS: &str = "text/event-stream";

/// The status of an error, and what it means on a route.
pub(crate) type Failure = (StatusCode, &'static str);

#[derive(Default)]
pub struct Schema {
    /// The schema of a successful reply, by media type.
    pub(crate) reply: Map<String, Value>,
    /// The description of the request's body, if it has one.
    pub(crate) body: Option<Value>,
    /// The headers that the route reads, each with its description.
    pub(crate) headers: &'static [(&'static str, &'static str)],
    /// The parameters without which the handler refuses every request.
    pub(crate) required: &'static [Param],
    /// The route's own errors, beyond those that follow from its permission, limit and parameters.
    pub(crate) failures: &'static [Failure],
    pub(crate) is_cacheable: bool,
    pub(crate) is_health_check: bool,
    /// The query and the body of a valid request. Both are empty if the route needs neither.
    pub example: (&'static str, &'static str),
}

/// Makes the schemas of replies.
pub(crate) fn generator() -> SchemaGenerator {
    SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true).for_serialize().into()
}

/// A reply that is this type as JSON.
pub(crate) fn json<T: JsonSchema>() -> Schema {
    Schema::default().or(JSON, generator().subschema_for::<T>().into())
}

/// A page of rows, which are the last field of `Head`.
pub(crate) fn rows<Head: JsonSchema, Row: JsonSchema>(field: &str, about: &str) -> Schema {
    let mut page = Value::from(generator().subschema_for::<Head>());
    page["properties"][field] =
        json!({"description": about, "type": "array", "items": generator().subschema_for::<Row>()});
    if let Some(required) = page["required"].as_array_mut() {
        required.push(field.into());
    }
    Schema::default().or(JSON, page)
}

/// A reply that is a JSON object whose fields are not described.
pub(crate) fn untyped() -> Schema {
    Schema::default().or(JSON, any_object())
}

pub(crate) fn any_object() -> Value {
    json!({"type": "object"})
}

/// A reply that is text of one of these media types.
pub(crate) fn text(media_types: &[&str]) -> Schema {
    Schema::default().or_text(media_types)
}

impl Schema {
    fn or(mut self, media_type: &str, schema: Value) -> Self {
        self.reply.insert(media_type.to_owned(), json!({"schema": schema}));
        self
    }

    pub(super) fn or_text(self, media_types: &[&str]) -> Self {
        media_types.iter().fold(self, |schema, media_type| schema.or(media_type, json!({"type": "string"})))
    }

    /// Without the format, generated clients would take raw bytes for text.
    pub(super) fn or_bytes(self) -> Self {
        self.or(OCTETS, json!({"type": "string", "format": "binary"}))
    }

    /// The request needs a JSON body of this schema.
    pub(super) fn takes(self, schema: Value) -> Self {
        Self { body: Some(json!({"content": {JSON: {"schema": schema}}, "required": true})), ..self }
    }

    /// The body is the value of a key. Only JSON is listed, because generated clients choose the media type by the
    /// type of their argument, and fail if one may be anything.
    pub(super) fn takes_value(self, required: bool) -> Self {
        let about = format!("Any JSON value. With `Content-Type: {OCTETS}`, any bytes");
        let body = json!({"description": about, "content": {JSON: {"schema": {}}}, "required": required});
        Self { body: Some(body), ..self }
    }

    pub(super) fn cacheable(self) -> Self {
        Self {
            is_cacheable: true,
            headers: &[("If-None-Match", "the ETag of an earlier response, to get 304 if it is current")],
            ..self
        }
    }

    pub(super) fn resumable(self) -> Self {
        Self { headers: &[("Last-Event-ID", "the id of the last event that the client has seen")], ..self }
    }

    pub(super) fn requires(self, required: &'static [Param]) -> Self {
        Self { required, ..self }
    }

    pub(super) fn fails(self, failures: &'static [Failure]) -> Self {
        Self { failures, ..self }
    }

    /// A health check, which reports a failure in the form of a success.
    pub(super) fn check(self) -> Self {
        Self { is_health_check: true, ..self }
    }

    pub(super) fn example(self, query: &'static str, body: &'static str) -> Self {
        Self { example: (query, body), ..self }
    }
}
