//! Reads a value that the user gives: JSON, a JSON string, or plain text.

use bellwether_base::text::decode;
use bellwether_client::Value;
use bellwether_formats::json;

use crate::cli::Failure;

/// The flags of commands that store VALUE.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct KindArgs {
    /// Store VALUE as a JSON string, which adds quotes
    #[arg(long, short = 's', conflicts_with = "raw")]
    string: bool,

    /// Store VALUE as it is: plain text or bytes, as etcd's clients expect
    #[arg(long)]
    raw: bool,
}

impl KindArgs {
    pub(crate) fn value(self, bytes: Vec<u8>) -> Result<Value, Failure> {
        if self.raw {
            return Ok(Value::bytes(bytes));
        }
        let text = decode(&bytes)
            .map(String::from)
            .map_err(|_| Failure::usage("the value is not UTF-8").hint("use --raw to store bytes"))?;
        if self.string {
            return Ok(Value::string(&text));
        }
        match json::check(&text) {
            Ok(json) => Ok(Value::Json(json.get().to_owned())),
            Err(why) => Err(not_json(&text, &why)),
        }
    }
}

/// The advice for text that [`looks_like_json`]. Stored as a string, a broken object would be useless to its readers.
pub(crate) const CORRECT_IT: &str =
    r#"correct the JSON, and put it in single quotes so that the shell leaves it alone: '{"x":1}'"#;

pub(crate) fn looks_like_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '['])
}

/// A bare word is the usual mistake: other stores take plain text, and shells remove the quotes that JSON needs.
fn not_json(text: &str, why: &str) -> Failure {
    /// A hint does not repeat longer values.
    const SHOWN_BYTES: usize = 40;
    let failure = Failure::usage(format!("the value is not valid JSON: {why}"));
    if looks_like_json(text) {
        return failure.hint(format!(
            "{CORRECT_IT}. If it is not meant to be JSON, add --string, or --raw for plain text"
        ));
    }

    let as_string = if text.len() > SHOWN_BYTES || text.contains(['\'', '\n']) {
        "add --string".to_owned()
    } else {
        format!("add --string or write '{}'", serde_json::Value::from(text))
    };
    let of_file = if text.starts_with('@') { ". To store the content of a file, write - < FILE" } else { "" };
    failure.hint(format!(
        "to store a string, {as_string}. For an application that reads plain text through etcd's API, add --raw{of_file}"
    ))
}
