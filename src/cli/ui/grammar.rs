//! The rules that all commands share, so that knowing one command means knowing them all.
//!
//! The connection flags and `--output` belong to each command that can use them, so `serve` refuses them and its help
//! does not list them. But users of etcdctl and kubectl also write them first, as in `bellwether --endpoint db get a`.
//! So these flags are moved behind the command before it is parsed. The tests below walk the tree of commands, and
//! enforce the other rules.

use std::ffi::OsString;

use clap::{Arg, Args, Command};

use crate::cli::connect::endpoints::Endpoints;
use crate::cli::ui::output::FormatArgs;

fn shared_flags() -> Command {
    FormatArgs::augment_args(Endpoints::augment_args(Command::new("shared")))
}

/// The flag of a command that a word names, and whether the word includes its value.
pub(crate) fn find_flag<'a>(command: &'a Command, word: &str) -> Option<(&'a Arg, bool)> {
    let mut flags = command.get_arguments();
    if let Some(long) = word.strip_prefix("--") {
        let name = long.split('=').next()?;
        let is_named = |flag: &&Arg| {
            flag.get_long() == Some(name) || flag.get_all_aliases().is_some_and(|all| all.contains(&name))
        };
        return flags.find(is_named).map(|flag| (flag, name != long));
    }
    let mut letters = word.strip_prefix('-')?.chars();
    let short = letters.next()?;
    flags.find(|flag| flag.get_short() == Some(short)).map(|flag| (flag, letters.next().is_some()))
}

/// Moves the shared flags that precede a command behind it. The first argument is the program.
pub(crate) fn with_flags_after_command(program: &Command, arguments: Vec<OsString>) -> Vec<OsString> {
    let shared = shared_flags();
    let mut rest = arguments.into_iter().peekable();
    let mut arranged = Vec::from_iter(rest.next());
    let mut moved = Vec::new();

    let mut command = program;
    while command.has_subcommands() {
        let Some(word) = rest.peek().map(|word| word.to_string_lossy().into_owned()) else { break };
        if let Some(inner) = command.find_subcommand(&word) {
            command = inner;
            arranged.extend(rest.next());
        } else if let Some((flag, has_value)) = find_flag(&shared, &word) {
            // A group such as `member` takes them itself, and lets those after its action override them.
            let place = if find_flag(command, &word).is_some() { &mut arranged } else { &mut moved };
            place.extend(rest.next());
            if flag.get_action().takes_values() && !has_value {
                // After an unset variable, the next flag's value would be reported as a command. It may be a password.
                place.extend(rest.next_if(|value| !value.to_string_lossy().starts_with("--")));
            }
        } else {
            break;
        }
    }

    // Without a whole command, the flags would only hide the help, or the error about that command.
    if !command.has_subcommands() {
        arranged.append(&mut moved);
    }
    arranged.extend(rest);
    arranged
}

/// The program without the spellings that `put` has taken for a value before they were flags, as in
/// `put options --raw -os`. It gets the arguments that make no sense otherwise.
pub(crate) fn with_hyphenated_values(program: Command) -> Command {
    program.mut_subcommand("put", |put| {
        put.mut_arg("output", |flag| flag.short(None).long("output of put"))
            .mut_arg("endpoint", |flag| flag.alias(None))
    })
}

