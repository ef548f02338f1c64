//! Finds the secrets in a value, so that previews and errors can end up in the log of a CI job.
//!
//! Nothing marks a secret, so its name decides ([`is_secret_name`]): that of its key, of its field in JSON, or the one
//! before it in a text, as in `sslmode=require password=hunter2`. Private keys and the passwords in URLs are recognised
//! by their own form. In doubt, a value is hidden.

use std::ops::Range;

use base64::prelude::{BASE64_STANDARD, Engine};
use bellwether_base::json::{self, MAX_DEPTH, Tokens};
use serde_json::value::RawValue;

/// A word that ends with one of these is a secret's name, as in `PGPASSWORD`. docs/reference/command-line.md has all
/// four lists.
const ENDINGS: &str = "password passwd passphrase pass pwd pw psk secret token credential cred authorization apikey \
                       accesskey privatekey secretkey encryptionkey signingkey masterkey";
const ORDINARY_WORDS: &str = "bypass compass";
/// These count only at the end of a value's own name: `redis_auth` is a secret, but `auth_mode` and `auth/` are not.
const LAST_WORDS: &str = "auth salt sig";
/// `stripe_key` is a secret, but a key of these kinds is not.
const ORDINARY_KEYS: &str = "public cache primary foreign partition sort routing topology";
const MIN_TOKEN_BYTES: usize = 20;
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
            let (is_last, is_own) = (index + 1 == name.len(), place + 1 == names.len());
            let is_in = |list: &str, word: &str| list.split(' ').any(|known| known == word);
            // `api_key` and `api/key` are `apikey`, too.
            let joined = if word == "key" { format!("{previous}key") } else { word.clone() };
            // `key_prefix` and `keys/` are no keys of anything. Nor is `app/key`, whose parent is only the folder.
            let is_of_previous = index > 0 || (is_own && is_last && place > 1);
            let is_secret = (ENDINGS.split(' ').any(|ending| joined.ends_with(ending))
                && !is_in(ORDINARY_WORDS, word))
                || (is_own && is_last && is_in(LAST_WORDS, word))
                || (word == "key" && is_of_previous && !is_in(ORDINARY_KEYS, previous));
            if is_secret && (is_last || is_own) {
                return true;
            }
            previous = word;
        }
    }
    false
}

