//! Points from a likely mistake, or from a habit of etcdctl, Consul, redis-cli or kubectl, to the right command.
//!
//! A pointer only adds words to an error, or a note to a result. It never runs anything else, so the spellings of other
//! tools do not become a second grammar that we must keep.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ErrorKind};

use crate::cli::Failure;
use crate::cli::ui::grammar::find_flag;
use crate::cli::ui::output::{self, shell};

/// Commands of other tools, separated by commas, and the advice for them. A longer match wins.
const COMMANDS: &[(&str, &str)] = &[
    (
        "set, write, mset, create, kv put, kv set",
        "use `bellwether put KEY --string TEXT`, without --string for JSON, or with - < FILE for a file. It takes --ttl, --if-absent and --if-match",
    ),
    ("read, cat, exists, describe, kv get, ttl, pttl", "use `bellwether get KEY`, which also notes a TTL"),
    ("mget", "use `bellwether txn --get KEY --get KEY`"),
    ("rm, delete, remove, unset, unlink, kv delete, kv del, kv rm", "use `bellwether del KEY`"),
    ("flushall, flushdb, purge, clear", "use `bellwether del --prefix PREFIX`"),
    ("keys, scan, dir, tree, find, kv list, kv ls, kv keys", "use `bellwether ls PREFIX --recursive`"),
    ("dbsize, count", "use `bellwether ls --count`"),
    ("kv", "leave that word out: `bellwether get KEY`, and likewise put, del and ls"),
    ("kv export, dump", "use `bellwether export PREFIX`"),
    ("kv import, load", "use `bellwether import FILE`"),
    ("diff", "use `bellwether apply FILE --into FOLDER --dry-run`, or `bellwether history KEY`"),
    ("edit, patch, update", "use `bellwether put KEY VALUE`, or edit the key in the web console"),
    ("setex, expire, pexpire", "use `bellwether put KEY VALUE --ttl 30s`"),
    ("setnx", "use `bellwether put KEY VALUE --if-absent`"),
    ("cas", "use `bellwether put KEY VALUE --if-match 7`"),
    ("incrby, decr, decrby, inc", "use `bellwether incr KEY 5`, with a negative number to subtract"),
    ("multi, exec, transaction", "use `bellwether txn`"),
    ("subscribe, psubscribe, monitor, tail, events", "use `bellwether watch PREFIX/`"),
    ("undo, rollback", "use `bellwether revert KEY`"),
    ("log, logs", "`bellwether history KEY` shows a key's versions. A node logs to its standard error"),
    ("backup, save, bgsave", "use `bellwether snapshot save FILE`"),
    ("restore", "use `bellwether snapshot restore FILE`"),
    (
        "snapshot inspect, snapshot verify, snapshot info, snapshot list",
        "use `bellwether snapshot status FILE`",
    ),
    ("version", "use `bellwether --version`"),
    ("start, dev", "use `bellwether up`"),
    ("agent, server", "use `bellwether serve` for one node, or `bellwether up` for a local cluster"),
    ("health, check, debug", "use `bellwether doctor`"),
    ("check perf, benchmark", "use `bellwether bench`"),
    ("endpoint, info, ping, cluster, cluster-info, stats", "use `bellwether status`"),
    ("endpoint health", "use `bellwether status --all-ready`"),
    (
        "endpoint hashkv",
        "the nodes compare their hashes by themselves, and `bellwether doctor` reports a difference",
    ),
    ("members, nodes, peers, operator, catalog, node ls", "use `bellwether member list`"),
    ("join", "use `bellwether member add URL`"),
    ("leave, force-leave, member rm, member delete", "use `bellwether member remove NAME`"),
    ("move-leader, leader transfer, operator raft transfer-leader", "use `bellwether leader move NAME`"),
    ("leader", "`bellwether status` shows the leader, and `bellwether leader move` moves it"),
    ("compaction", "use `bellwether compact --at REVISION`"),
    (
        "defrag, defragment",
        "a node defragments itself after `bellwether compact`, and `etcdctl defrag` works, too",
    ),
    ("make-mirror, mirror", "use `bellwether import --etcd URL`"),
    ("alarm clear", "use `bellwether alarm disarm`"),
    ("locks", "use `bellwether lock --list`"),
    ("unlock", "use `bellwether lock NAME --release`"),
    ("session, leases", "use `bellwether lease list`, or another action of `lease`"),
    ("lease create", "use `bellwether lease grant --ttl 60s`"),
    (
        "lease keep-alive, lease keepalive",
        "use `bellwether lease renew ID`, or `bellwether lease run -- COMMAND`",
    ),
    ("lease timetolive, lease ttl, lease get, lease info", "use `bellwether lease show ID`"),
    ("services", "use `bellwether register KEY VALUE`, and `bellwether ls PREFIX`"),
    (
        "auth can-i, whoami, auth whoami",
        "`bellwether user get NAME` shows the roles, and `bellwether role get ROLE` their keys",
    ),
    ("acl, users", "use `bellwether user list`, and `bellwether role list`"),
    ("user create", "use `bellwether user add NAME`"),
    ("role create", "use `bellwether role add NAME`"),
    ("logout", "use `bellwether login --out`"),
    (
        "config, context, use-context",
        "contexts are in bellwether.toml, and `bellwether status --context NAME` uses one",
    ),
    ("ui, console, dashboard, web", "open a node's URL in a browser. `bellwether status` lists the URLs"),
];

