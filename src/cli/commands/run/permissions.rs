//! Finds a missing permission at the start, and not at the first release, which may come months later.

use std::time::Duration;

use bellwether_client::{Cause, Client, Compare, Op, Txn, Value, WriteOptions};
use futures::future::join_all;

use super::Run;
use crate::cli::Failure;
use crate::cli::group::missing_grants;

/// Without a quorum, the check delays a start with `--local` by this time.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Any other error is no reason to keep the program from starting.
pub(super) async fn check(run: &Run, client: &Client) -> Result<(), Failure> {
    let mut needs = Vec::new();
    if let Some(group) = &run.group {
        for prefix in [group.prefix(), format!("locks/{}/", group.lock_name())] {
            needs.push((Op::get_prefix(&prefix), format!("{prefix}check"), prefix));
        }
    }
    if let [key, _] = &run.register[..] {
        needs.push((Op::get(key), key.clone(), key.clone()));
    }

    let options = WriteOptions { timeout: TIMEOUT, ..WriteOptions::default() };
    let checks = needs.into_iter().map(async |(read, key, target)| {
        // The conditions contradict each other, but a node checks the permissions of both branches.
        let never = Txn::new().when(Compare::exists(&key)).when(Compare::missing(&key));
        let txn = never.then(read).then(Op::put(&key, Value::string("")));
        let error = client.txn(&txn, &options).await.err()?;
        (error.cause() == Some(Cause::PermissionDenied)).then_some(target)
    });
    let denied: Vec<String> = join_all(checks).await.into_iter().flatten().collect();
    if denied.is_empty() { Ok(()) } else { Err(missing_grants("readwrite", &denied)) }
}