/// The words of a name, in small letters and in the singular: `api` and `key` for `APIKeys2`.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let afters = name.chars().skip(1).chain([' ']);
    for ((c, before), after) in name.chars().zip(" ".chars().chain(name.chars())).zip(afters) {
        // The `s` of `PSKs` begins no word.
        let is_capitalized = after.is_ascii_lowercase() && after != 's';
        if c.is_ascii_uppercase() && (before.is_ascii_lowercase() || is_capitalized) {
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
    let start = tokens.offset();
    match tokens.next().expect("valid JSON has whole values") {
        "[" => {
            // The arguments of a command, as in `["--password", "hunter2"]`.
            let mut flag = None;
            while json::has_next_part(tokens) {
                let next_flag = tokens.rest().starts_with("\"-").then(|| tokens.clone().value());
                match flag
                    .filter(|flag: &&str| next_flag.is_none() && !flag.contains('=') && is_secret_name(flag))
                {
                    Some(_) => hide_whole(tokens, hide, replacements),
                    None => mask_json(tokens, hide, replacements),
                }
                flag = next_flag;
            }
        }
        "{" => mask_object(tokens, hide, replacements),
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

/// Like [`mask_json`], after the opening brace.
fn mask_object(tokens: &mut Tokens<'_>, hide: &mut Hide<'_>, replacements: &mut Vec<(Range<usize>, String)>) {
    // Kubernetes and many others list variables as `{"name": "DB_PASSWORD", "value": "hunter2"}`, in any order.
    let (mut labels, mut labelled) = (Vec::new(), Vec::new());
    while json::has_next_part(tokens) {
        let name = json::text_of(tokens.value()).unwrap_or_default();
        tokens.next();
        let (value, first) = (tokens.clone(), replacements.len());
        let role = words(&name).pop().unwrap_or_default();

        let is_label = matches!(&*role, "name" | "key") && value.rest().starts_with('"');
        labels.extend(is_label.then(|| value.clone().value()));
        match is_named_like_secret(&name, value.rest()) {
            true => hide_whole(tokens, hide, replacements),
            false => mask_json(tokens, hide, replacements),
        }
        if role == "value" {
            labelled.push((value, first..replacements.len()));
        }
    }

    if labels.into_iter().any(is_secret_name) {
        // From the end, so that the positions of the earlier ones stay valid.
        for (mut value, inside) in labelled.into_iter().rev() {
            let mut whole = Vec::new();
            hide_whole(&mut value, hide, &mut whole);
            replacements.splice(inside, whole);
        }
    }
}

fn hide_whole(tokens: &mut Tokens<'_>, hide: &mut Hide<'_>, replacements: &mut Vec<(Range<usize>, String)>) {
    let (start, value) = (tokens.offset(), tokens.value());
    if !tells_nothing(value) {
        replacements.push((start..start + value.len(), quoted(hide(value))));
    }
}

fn quoted(text: String) -> String {
    serde_json::Value::from(text).to_string()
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
    if has_private_key(text) {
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

/// Kubernetes has its keys in base64, where `-----BEGIN` looks like this.
fn has_private_key(text: &str) -> bool {
    let has_mark = |text: &str| PRIVATE_KEYS.iter().any(|mark| text.contains(mark));
    let first_line = |(start, _)| BASE64_STANDARD.decode(text.as_bytes().get(start..start + 52)?).ok();
    has_mark(text)
        || text
            .match_indices("LS0tLS1CRUdJT")
            .filter_map(first_line)
            .any(|line| has_mark(&String::from_utf8_lossy(&line)))
}

/// Finds the password in a text such as `://shop:hunter2@db/`, Go's `:hunter2@tcp(db)/` or Oracle's `:thin:shop/hunter2@db`.
fn password_in_url(text: &str) -> Option<Range<usize>> {
    let Some(rest) = text.strip_prefix("://") else {
        if let Some(rest) = text.strip_prefix(":thin:") {
            let (user, password) =
                rest.split([':', ' ', '\n']).next()?.rsplit_once('@')?.0.split_once('/')?;
            let start = ":thin:".len() + user.len() + 1;
            return Some(start..start + password.len());
        }
        let password = text.strip_prefix(':')?.split([':', ' ', '\n']).next()?;
        return Some(1..1 + password.find("@tcp(").or_else(|| password.find("@unix("))?);
    };
    // People seldom escape the `/` and `@` in their passwords, so only white space or the next URL ends the search.
    let url = rest.split("://").next()?.split(char::is_whitespace).next()?;
    let login = url.rsplit_once('@')?.0;
    let Some((user, password)) = login.split_once(':') else {
        // GitHub and Sentry take a token in the place of the user.
        return (login.len() >= MIN_TOKEN_BYTES && !login.contains(['/', '?', '#']))
            .then(|| "://".len().."://".len() + login.len());
    };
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

    let value = after[1..].trim_start_matches([' ', '\t']);
    let start = after.len() - value.len();
    let mut length = match after.as_bytes()[0] {
        _ if lead.ends_with(['?', '&']) => value.find(['&', '\n']),
        b'=' => end_of_assignment(value),
        _ => value.find('\n'),
    }
    .unwrap_or(value.len());

    // In YAML, a value goes on in the lines that are indented further than its name.
    if after.starts_with(':') {
        let indent = |line: &str| line.len() - line.trim_start_matches([' ', '\t']).len();
        let own = indent(lead.rsplit('\n').next().unwrap_or_default());
        let below = value[length..].split('\n').skip(1).take_while(|line| indent(line) > own);
        length += below.map(|line| 1 + line.len()).sum::<usize>();
    }
    Some(start..start + length)
}

/// A password may contain spaces, so it ends only with its line, or before the next setting, as in `a host=b`,
/// `a;User Id=b` and `a -Xmx1g`. A reviewer must see changes of those.
fn end_of_assignment(value: &str) -> Option<usize> {
    let opening = value.chars().next().filter(|c| "\"'{".contains(*c));
    let mut awaited = opening.map(|c| if c == '{' { '}' } else { c });
    let mut before = ' ';
    for (offset, c) in value.char_indices() {
        let rest = &value[offset + c.len_utf8()..];
        let is_in_name = |it: char| it.is_ascii_alphabetic() || "_.".contains(it) || (it == ' ' && c == ';');
        // The padding of `Basic dXNlcg==` assigns nothing.
        let assigned = || rest.trim_start_matches(is_in_name).strip_prefix('=');
        let names_next = || {
            rest.starts_with(is_in_name)
                && assigned()
                    .is_some_and(|it| it.starts_with(|c: char| !c.is_whitespace() && !"=,;".contains(c)))
        };
        let ends = match c {
            '\n' => true,
            ' ' | ';' if awaited.is_none() => names_next() || (c == ' ' && rest.starts_with('-')),
            _ => false,
        };
        if ends {
            return Some(offset);
        }
        awaited = awaited.filter(|closing| *closing != c || offset == 0 || before == '\\');
        before = c;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_count_by_their_words() {
        let secrets = "password db/PGPASSWORD db.password2 clientSecret secret_key_base STRIPE_API_KEY api/key APP_KEY \
                       tls.key apiKeys X-Auth-Token smtp/pass MYSQL_PWD secrets/db aws_credentials/id AWS_ACCESS_KEY_ID \
                       app/stripe/key JWTKey DBPwd PSKs DBPASS bindpw STRIPE_KEY_LIVE REDIS_AUTH";
        for name in secrets.split(' ') {
            assert!(is_secret_name(name), "{name}");
        }
        let others = "host key keyboard bypass passenger tokenizer secretary author token-service/port cache_key \
                      publicKey key_prefix keys/a password-reset/url app/keys/a app/key a/cache/key auth/mode auth_mode";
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
            (
                r#"[{"Value":"a://b:c@d","Name":"PW"},{"value":1,"key":"a"}]"#,
                r#"[{"Value":"*","Name":"PW"},{"value":1,"key":"a"}]"#,
            ),
            (r#"["--password","a","--no-pass","-v","b"]"#, r#"["--password","*","--no-pass","-v","b"]"#),
            ("https://0123456789abcdef0123@host/1", "https://*@host/1"),
            ("jdbc:oracle:thin:shop/a@db:1521", "jdbc:oracle:thin:shop/*@db:1521"),
            ("password=a b host=c pwd='d \\' e=f' port=1", "password=* host=c pwd=* port=1"),
            ("Password=a;b;User Id=c;Pwd={d;e=f};g=h", "Password=*;User Id=c;Pwd=*;g=h"),
            ("Authorization=Basic dXNlcg==\ntoken=Bearer abc=,a=b", "Authorization=*\ntoken=*"),
            (r#"{"name":"PW","value":"a","oldValue":"b"}"#, r#"{"name":"PW","value":"*","oldValue":"*"}"#),
            ("-Ddb.password=a -Xmx1g", "-Ddb.password=* -Xmx1g"),
            (&BASE64_STANDARD.encode("-----BEGIN ENCRYPTED PRIVATE KEY-----\nYQ=="), "*"),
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
            "https://shop@example.org/a",
            "https://example.org?contact=somebody@example.org",
            &BASE64_STANDARD.encode("-----BEGIN CERTIFICATE-----\nYWJjZGVmZ2hpamts"),
            "-----BEGIN CERTIFICATE-----\nYQ==",
            r#"{"password": null, "tokens": [], "n": 1.10, "s": "\u00e9\ud800"}"#,
        ] {
            assert_eq!(masked(value), value);
        }
    }
}
