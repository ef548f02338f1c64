//! Adds the user's connection flags to the commands that a message suggests.
//!
//! Without them, a pasted command would go to another cluster, or to none. For example, after `bellwether put
//! --endpoint db:4000` fails, the hint names `bellwether status --endpoint db:4000`. Some hints come from a node, which
//! cannot know the flags, so they are added where a message is printed.

use std::borrow::Cow;
use std::sync::OnceLock;

use clap::CommandFactory;

use crate::cli::Cli;
use crate::cli::ui::output::shell;

const START: &str = "`bellwether ";

/// The flags that name the user. A command that names another user must not inherit them.
const LOGIN_FLAGS: [&str; 2] = ["--user", "--password-file"];

/// The flags as a shell reads them, each after a space.
#[derive(Default)]
struct Flags {
    all: String,
    without_login: String,
}

static FLAGS: OnceLock<Flags> = OnceLock::new();

/// Remembers the flags of this process. A variable needs no flag, because the next command inherits it, too.
pub(crate) fn set_connection_flags(flags: &[String]) {
    // A command that connects twice does so with the same flags.
    let _ = FLAGS.set(quote(flags));
}

fn quote(flags: &[String]) -> Flags {
    let mut quoted = Flags::default();
    let mut words = flags.iter().peekable();
    while let Some(flag) = words.next() {
        let value = words.next_if(|word| !word.starts_with("--"));
        let text = match value {
            Some(value) => format!(" {flag} {}", shell::word(value)),
            None => format!(" {flag}"),
        };

        quoted.all += &text;
        if !LOGIN_FLAGS.contains(&flag.as_str()) {
            quoted.without_login += &text;
        }
    }
    quoted
}

pub(crate) fn completed(message: &str) -> Cow<'_, str> {
    match FLAGS.get().filter(|flags| !flags.all.is_empty() && message.contains(START)) {
        Some(flags) => with_flags(message, flags).into(),
        None => message.into(),
    }
}

fn with_flags(message: &str, flags: &Flags) -> String {
    let (mut done, mut rest) = (String::new(), message);
    while let Some((before, after)) = rest.split_once(START)
        && let Some((command, after)) = after.split_once('`')
    {
        // Nothing after `--` is a flag.
        let (words, operands) = command.split_at(command.find(" -- ").unwrap_or(command.len()));
        let names_user = words.split(' ').any(|word| word == "--user");
        let added = match lacks_connection(words) {
            false => "",
            true if names_user => &flags.without_login,
            true => &flags.all,
        };
        done += &format!("{before}{START}{words}{added}{operands}`");
        rest = after;
    }
    done + rest
}

/// Whether these words are a command that connects to a cluster, and do not say how.
fn lacks_connection(words: &str) -> bool {
    let program = Cli::command();
    let mut command = &program;
    let mut connects = false;
    for word in words.split(' ') {
        let Some(inner) = command.find_subcommand(word) else { break };
        connects |= inner.get_arguments().any(|argument| argument.get_long() == Some("endpoint"));
        command = inner;
    }
    connects && !words.split(' ').any(|word| ["--endpoint", "--context"].contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_connect_get_the_flags() {
        for (message, expected) in [
            ("`bellwether status` or `bellwether up`", "`bellwether status -e x` or `bellwether up`"),
            ("`bellwether ls -- -a/` lists", "`bellwether ls -e x -- -a/` lists"),
            ("`bellwether alarm disarm`", "`bellwether alarm disarm -e x`"),
            ("`bellwether snapshot restore`", "`bellwether snapshot restore`"),
            ("`bellwether du --endpoint y`, `bellwether du", "`bellwether du --endpoint y`, `bellwether du"),
        ] {
            assert_eq!(with_flags(message, &quote(&["-e", "x"].map(str::to_owned))), expected);
        }
    }

    #[test]
    fn a_command_for_another_user_gets_no_login() {
        let flags = quote(&["-e", "x", "--user", "alice", "--password-file", "al"].map(str::to_owned));
        assert_eq!(with_flags("`bellwether du --user root`", &flags), "`bellwether du --user root -e x`");
        assert_eq!(
            with_flags("`bellwether du`", &flags),
            "`bellwether du -e x --user alice --password-file al`"
        );
    }
}
