//! Completion in the shell, also of names that only the cluster knows: keys, members and contexts.
//!
//! The script of `bellwether completions` runs this program with the variable `COMPLETE`, and gets the matching
//! candidates. The nodes are those of the environment or of the default context. If they do not respond at once, there
//! are no candidates and no error, as users expect from the Tab key.

mod shells;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::time::Duration;

use bellwether_client::{Client, KeyRange, ReadOptions};
use clap::CommandFactory;
use clap_complete::{ArgValueCandidates, ArgValueCompleter, CompleteEnv, CompletionCandidate};

use self::shells::SHELLS;
use crate::cli::connect::context::Context;
use crate::cli::connect::endpoints::{Endpoints, block_on};
use crate::cli::{Cli, Failure};

const VARIABLE: &str = "COMPLETE";
const PROGRAM: &str = "bellwether";
/// The longest wait after the Tab key.
const COMPLETION_TIMEOUT: Duration = Duration::from_millis(500);
/// The keys that are read for one completion. They are in one page.
const ROWS: usize = 1000;

/// Prints the candidates and exits, if a shell has requested a completion.
pub fn answer_shell() {
    shells::recognize();
    CompleteEnv::with_factory(Cli::command).var(VARIABLE).shells(SHELLS).complete();
}

/// The script that a shell loads.
pub(crate) fn script(shell: &str) -> Result<Vec<u8>, Failure> {
    let mut script = Vec::new();
    let shells = SHELLS;
    let completer =
        shells.completer(shell).ok_or_else(|| Failure::usage(format!("unknown shell {shell}")))?;
    let written = completer.write_registration(VARIABLE, PROGRAM, PROGRAM, PROGRAM, &mut script);
    written.map_err(Failure::error)?;
    Ok(script)
}

pub(crate) fn keys() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| {
        let prefix = typed.to_string_lossy().into_owned();
        let keys = query_cluster(async |client| {
            let options =
                ReadOptions { linearizable: false, timeout: COMPLETION_TIMEOUT, ..ReadOptions::default() };
            let page = client
                .pages(&KeyRange::prefix(&prefix), &options)
                .with_rows(ROWS)
                .keys_only()
                .next()
                .await
                .ok()??;
            let texts = page.entries.iter().filter_map(|entry| entry.key.as_str().map(str::to_owned));
            Some(texts.collect::<Vec<_>>())
        });
        candidates(next_parts(&prefix, &keys.unwrap_or_default()))
    })
}

pub(crate) fn members() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        let names = query_cluster(async |client| {
            let responses = client.status().await;
            let status = responses.into_iter().find_map(|(_, response)| response.ok())?;
            Some(status.members.into_iter().map(|member| member.node_id).collect::<Vec<_>>())
        });
        candidates(names.unwrap_or_default())
    })
}

pub(crate) fn contexts() -> ArgValueCandidates {
    ArgValueCandidates::new(|| candidates(Context::names()))
}

fn candidates(names: impl IntoIterator<Item = String>) -> Vec<CompletionCandidate> {
    names.into_iter().filter(|name| shells::can_insert(name)).map(CompletionCandidate::new).collect()
}

fn query_cluster<T>(query: impl AsyncFnOnce(Client) -> Option<T>) -> Option<T> {
    let client = Endpoints::silent_client().ok()?;
    let response = async { Ok(tokio::time::timeout(COMPLETION_TIMEOUT, query(client)).await.ok().flatten()) };
    block_on(response).ok().flatten()
}

/// The keys up to their next `/` after the prefix, as shells complete paths.
fn next_parts(prefix: &str, keys: &[String]) -> BTreeSet<String> {
    let part = |key: &String| {
        let rest = key.get(prefix.len()..)?;
        let end = rest.find('/').map_or(key.len(), |slash| prefix.len() + slash + 1);
        key.get(..end).map(str::to_owned)
    };
    keys.iter().filter_map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_completed_part_by_part() {
        let keys = ["a/b/c", "a/b/d", "a/e", "ab"].map(str::to_owned);
        let parts = |prefix: &str, keys: &[String]| next_parts(prefix, keys).into_iter().collect::<Vec<_>>();
        assert_eq!(parts("a", &keys), ["a/", "ab"]);
        assert_eq!(parts("a/", &keys[..3]), ["a/b/", "a/e"]);
        assert_eq!(parts("a/b/", &keys[..2]), ["a/b/c", "a/b/d"]);
    }

    #[test]
    fn each_shell_has_a_script_that_asks_the_program() {
        for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
            let script = String::from_utf8(script(shell).expect(shell)).expect("text");
            assert!(script.contains(VARIABLE) && script.contains(PROGRAM), "{script}");
        }
    }
}
