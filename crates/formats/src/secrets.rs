//! Finds the secrets in a value, so that previews and errors can end up in the log of a CI job.
//!
//! Nothing marks a secret, so its name decides ([`is_secret_name`]): that of its key, of its field in JSON, or the one
//! before it in a text, as in `sslmode=require password=hunter2`. Private keys and the passwords in URLs are recognised
//! by their own form. In doubt, a value is hidden.

use std::ops::Range;

use bellwether_base::json::{self, MAX_DEPTH, Tokens};
use serde_json::value::RawValue;

/// A word that ends with one of these is a secret's name, as in `PGPASSWORD`. docs/reference/command-line.md has all
/// three lists.
const ENDINGS: &str =
    "password passwd passphrase secret token credential authorization apikey accesskey privatekey secretkey";
/// These count only as whole words, because they also end `bypass` and the like.
const WORDS: &str = "pass pwd pw psk cred";
/// `stripe_key` is a secret, but a key of these kinds is not.
const ORDINARY_KEYS: &str = "public cache primary foreign partition sort routing topology";
const PRIVATE_KEYS: [&str; 4] =
    ["PRIVATE KEY-----", "PRIVATE KEY BLOCK-----", "PuTTY-User-Key-File-", "AGE-SECRET-KEY-"];

/// Whether the value at a path such as `db/password` is named like a secret.
///
/// Any word of the last name counts, as in `secret_key_base`. Of a parent, only the last word does: `db_credentials/`
/// holds secrets, but `token-service/` is a program. So a path that ends with `/` asks about all values below it.
pub fn is_secret_name(path: &str) -> bool {
    let names = Vec::from_iter(path.split('/').map(words));
    let mut previous = "";
    for (place, name) in names.iter().enumerate() {
        for (index, word) in name.iter().enumerate() {
            let is_last = index + 1 == name.len();
            // `api_key` and `api/key` are `apikey`, too.
            let joined = if word == "key" { format!("{previous}key") } else { word.clone() };
            let is_secret = ENDINGS.split(' ').any(|ending| joined.ends_with(ending))
                || WORDS.split(' ').any(|known| known == word)
                || (word == "key"
                    && is_last
                    && index > 0
                    && !ORDINARY_KEYS.split(' ').any(|kind| kind == previous));
            if is_secret && (is_last || place + 1 == names.len()) {
                return true;
            }
            previous = word;
        }
    }
    false
}

/// The words of a name, in small letters and in the singular: `api` and `key` for `apiKeys2`.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    for (c, before) in name.chars().zip(" ".chars().chain(name.chars())) {
        if c.is_ascii_uppercase() && before.is_ascii_lowercase() {
            spaced.push(' ');
        }
        spaced.push(if c.is_ascii_alphabetic() { c.to_ascii_lowercase() } else { ' ' });
    }
    let singular =
        |word: &str| word.strip_suffix('s').filter(|rest| !rest.ends_with('s')).unwrap_or(word).to_owned();
    spaced.split_whitespace().map(singular).collect()
}

/// Whether the whole value of a key is a secret.
pub fn is_secret(key: &str, value: &str) -> bool {
    is_named_like_secret(key, value) && !tells_nothing(value)
}

/// Only the beginning of the value matters: an object makes its name that of a parent.
fn is_named_like_secret(name: &str, value: &str) -> bool {
    if json::has_fields(value) { is_secret_name(&format!("{name}/")) } else { is_secret_name(name) }
}

/// Whether a value is shown under any name. That a password is missing or required is just what a reviewer must see.
pub fn tells_nothing(value: &str) -> bool {
    matches!(value.trim_ascii(), "" | "\"\"" | "null" | "true" | "false" | "[]" | "{}")
}

/// Gets a secret, and returns the text that stands in its place.
type Hide<'a> = dyn FnMut(&str) -> String + 'a;

