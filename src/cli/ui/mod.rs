//! Everything that the user reads or types: output, failures, help, prompts and completion.

pub(crate) mod complete;
pub(crate) mod failure;
pub(crate) mod findings;
pub(crate) mod grammar;
pub(crate) mod help;
pub(crate) mod input;
pub(crate) mod log_format;
pub(crate) mod output;
pub(crate) mod pointers;
pub(crate) mod preview;
pub(crate) mod secrecy;
pub(crate) mod suggestions;
pub(crate) mod value;
