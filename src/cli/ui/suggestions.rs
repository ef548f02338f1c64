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

/// The flags as a shell reads them, each after a space.
static FLAGS: OnceLock<String> = OnceLock::new();

/// Remembers the flags of this process. A variable needs no flag, because the next command inherits it, too.
pub fn set_connection_flags(flags: &[String]) {
    let mut text = String::new();
    let mut words = flags.iter().peekable();
    while let Some(flag) = words.next() {
        let value = words.next_if(|word| !word.starts_with("--"));
        let variable =
            format!("BELLWETHER_{}", flag.trim_start_matches('-').replace('-', "_").to_uppercase());
        match value {
            Some(value) if std::env::var(variable).as_ref() == Ok(value) => {}
            Some(value) => text += &format!(" {flag} {}", shell::word(value)),
            None => text += &format!(" {flag}"),
        }
    }
    // A command that connects twice does so with the same flags.
    let _ = FLAGS.set(text);
}

pub fn completed(message: &str) -> Cow<'_, str> {
    match FLAGS.get().filter(|flags| !flags.is_empty() && message.contains(START)) {
        Some(flags) => with_flags(message, flags).into(),
        None => message.into(),
    }
}

fn with_flags(message: &str, flags: &str) -> String {
    let (mut done, mut rest) = (String::new(), message);
    while let Some((before, after)) = rest.split_once(START)
        && let Some((command, after)) = after.split_once('`')
    {
        // Nothing after `--` is a flag.
        let (words, operands) = command.split_at(command.find(" -- ").unwrap_or(command.len()));
        let added = if lacks_connection(words) { flags } else { "" };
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
    connects && !words.split(' ').any(|word| ["--endpoint", "--context", "--user"].contains(&word))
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
            assert_eq!(with_flags(message, " -e x"), expected);
        }
    }
}