/// The value without the secrets that are inside it. JSON stays valid. Without any secret, the result equals the value.
pub fn mask(value: &str, hide: &mut Hide<'_>) -> String {
    let Some(json) = serde_json::from_str::<&RawValue>(value).ok().filter(|it| json::depth(it) <= MAX_DEPTH)
    else {
        return replace(value, in_text(value).into_iter().map(|span| (span.clone(), hide(&value[span]))));
    };
    let mut replacements = Vec::new();
    mask_json(&mut Tokens::of(json), hide, &mut replacements);
    let space = value.len() - value.trim_ascii_start().len();
    replace(value, replacements.into_iter().map(|(span, text)| (space + span.start..space + span.end, text)))
}

/// Takes the next value, and adds the JSON for those of its parts that have secrets.
fn mask_json(tokens: &mut Tokens<'_>, hide: &mut Hide<'_>, replacements: &mut Vec<(Range<usize>, String)>) {
    let quoted = |text: String| serde_json::Value::from(text).to_string();
    let start = tokens.offset();
    match tokens.next().expect("valid JSON has whole values") {
        "[" => {
            while json::has_next_part(tokens) {
                mask_json(tokens, hide, replacements);
            }
        }
        "{" => {
            // Kubernetes and many others list variables as `{"name": "DB_PASSWORD", "value": "hunter2"}`.
            let mut label = String::new();
            while json::has_next_part(tokens) {
                let name = json::text_of(tokens.value()).unwrap_or_default();
                tokens.next();
                let start = tokens.offset();
                let is_named = |name| is_named_like_secret(name, tokens.rest());
                if is_named(&name) || (name == "value" && is_named(&label)) {
                    let value = tokens.value();
                    if !tells_nothing(value) {
                        replacements.push((start..start + value.len(), quoted(hide(value))));
                    }
                    continue;
                }
                if matches!(&*name, "name" | "key") && tokens.rest().starts_with('"') {
                    label = tokens.clone().value().to_owned();
                }
                mask_json(tokens, hide, replacements);
            }
        }
        token => {
            let text = json::text_of(token).unwrap_or(token.into());
            let spans = in_text(&text);
            if !spans.is_empty() {
                let masked = replace(&text, spans.into_iter().map(|span| (span.clone(), hide(&text[span]))));
                replacements.push((start..start + token.len(), quoted(masked)));
            }
        }
    }
}

/// The spans must be in order, and must not overlap.
fn replace(text: &str, replacements: impl Iterator<Item = (Range<usize>, String)>) -> String {
    let mut result = String::new();
    let mut end = 0;
    for (span, replacement) in replacements {
        result.extend([&text[end..span.start], &replacement]);
        end = span.end;
    }
    result + &text[end..]
}

/// The secrets in a text, in order.
fn in_text(text: &str) -> Vec<Range<usize>> {
    if PRIVATE_KEYS.iter().any(|mark| text.contains(mark)) {
        return Vec::from_iter(Some(0..text.len()));
    }

    let mut spans: Vec<Range<usize>> = Vec::new();
    for (offset, _) in text.match_indices([':', '=', '>']) {
        if spans.last().is_some_and(|last| offset < last.end) {
            continue;
        }
        let (before, after) = text.split_at(offset);
        let found = password_in_url(after).or_else(|| value_of_secret(before, after));
        spans
            .extend(found.filter(|span| !span.is_empty()).map(|span| offset + span.start..offset + span.end));
    }
    spans
}

/// Finds the password in a text such as `://shop:hunter2@db/`, or Go's `:hunter2@tcp(db)/`.
fn password_in_url(text: &str) -> Option<Range<usize>> {
    let Some(rest) = text.strip_prefix("://") else {
        let password = text.strip_prefix(':')?.split([':', ' ', '\n']).next()?;
        return Some(1..1 + password.find("@tcp(")?);
    };
    // People seldom escape the `/` and `@` in their passwords, so only white space or the next URL ends the search.
    let url = rest.split("://").next()?.split(char::is_whitespace).next()?;
    let (user, password) = url.rsplit_once('@')?.0.split_once(':')?;
    let is_port = password.split_once('/').is_some_and(|(port, _)| port.parse::<u16>().is_ok());
    let start = "://".len() + user.len() + 1;
    (!user.contains('/') && !is_port).then(|| start..start + password.len())
}

