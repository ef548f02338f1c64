//! Quotes user input for the command lines that messages suggest.

use std::borrow::Cow;

/// The text as one word of a shell, which the shell does not interpret.
pub fn word(text: &str) -> Cow<'_, str> {
    if !text.contains(char::is_control)
        && let Ok(quoted) = shlex::try_quote(text)
    {
        return quoted;
    }

    // A control character cannot be copied from a screen.
    let escape = |c: char| match c {
        '\'' | '\\' => format!("\\{c}"),
        c if c.is_control() => c.to_string().bytes().map(|byte| format!("\\{byte:03o}")).collect(),
        c => c.to_string(),
    };
    format!("$'{}'", text.chars().map(escape).collect::<String>()).into()
}

/// A flag with its value. After a space, a value such as `-x` would be another flag.
pub fn flag(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("{name}{separator}{}", word(value))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_shell_reads_a_word_as_the_text() {
        for text in ["", "a b", "it's", "a;b", "$(b)`c`", "!*~\\\"", "é\u{9b}1", "a\n'\u{1b}[2J\\"] {
            let word = word(text);
            let output = Command::new("bash").args(["-c", &format!("printf '<%s>' {word}")]).output();
            assert_eq!(output.expect("bash starts").stdout, format!("<{text}>").as_bytes(), "{word}");
            assert!(!word.contains(char::is_control), "{word:?}");
        }
        assert_eq!(
            [flag("--prefix", "config/"), flag("--prefix", "-a/")],
            ["--prefix config/", "--prefix=-a/"]
        );
    }
}
