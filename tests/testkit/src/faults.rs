//! Rules for `/v1/lab/network`.

use serde_json::{Value, json};

pub fn cut() -> Value {
    json!({"send": {"cut": true}, "receive": {"cut": true}})
}

pub fn slow(delay_ms: u64) -> Value {
    json!({"send": {"delayMs": delay_ms}})
}