/// The form of commands to which other tools pass more arguments.
const ARGUMENTS: &[(&str, &str)] = &[
    (
        "get, ls",
        "it takes one key or prefix. For several keys, use `bellwether get PREFIX --prefix`, or `bellwether txn --get KEY`",
    ),
    (
        "del",
        "it takes one key. For several, use `bellwether del --prefix PREFIX`, or `bellwether txn --delete KEY`",
    ),
    (
        "put",
        "write `bellwether put KEY VALUE`, with single quotes around JSON or a value with spaces. --ttl and --if-absent are flags",
    ),
    ("lease grant", "write `bellwether lease grant --ttl 60s`"),
    ("compact", "write `bellwether compact --at REVISION`"),
    (
        "lock",
        "write `bellwether lock NAME -- COMMAND`, `bellwether lock NAME --release` or `bellwether lock --list`",
    ),
    ("elect", "write `bellwether elect NAME --value TEXT -- COMMAND`"),
    ("watch", "write `bellwether watch KEY -- COMMAND`"),
    ("member add", "write `bellwether member add URL`. The new node chooses its name"),
    ("status, top", "it shows the whole cluster, and takes no argument"),
];

/// Flags of other tools, the commands for which the advice holds (or all), and the advice. The first match wins.
const FLAGS: &[(&str, &str, &str)] = &[
    ("keys-only, keys", "get", "use `bellwether ls PREFIX --recursive --keys-only`"),
    ("count-only, count", "get, ls", "use `bellwether ls PREFIX --count`"),
    ("print-value-only", "", "use --output raw"),
    ("w", "get, ls", "use --output for the format, or `bellwether watch KEY` to follow changes"),
    ("w", "status, elect", "use --output for the format, or --watch"),
    ("write-out, w, format, yaml", "", "use --output"),
    ("detailed, verbose", "get, ls", "use --output json"),
    ("rev, revision", "watch", "use --start-revision"),
    ("rev", "get, ls", "use --revision"),
    ("rev, revision", "history, export, compact", "use --at"),
    (
        "consistency, consistent, stale",
        "get, ls",
        "reads are linearizable unless you add --local. If a node refuses both, try curl 'NODE/key/KEY?consistency=stale'",
    ),
    ("recurse", "ls", "use --recursive"),
    ("recurse, recursive, r, R, from-key, all", "get, del, watch, revert", "use --prefix"),
    (
        "limit, sort-by, order",
        "get, ls",
        "keys come in their order; pipe `bellwether ls PREFIX` to head or sort",
    ),
    ("prev-kv", "", "`bellwether history KEY` shows the earlier values"),
    ("watch, follow, f", "get, ls", "use `bellwether watch KEY`"),
    ("listen, l, follow", "elect", "use --watch"),
    ("if-missing", "txn", "use --if-absent"),
    ("raw", "get", "use --output raw"),
    ("cas, modify-index, version", "put, del", "use --if-match REVISION, or --if-absent"),
    ("ex, expire", "put", "use --ttl"),
    ("ignore-lease", "put", "use --ttl keep"),
    ("value, from-literal", "put", "write `bellwether put KEY VALUE`"),
    ("file, f, from-file", "put", "write `bellwether put KEY - < FILE`"),
    ("file, f, filename", "apply, import, txn", "name the file without a flag"),
    ("interactive, i", "txn", "give the conditions and operations as flags, or as a JSON file"),
    ("force, f", "del, compact, revert", "use --yes"),
    ("peer-urls", "member add", "write `bellwether member add URL`"),
    ("n", "lock", "a lock has one holder. Write `bellwether lock NAME -- COMMAND`"),
    ("keys", "lease show", "leave it out: the keys are always listed"),
    ("cluster", "status", "leave it out: all members are shown"),
    ("new-user-password, interactive", "user add, user passwd", "pipe the new password to standard input"),
    ("password, pass, token", "", "use --user NAME, and --password-file FILE"),
    ("command-timeout, dial-timeout, request-timeout", "get, ls, put, del, incr", "use --timeout"),
    ("http-addr, host, server, url, addr, address, p, port", "", "use --endpoint HOST:PORT"),
    ("namespace, n", "", "there are no namespaces; begin your keys with a prefix such as shop/"),
    ("kubeconfig", "", "use --context"),
];

