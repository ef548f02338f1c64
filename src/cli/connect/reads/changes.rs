//! Waits for a change of the keys that a command has read, on a few connections.
//!
//! Each watch takes a connection, so neighbouring keys share one, which also covers the keys between them. If the user
//! may not read those, the command's own keys are polled instead.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use bellwether_base::limits::MAX_TXN_OPS;
use bellwether_client::{
    Client, Error, Key, KeyRange, KeyValue, Op, OpReply, ReadOptions, Txn, WriteOptions,
};
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::{self, LocalBoxStream};

use super::{Call, Keys};
use crate::cli::connect::follow::{DebounceArgs, STALE_AFTER};
use crate::cli::connect::ranges::unless_denied;

const MAX_WATCHES: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until one of the keys changes after it was read, and then for the debounce period.
pub(crate) async fn next_change(client: &Client, keys: &Keys, debounce: &DebounceArgs) -> Result<(), Error> {
    let mut calls: Vec<&Call> = keys.found.keys().collect();
    calls.sort_by_key(|call| (call.start(), matches!(call, Call::Get(_))));
    calls.dedup_by(|later, earlier| earlier.covers(later.start().as_bytes()));
    if calls.is_empty() {
        return pending().await;
    }

    let streams = try_join_all(groups(&calls).into_iter().map(|group| changes_of(client, keys, group)));
    let mut changes = stream::select_all(streams.await?);
    changes.select_next_some().await?;
    let Some(debounce) = debounce.begin() else { return Ok(()) };
    while debounce.more(changes.select_next_some()).await.transpose()?.is_some() {}
    Ok(())
}

/// Splits sorted calls where neighbours have least in common, so that a group covers few other keys.
fn groups<'a>(calls: &'a [&'a Call]) -> Vec<&'a [&'a Call]> {
    let shared_bytes = |at: &usize| {
        calls[at - 1].start().bytes().zip(calls[*at].start().bytes()).take_while(|(a, b)| a == b).count()
    };
    let mut cuts: Vec<usize> = (1..calls.len()).collect();
    cuts.sort_by_cached_key(shared_bytes);
    cuts.truncate(MAX_WATCHES - 1);
    cuts.extend([0, calls.len()]);
    cuts.sort_unstable();
    cuts.windows(2).map(|ends| &calls[ends[0]..ends[1]]).collect()
}

fn range_of(group: &[&Call]) -> KeyRange {
    let (first, last) = (group[0].start(), group[group.len() - 1]);
    match last {
        _ if group.len() == 1 => last.range(),
        Call::Get(key) => KeyRange::Between(first.to_owned(), format!("{key}\0")),
        Call::List(prefix) => {
            let mut end = prefix.clone();
            match end.pop().and_then(|last| (last..=char::MAX).nth(1)) {
                Some(next) => KeyRange::Between(first.to_owned(), format!("{end}{next}")),
                None => KeyRange::From(first.to_owned()),
            }
        }
    }
}

/// An item for each change. The stream ends only with an error.
async fn changes_of<'a>(
    client: &'a Client,
    keys: &Keys,
    group: &'a [&'a Call],
) -> Result<LocalBoxStream<'a, Result<(), Error>>, Error> {
    let Some(mut watch) = unless_denied(client.watch(&range_of(group), keys.revision).await)? else {
        let known = revisions(group.iter().flat_map(|call| &keys.found[*call]));
        let poll = move |known| async move { Ok(Some(((), poll(client, group, known).await?))) };
        return Ok(stream::try_unfold(known, poll).boxed_local());
    };

    watch.set_reconnect_timeout(STALE_AFTER);
    let is_used = move |key: &[u8]| {
        let before = &group[..group.partition_point(|call| call.start().as_bytes() <= key)];
        before.last().is_some_and(|call| call.covers(key))
    };
    let changes = stream::try_unfold(watch, move |mut watch| async move {
        while !watch.next().await?.changes.iter().any(|change| is_used(change.key().as_bytes())) {}
        Ok(Some(((), watch)))
    });
    Ok(changes.boxed_local())
}

type Revisions = BTreeMap<Key, u64>;

fn revisions<'a>(entries: impl Iterator<Item = &'a KeyValue>) -> Revisions {
    entries.map(|entry| (entry.key.clone(), entry.revision)).collect()
}

/// Returns the revisions as soon as they differ from the known ones.
async fn poll(client: &Client, group: &[&Call], known: Revisions) -> Result<Revisions, Error> {
    let (gets, lists): (Vec<&Call>, Vec<&Call>) = group.iter().partition(|call| matches!(call, Call::Get(_)));
    let newest = ReadOptions::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut found = Vec::new();
        for batch in gets.chunks(MAX_TXN_OPS) {
            let txn = batch.iter().fold(Txn::new(), |txn, call| txn.then(Op::get(call.start())));
            for result in client.txn(&txn, &WriteOptions::default()).await?.results {
                if let OpReply::Got(entry) = result {
                    found.extend(entry);
                }
            }
        }
        for call in &lists {
            found.extend(client.list(&call.range(), &newest).await?.entries);
        }

        let now = revisions(found.iter());
        if now != known {
            return Ok(now);
        }
    }
}