/// For arguments that only [`with_hyphenated_values`] accepts. The user may have forgotten the value.
pub(crate) fn note_stored_flag(arguments: &[OsString]) {
    if arguments.iter().any(|word| word.as_encoded_bytes().starts_with(b"--endpoints")) {
        super::output::note(
            "warning: there is no VALUE, so --endpoints is stored as the value, and does not choose the cluster. If you \
             mean that, write -- before it. To store standard input, give - as VALUE",
        );
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    /// These connect, but their standard output is a file's content or a dialogue, or belongs to the user's command.
    const WITHOUT_RESULT: [&str; 4] = ["template", "run", "register", "resolve"];
    /// Each flag of `txn` names its key, and those of `bench` describe a load.
    const WITH_OWN_FLAGS: [&str; 2] = ["txn", "bench"];
    /// Spellings that still work, but have a preferred one.
    const OUTDATED: [&str; 6] =
        ["json", "endpoints", "if-missing", "if-revision", "output-file", "format=export"];

    /// Every command that can be run, with its words.
    fn commands() -> Vec<(String, Command)> {
        fn add(path: &str, command: &Command, all: &mut Vec<(String, Command)>) {
            for inner in command.get_subcommands().filter(|it| it.get_name() != "help") {
                let path = format!("{path} {}", inner.get_name()).trim_start().to_owned();
                if inner.has_subcommands() { add(&path, inner, all) } else { all.push((path, inner.clone())) }
            }
        }
        let (mut program, mut all) = (Cli::command(), Vec::new());
        program.build();
        add("", &program, &mut all);
        all
    }

    fn has(command: &Command, flag: &str) -> bool {
        find_flag(command, flag).is_some()
    }

    fn clients() -> Vec<(String, Command)> {
        let clients: Vec<_> =
            commands().into_iter().filter(|(_, command)| has(command, "--endpoint")).collect();
        assert!(clients.len() > 50, "the walk finds only {} commands", clients.len());
        clients
    }

    fn shown_flags(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
        command.get_arguments().filter(|it| !it.is_hide_set()).filter_map(|it| Some((it.get_long()?, it)))
    }

    fn arranged(line: &str) -> String {
        let words = format!("bellwether {line}").split(' ').map(OsString::from).collect();
        let words = with_flags_after_command(&Cli::command(), words);
        Vec::from_iter(words[1..].iter().map(|word| word.to_string_lossy())).join(" ")
    }

    #[test]
    fn shared_flags_work_before_every_command() {
        for (path, command) in clients() {
            let flags =
                if has(&command, "-o") { "--endpoints a:1 -o json --user=u" } else { "--endpoints a:1" };
            assert_eq!(arranged(&format!("{flags} {path} x")), format!("{path} {flags} x"));
        }
        assert_eq!(arranged("snapshot --endpoint get save f"), "snapshot save --endpoint get f");
        assert_eq!(
            arranged("member --endpoint a list --endpoint b"),
            "member --endpoint a list --endpoint b"
        );
        assert_eq!(arranged("-ojson --insecure-skip-tls-verify ls"), "ls -ojson --insecure-skip-tls-verify");
        assert_eq!(arranged("--endpoint --user a:secret get k"), "get --endpoint --user a:secret k");
        assert_eq!(arranged("--endpoint a --help"), "--help");
        assert_eq!(arranged("lock a -- bellwether --endpoint b ls"), "lock a -- bellwether --endpoint b ls");
    }

    #[test]
    fn a_command_that_connects_has_all_shared_flags() {
        let connection = Endpoints::augment_args(Command::new("connection"));
        for (path, command) in clients() {
            for flag in connection.get_arguments() {
                let (own, _) =
                    find_flag(&command, &format!("--{}", flag.get_long().expect("a flag"))).expect(&path);
                assert_eq!((own.get_help(), own.get_env()), (flag.get_help(), flag.get_env()), "{path}");
            }
            assert!(has(&command, "--endpoints"), "{path}");
            assert_eq!(has(&command, "--output"), !WITHOUT_RESULT.contains(&&*path), "{path}");
        }
    }

    #[test]
    fn output_is_always_o_and_always_has_json() {
        for (path, command) in commands() {
            let long = find_flag(&command, "--output").map(|(flag, _)| flag);
            assert_eq!(long, find_flag(&command, "-o").map(|(flag, _)| flag), "{path}");
            let has_json =
                |flag: &Arg| flag.get_possible_values().iter().any(|value| value.get_name() == "json");
            assert!(long.is_none_or(has_json), "{path}");
        }
    }

    #[test]
    fn a_flag_has_one_form_in_all_commands() {
        let mut forms = BTreeMap::new();
        for (path, command) in clients().iter().filter(|(path, _)| !WITH_OWN_FLAGS.contains(&&**path)) {
            // `run --ready` takes the check, while `status --ready` is one.
            for (name, flag) in shown_flags(command).filter(|(name, _)| (&**path, *name) != ("run", "ready"))
            {
                let form = (flag.get_action().takes_values(), flag.get_short());
                let (known, first) = forms.entry(name.to_owned()).or_insert((form, path.clone()));
                assert_eq!(*known, form, "--{name} differs between {first} and {path}");
            }
        }
    }

    #[test]
    fn one_idea_has_one_word() {
        for (path, command) in clients() {
            for (name, flag) in shown_flags(&command) {
                assert!(
                    !OUTDATED.contains(&name) && !OUTDATED.contains(&&*format!("{name}={path}")),
                    "{path} --{name}"
                );
                assert!(flag.get_visible_aliases().is_none_or(|all| all.is_empty()), "{path} --{name}");
                let value = flag.get_value_names().and_then(<[_]>::first).map(|it| it.as_str());
                assert!(name != "from" || value == Some("BACKUP"), "{path}: --from names a backup");
                assert!(
                    name != "follow" || path == "snapshot save",
                    "{path}: --watch keeps a command running"
                );
            }
            let takes_prefix = command.get_positionals().any(|argument| argument.get_id() == "prefix");
            assert!(!takes_prefix || has(&command, "--prefix"), "{path}");
        }
    }

    #[test]
    fn a_command_that_changes_many_keys_has_a_dry_run() {
        for (path, command) in clients() {
            let changes_many =
                ["--yes", "--delete"].iter().any(|flag| has(&command, flag)) || path == "lease revoke";
            assert_eq!(has(&command, "--dry-run"), changes_many, "{path}");
        }
    }

    #[test]
    fn a_command_that_only_reads_keys_can_read_locally() {
        for (path, command) in clients().iter().filter(|(path, _)| path != "bench") {
            let only_reads = (has(command, "--from") && path != "revert")
                || ["watch", "template", "run", "lock"].contains(&&**path);
            assert_eq!(has(command, "--local"), only_reads, "{path}");
        }
    }

    #[test]
    fn a_command_that_stores_a_value_takes_plain_text() {
        for (path, command) in clients() {
            let stores =
                command.get_arguments().any(|it| ["value", "put", "into"].contains(&it.get_id().as_str()));
            assert!(!stores || shown_flags(&command).any(|(name, _)| name == "raw"), "{path}");
        }
    }
}