fn lists(list: &str, item: &str) -> bool {
    list.split(", ").any(|listed| listed == item)
}

/// A more helpful failure than clap's, if there is one. The first argument is the program.
pub(crate) fn for_usage_error(
    program: &Command,
    error: &clap::Error,
    arguments: &[OsString],
) -> Option<Failure> {
    let words = arguments.iter().skip(1).map(|word| word.to_string_lossy().into_owned());
    let words: Vec<String> = words.take_while(|word| word != "--").collect();
    let (mut command, mut path) = (program, Vec::new());
    for word in &words {
        let Some(inner) = command.find_subcommand(word) else { break };
        command = inner;
        path.push(inner.get_name());
    }
    let (rest, path) = (&words[path.len()..], path.join(" "));

    let rejected = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    match error.kind() {
        // clap takes `-http-addr` for `-h`.
        ErrorKind::DisplayHelp
            if !words.iter().any(|word| ["-h", "--help", "help"].contains(&word.as_str())) =>
        {
            for_flag(command, &path, rest)
        }
        ErrorKind::DisplayHelp if words.windows(2).any(|pair| pair[0] == "-h" && is_host(&pair[1])) => {
            Some(Failure::usage("-h shows the help, and takes no host").hint("use --endpoint HOST:PORT"))
        }
        ErrorKind::InvalidValue if rejected.starts_with("--output") && is_file_format(error) => Some(
            Failure::usage(format!("`{path}` prints a table, json, jsonl or raw values"))
                .hint("for keys in another format, use `bellwether export PREFIX --output yaml`"),
        ),
        ErrorKind::InvalidSubcommand => for_command(program, &words),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::InvalidValue if words.len() <= 2 => {
            for_command(program, &words).filter(|_| !path.is_empty())
        }
        // A rejected flag may be the second letter of a word with one dash, or the value of its first letter.
        ErrorKind::UnknownArgument | ErrorKind::InvalidValue if rejected.starts_with('-') => {
            for_flag(command, &path, rest)
        }
        ErrorKind::UnknownArgument => {
            let (_, advice) = ARGUMENTS.iter().find(|(paths, _)| lists(paths, &path))?;
            Some(Failure::usage(format!("`{path}` does not take the argument {rejected:?}")).hint(advice))
        }
        _ => None,
    }
}

fn is_host(word: &str) -> bool {
    word == "localhost" || word.contains(['.', ':'])
}

fn is_file_format(error: &clap::Error) -> bool {
    error
        .get(ContextKind::InvalidValue)
        .is_some_and(|value| lists("yaml, env, properties", &value.to_string()))
}

fn for_command(program: &Command, words: &[String]) -> Option<Failure> {
    (1..=words.len().min(3)).rev().find_map(|count| {
        let typed = words[..count].join(" ");
        // redis-cli's commands are often written in capitals.
        let lower = typed.to_lowercase();
        let advice = match COMMANDS.iter().find(|(names, _)| lists(names, &lower)) {
            Some((_, advice)) => (*advice).to_owned(),
            None if lower != typed => {
                format!("use `bellwether {}`", program.find_subcommand(&lower)?.get_name())
            }
            None => return None,
        };
        let is_incomplete = program.find_subcommand(&typed).is_some();
        let message = if is_incomplete {
            format!("`{typed}` needs one of its actions")
        } else {
            format!("there is no command {typed:?}")
        };
        Some(Failure::usage(message).hint(advice))
    })
}

