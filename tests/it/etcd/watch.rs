//! etcd's Watch service on real nodes: its responses, the events of a client that resumes after nodes die, and the cost
//! of many watchers.

mod answers;
mod crowd;
mod resume;
