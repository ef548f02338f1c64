//! Translates between words as a shell shows them and the names that they stand for.
//!
//! Keys are untrusted input, so a completion must never put something on the command line that the shell would run. The
//! user types `get with\ s`; the key `with space` matches; and bash must insert `with\ space`.
//!
//! zsh and fish quote what they insert, so only the typed word needs unquoting. bash inserts any text as it is, and
//! splits words at `:` and `=`, so its script passes the whole line, and this module does both.

use std::env;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use clap_complete::env::{self as clap_env, EnvCompleter, Shells};

pub(crate) const SHELLS: Shells<'static> = Shells(&[
    &Bash,
    &clap_env::Elvish,
    &Unquoting(&clap_env::Fish, Dialect::Fish),
    &clap_env::Powershell,
    &Unquoting(&clap_env::Zsh, Dialect::Posix),
]);

/// The line up to the cursor, and the end of it that bash will replace.
const LINE: &str = "_BELLWETHER_LINE";
const REPLACED: &str = "_BELLWETHER_REPLACED";

const BASH_SCRIPT: &str = r#"_bellwether() {
    local word
    COMPREPLY=()
    while IFS= read -r word; do
        COMPREPLY+=("$word")
    done < <(_BELLWETHER_LINE=${COMP_LINE:0:COMP_POINT} _BELLWETHER_REPLACED=$2 COMPLETE=bash bellwether -- bellwether)
    if [[ ${COMPREPLY-} != *[=/:] ]]; then
        compopt +o nospace 2>/dev/null
    fi
    return 0
}
complete -o nospace -o bashdefault -o nosort -F _bellwether bellwether 2>/dev/null \
    || complete -o nospace -o bashdefault -F _bellwether bellwether
"#;

/// Whether a name gets quotes on its way into the command line.
static IS_QUOTED: AtomicBool = AtomicBool::new(false);

/// Notes which shell asks. This must happen first, because clap removes the variable.
pub(crate) fn recognize() {
    let is_quoted = matches!(env::var(super::VARIABLE).as_deref(), Ok("bash" | "zsh" | "fish" | "elvish"));
    IS_QUOTED.store(is_quoted, Ordering::Relaxed);
}

/// Whether the shell that asks can insert this name safely.
pub(crate) fn can_insert(name: &str) -> bool {
    let is_quoted = IS_QUOTED.load(Ordering::Relaxed);
    // Line ends separate the candidates, a terminal would obey other control characters, and `-` begins a flag.
    // zsh and fish insert a leading `~` or `=` as it is, and then expand it to a path.
    !name.contains(char::is_control)
        && !name.starts_with(['-', '~', '='])
        && (is_quoted || name.chars().all(is_plain))
}