fn for_flag(command: &Command, path: &str, words: &[String]) -> Option<Failure> {
    words.iter().filter(|word| word.starts_with('-')).find_map(|word| {
        // The value may be a password.
        let flag = word.split('=').next()?;
        let name = flag.trim_start_matches('-');
        let has_one_dash = !flag.starts_with("--") && name.len() > 1;
        if !has_one_dash && find_flag(command, flag).is_some() {
            return None;
        }

        let applies = |(names, paths, _): &&(&str, &str, &str)| {
            lists(names, name) && (paths.is_empty() || lists(paths, path))
        };
        let advice = match FLAGS.iter().find(applies) {
            _ if has_one_dash && find_flag(command, &format!("--{name}")).is_some() => {
                format!("write --{name}")
            }
            // The advice for all commands is about the flags of those that connect.
            Some((_, "", _)) if !path.is_empty() && find_flag(command, "--endpoint").is_none() => {
                return None;
            }
            Some((_, _, advice)) => (*advice).to_owned(),
            None => return None,
        };
        Some(Failure::usage(format!("there is no flag {flag}")).hint(advice))
    })
}

/// The advice for a key that does not exist, if its name suggests a mistake.
pub(crate) fn for_missing_key(key: &str) -> Option<String> {
    match key {
        "nodes" | "members" => Some("`bellwether member list` lists the nodes".to_owned()),
        "all" | "keys" => Some("`bellwether ls --recursive` lists all keys".to_owned()),
        _ => for_pattern(key),
    }
}

fn for_pattern(key: &str) -> Option<String> {
    let (prefix, _) = key.split_once('*')?;
    let prefix = shell::word(prefix);
    Some(format!(
        "* is an ordinary character, and no wildcard. For all keys with a prefix, write --prefix {prefix}"
    ))
}

/// Adds a note to an empty result, if its key or prefix looks like a pattern.
pub(crate) fn note_pattern(key: &str) {
    for_pattern(key).iter().for_each(|advice| output::note(format_args!("hint: {advice}")));
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn pointer(line: &str) -> Option<String> {
        let words: Vec<OsString> = format!("bellwether {line}").split(' ').map(OsString::from).collect();
        let mut program = Cli::command();
        let error = program.try_get_matches_from_mut(&words).expect_err(line);
        for_usage_error(&program, &error, &words).map(|failure| failure.to_string())
    }

    #[test]
    fn each_suggested_command_parses() {
        let tables = COMMANDS.iter().chain(ARGUMENTS).map(|(_, advice)| advice);
        for advice in tables.chain(FLAGS.iter().map(|(_, _, advice)| advice)) {
            for command in advice.split('`').filter(|part| part.starts_with("bellwether ")) {
                let words = command
                    .split(' ')
                    .take_while(|word| *word != "<")
                    .map(|word| word.replace("ID", "7a").replace("REVISION", "7"));
                let error = Cli::command().try_get_matches_from(words).err().filter(clap::Error::use_stderr);
                assert!(error.is_none(), "{command}: {}", error.expect("checked"));
            }
        }
    }

    #[test]
    fn each_foreign_command_gets_its_pointer() {
        for (names, advice) in COMMANDS {
            for name in names.split(", ") {
                assert!(
                    pointer(name).is_some_and(|said| said.ends_with(advice)),
                    "{name}: {:?}",
                    pointer(name)
                );
            }
        }
    }

    #[test]
    fn habits_get_a_pointer() {
        for (line, expected) in [
            ("get a --prefix --keys-only", "bellwether ls"),
            ("get -recurse a", "--prefix"),
            ("ls -recurse", "--recursive"),
            ("get a -prefix", "write --prefix"),
            ("get a -output=json", "write --output"),
            ("get -http-addr=db:8500 a", "--endpoint"),
            ("-w json get a", "--output"),
            ("member list -w table", "--output"),
            ("watch a --rev=3", "--start-revision"),
            ("lease grant 60", "--ttl 60s"),
            ("lock a make", "-- COMMAND"),
            ("-h 127.0.0.1 -p 4000 ping", "--endpoint"),
            ("get a -o yaml", "bellwether export"),
            ("lock -n 2 a", "one holder"),
            ("GET a", "bellwether get"),
            ("SET a 1", "bellwether put"),
            ("kv get a", "bellwether get"),
        ] {
            assert!(pointer(line).is_some_and(|said| said.contains(expected)), "{line}: {:?}", pointer(line));
        }
        assert!(pointer("get a --password=hunter2").is_some_and(|said| !said.contains("hunter2")));
        for line in ["get -h", "--help", "serve --host a", "get a --timeout x", "member", "get a -o"] {
            assert_eq!(pointer(line), None, "{line}");
        }
    }
}