/// Finds the value in a text such as `password=hunter2`, `"token": "abc"` or `<password>hunter2`, which is split before
/// its separator. The span is in `after`.
fn value_of_secret(before: &str, after: &str) -> Option<Range<usize>> {
    let before = before.trim_end_matches([' ', '\t', '"', '\'']);
    let lead = before.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "_-.".contains(c));
    let is_separator = match after.as_bytes() {
        // Otherwise `token-service:8080` would be a secret.
        [b':', next, ..] => b" \t\"'\r\n".contains(next),
        [b'>', ..] => lead.ends_with('<'),
        other => other[0] == b'=',
    };
    if !is_separator || !is_secret_name(&before[lead.len()..]) {
        return None;
    }

    // Only in the query of a URL is it certain where a value ends.
    let value = after[1..].trim_start_matches([' ', '\t']);
    let start = after.len() - value.len();
    let ends: &[char] = if lead.ends_with(['?', '&']) { &['&', '\n'] } else { &['\n'] };
    let mut length = value.find(ends).unwrap_or(value.len());

    // In YAML, a value goes on in the lines that are indented further than its name.
    if after.starts_with(':') {
        let indent = |line: &str| line.len() - line.trim_start_matches([' ', '\t']).len();
        let own = indent(lead.rsplit('\n').next().unwrap_or_default());
        let below = value[length..].split('\n').skip(1).take_while(|line| indent(line) > own);
        length += below.map(|line| 1 + line.len()).sum::<usize>();
    }
    Some(start..start + length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_count_by_their_words() {
        let secrets = "password db/PGPASSWORD db.password2 clientSecret secret_key_base STRIPE_API_KEY api/key APP_KEY \
                       tls.key apiKeys X-Auth-Token smtp/pass MYSQL_PWD secrets/db aws_credentials/id AWS_ACCESS_KEY_ID";
        for name in secrets.split(' ') {
            assert!(is_secret_name(name), "{name}");
        }
        let others = "host key keyboard bypass passenger tokenizer secretary author token-service/port cache_key \
                      publicKey key_prefix keys/a password-reset/url";
        for name in others.split(' ') {
            assert!(!is_secret_name(name), "{name}");
        }
        assert!(is_secret("token-service", "1") && !is_secret("token-service", r#"{"port":1}"#));
        assert!(is_secret("password", "0") && !is_secret("password", "null"));
    }

    #[test]
    fn only_the_secrets_leave_a_value() {
        let masked = |value: &str| mask(value, &mut |_| "*".to_owned());
        for (value, expected) in [
            (
                r#" [{"name": "a", "token": 1}, {"secrets": {"a": [1]}}]"#,
                r#" [{"name": "a", "token": "*"}, {"secrets": "*"}]"#,
            ),
            (
                r#"[{"name":"DB_PASSWORD","value":"a"},{"name":"B","value":"b"}]"#,
                r#"[{"name":"DB_PASSWORD","value":"*"},{"name":"B","value":"b"}]"#,
            ),
            (r#"{"a": "amqp:\/\/é:p@s/s@one/,amqp://:2@two"}"#, r#"{"a": "amqp://é:*@one/,amqp://:*@two"}"#),
            ("jdbc:mysql://db:3306/a?password=b&ssl=true", "jdbc:mysql://db:3306/a?password=*&ssl=true"),
            ("shop:a@tcp(db)/shop", "shop:*@tcp(db)/shop"),
            ("host=a password = b c\nport=1", "host=a password = *\nport=1"),
            ("a:\n  token: |\n    b\n    c\n  d: 1", "a:\n  token: *\n  d: 1"),
            (r#"["{\"token\":\"a\"}", "<password>b</password>"]"#, r#"["{\"token\":*", "<password>*"]"#),
            ("\"-----BEGIN EC PRIVATE KEY-----\\nYQ==\"", "\"*\""),
        ] {
            assert_eq!(masked(value), expected);
        }

        for value in [
            "http://token-service:8080/users/@me",
            "ssh://git@example.org:22/a",
            "image:1@sha256:ab",
            "-----BEGIN CERTIFICATE-----\nYQ==",
            r#"{"password": null, "tokens": [], "n": 1.10, "s": "\u00e9\ud800"}"#,
        ] {
            assert_eq!(masked(value), value);
        }
    }
}
