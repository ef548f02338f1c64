//! Everything that the user reads or types: output, failures, help, prompts and completion.

pub mod complete;
pub mod failure;
pub mod findings;
pub mod grammar;
pub mod help;
pub mod input;
pub mod log_format;
pub mod output;
pub mod pointers;
pub mod preview;
pub mod suggestions;
pub mod value;
