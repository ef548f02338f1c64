//! Writes the file of an export.

use std::borrow::Cow;

use bellwether_base::problem::Problem;
use bellwether_client::internal::{Fields, json_line};
use bellwether_client::{Key, LeaseId, Value};
use serde::Serialize;

use crate::nested::{Nested, Style};
use crate::{FileFormat, docker, env, is_null, properties};

/// Turns keys into the text of a file. The keys must come in their order.
pub enum Writer {
    Lines,
    Nested(Nested),
    Env(env::Names),
    DockerEnv(env::Names),
    Properties,
}

impl Writer {
    /// With `is_flat`, JSON and YAML have one field for each key.
    pub fn new(format: FileFormat, is_flat: bool) -> Self {
        match format {
            FileFormat::Json | FileFormat::Toml => Self::Nested(Nested::new(Style::Json, is_flat)),
            FileFormat::Yaml => Self::Nested(Nested::new(Style::Yaml, is_flat)),
            FileFormat::Jsonl => Self::Lines,
            FileFormat::Env => Self::Env(env::Names::default()),
            FileFormat::DockerEnv => Self::DockerEnv(env::Names::default()),
            FileFormat::Properties => Self::Properties,
        }
    }

    /// Adds a key with its name in the file.
    pub fn add(
        &mut self,
        name: &Key,
        value: &Value,
        lease: Option<LeaseId>,
        text: &mut String,
    ) -> Result<(), Problem> {
        match self {
            Self::Lines => text.push_str(&to_line(name, value, lease)),
            Self::Nested(nested) => {
                let (name, json) = as_text(name, value)?;
                nested.add(name, &json, text)?;
            }
            // A format without types would give a program the text `null`, for example as its password.
            _ if is_null(value) => {}
            Self::Env(names) => {
                let (name, _) = as_text(name, value)?;
                text.push_str(&names.line(
                    name,
                    &String::from_utf8_lossy(&value.plain()),
                    is_string(value),
                )?);
            }
            Self::DockerEnv(names) => {
                let (key, _) = as_text(name, value)?;
                text.push_str(&docker::line(names, key, value)?);
            }
            Self::Properties => {
                let (key, _) = as_text(name, value)?;
                text.push_str(&properties::line(key, &String::from_utf8_lossy(&value.plain())));
            }
        }
        Ok(())
    }

    /// Completes the text after the last key.
    pub fn end(self, text: &mut String) {
        if let Self::Nested(nested) = self {
            nested.end(text);
        }
    }
}

fn to_line(name: &Key, value: &Value, lease: Option<LeaseId>) -> String {
    #[derive(Serialize)]
    struct Line<'a> {
        #[serde(flatten)]
        key: Fields<&'a Key>,
        #[serde(flatten)]
        value: Fields<&'a Value>,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<LeaseId>,
    }
    let value = match value {
        // As a string, the value keeps its line breaks.
        Value::Json(json) if json.contains(['\n', '\r']) => &Value::bytes(json.clone()),
        value => value,
    };
    json_line(&Line { key: Fields(name), value: Fields(value), lease }) + "\n"
}

/// The key, and its value as JSON.
fn as_text<'a>(name: &'a Key, value: &'a Value) -> Result<(&'a str, Cow<'a, str>), Problem> {
    let no_text = |what: &str| {
        let failure = Problem::error(format!("{what} \"{name}\" is not text"));
        failure.hint("--output jsonl can hold any bytes")
    };
    match (name.as_str(), value.to_json()) {
        (None, _) => Err(no_text("the key")),
        (_, (_, Some("base64"))) => Err(no_text("the value of")),
        (Some(name), (json, _)) => Ok((name, json)),
    }
}

pub(crate) fn is_string(value: &Value) -> bool {
    matches!(value, Value::Bytes(_)) || value.as_bytes().starts_with(b"\"")
}
