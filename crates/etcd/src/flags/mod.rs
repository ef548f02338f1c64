//! The flags, variables and configuration file of etcd 3.7, as settings of a node.
//!
//! 1. [`parsed`] reads what the user has written, as etcd does: flags and variables, or one YAML file.
//! 2. [`table`] says what each flag does here. It works, has no effect, or is refused.
//! 3. [`settings`] turns the flags that work into settings of Bellwether.
//!
//! Then the node starts as with `bellwether serve`. For example, `--quota-backend-bytes=-1` becomes
//! `QUOTA_BACKEND_BYTES=0`.

mod go;
pub mod parsed;
pub mod settings;
pub mod table;