fn is_plain(c: char) -> bool {
    c.is_alphanumeric() || "_-./:+=".contains(c)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Dialect {
    Posix,
    /// Has escapes also between single quotes.
    Fish,
}

/// The beginning of a command line, without its quotes.
#[derive(Debug, PartialEq, Eq)]
struct Typed {
    /// The words before the last one.
    words: Vec<String>,
    last: String,
    /// The quote that is still open.
    quote: Option<char>,
}

impl Typed {
    fn of(line: &str, dialect: Dialect) -> Self {
        let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
        let mut chars = line.chars().peekable();
        while let Some(c) = chars.next() {
            if quote.is_none() && c.is_ascii_whitespace() {
                words.extend(word.take());
                continue;
            }
            let is_escaped = |next: &char| match quote {
                None => true,
                Some('"') => "\"\\$`".contains(*next),
                Some(_) => dialect == Dialect::Fish && "'\\".contains(*next),
            };
            let word = word.get_or_insert_default();
            match c {
                '\\' if chars.peek().map_or(quote != Some('\''), is_escaped) => word.extend(chars.next()),
                '\'' | '"' if quote.is_none() => quote = Some(c),
                c if quote == Some(c) => quote = None,
                c => word.push(c),
            }
        }
        Self { words, last: word.unwrap_or_default(), quote }
    }
}

/// The text as bash must insert it after this open quote.
fn escaped(text: &str, quote: Option<char>) -> String {
    let escape = |c: char| match (quote, c) {
        (None, c) if !is_plain(c) => format!("\\{c}"),
        (Some('\''), '\'') => "'\\''".to_owned(),
        (Some('"'), '"' | '\\' | '$' | '`') => format!("\\{c}"),
        (Some('"'), '!') => "\"\\!\"".to_owned(),
        (_, c) => c.to_string(),
    };
    let mut text: String = text.chars().map(escape).collect();

    // Readline takes a quote at the beginning for the open one, and a quote at the end for the closing one.
    if let Some(quote) = quote {
        if text.ends_with(quote) {
            text.push(quote);
        }
        if text.starts_with(quote) {
            text.insert(0, quote);
        }
    }
    text
}

struct Bash;

impl EnvCompleter for Bash {
    fn name(&self) -> &'static str {
        clap_env::Bash.name()
    }

    fn is(&self, name: &str) -> bool {
        clap_env::Bash.is(name)
    }

    fn write_registration(&self, _: &str, _: &str, _: &str, _: &str, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(BASH_SCRIPT.as_bytes())
    }

    fn write_complete(
        &self,
        command: &mut clap::Command,
        _: Vec<OsString>,
        dir: Option<&Path>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let (Ok(line), Ok(replaced)) = (env::var(LINE), env::var(REPLACED)) else {
            // Without the line, no name can be quoted safely.
            return Ok(());
        };
        // `$'` begins a third kind of quotes, with other rules.
        let Some(kept) = line.strip_suffix(&replaced).filter(|kept| !kept.ends_with("$'")) else {
            return Ok(());
        };
        let (typed, kept) = (Typed::of(&line, Dialect::Posix), Typed::of(kept, Dialect::Posix));

        let index = typed.words.len();
        let words = typed.words.into_iter().chain([typed.last]).map(OsString::from).collect();
        // An error means that nothing fits.
        for candidate in clap_complete::engine::complete(command, words, index, dir).unwrap_or_default() {
            let name = candidate.get_value().to_str().filter(|name| !name.contains(char::is_control));
            let Some(rest) = name.and_then(|name| name.strip_prefix(&kept.last)) else { continue };
            // The shell is to expand a home directory that the user has typed.
            let home = if replaced.starts_with("~/") && rest.starts_with("~/") { "~/" } else { "" };
            writeln!(out, "{home}{}", escaped(&rest[home.len()..], kept.quote))?;
        }
        Ok(())
    }
}

/// A shell that passes the last word with its quotes.
struct Unquoting(&'static (dyn EnvCompleter + Sync), Dialect);

impl EnvCompleter for Unquoting {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn is(&self, name: &str) -> bool {
        self.0.is(name)
    }

    fn write_registration(
        &self,
        var: &str,
        name: &str,
        bin: &str,
        completer: &str,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        self.0.write_registration(var, name, bin, completer, out)
    }

    fn write_complete(
        &self,
        command: &mut clap::Command,
        words: Vec<OsString>,
        dir: Option<&Path>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let unquoted =
            |word: OsString| word.to_str().map_or(word.clone(), |word| Typed::of(word, self.1).last.into());
        self.0.write_complete(command, words.into_iter().map(unquoted).collect(), dir, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_may_end_in_the_middle_of_a_word() {
        for (line, last, quote) in [
            ("b get ", "", None),
            ("b  'get' a\\ b", "a b", None),
            ("b get a\\", "a", None),
            ("b get a:'b \\", "a:b \\", Some('\'')),
            ("b get \"a\\\"\\b'", "a\"\\b'", Some('"')),
        ] {
            let words = vec!["b".to_owned(), "get".to_owned()];
            assert_eq!(Typed::of(line, Dialect::Posix), Typed { words, last: last.to_owned(), quote });
        }
        assert_eq!(Typed::of("'it\\'s", Dialect::Fish).last, "it's");
    }
}
