//! Refuses a file that is not its content yet, because it is still encrypted, or in the middle of a merge.
//!
//! Many of these files are valid: sops keeps the names and the syntax, and almost any line is a property. A release
//! would then replace the real keys.

use super::{Entry, FileFormat, with_line_feeds};

const DECRYPT: &str = "use a decrypted copy outside the repository";
/// How a file begins, with the tool that has encrypted it as a whole.
const ENVELOPES: [(&str, &str); 3] = [
    ("$ANSIBLE_VAULT;", "ansible-vault"),
    ("-----BEGIN AGE ENCRYPTED FILE-----", "age"),
    ("-----BEGIN PGP MESSAGE-----", "PGP"),
];
const CONFLICT_MARKERS: [&str; 3] = ["<<<<<<<", "|||||||", ">>>>>>>"];
const SOPS_VALUE: &str = "ENC[AES256_GCM,data:";

/// The checks that need no parser.
pub(crate) fn refuse_text(format: FileFormat, text: &str) -> Result<(), String> {
    if let Some((_, tool)) = ENVELOPES.iter().find(|(start, _)| text.trim_start().starts_with(start)) {
        return Err(format!("the file is encrypted with {tool}; {DECRYPT}"));
    }

    let is_marker = |line: &str| {
        let word = line.split(' ').next().unwrap_or_default();
        // Elsewhere this one is a syntax error, or underlines a heading inside a string.
        CONFLICT_MARKERS.contains(&word) || (format == FileFormat::Properties && word == "=======")
    };
    match with_line_feeds(text).lines().position(is_marker) {
        Some(index) => {
            Err(format!("line {}: this is one of git's conflict markers; finish the merge first", index + 1))
        }
        None => Ok(()),
    }
}

/// `entries` is `None` if the file has a syntax error. A value that only quotes such a file is no reason to refuse.
pub(crate) fn refuse_sops(text: &str, entries: Option<&[Entry]>) -> Result<(), String> {
    let is_encrypted = |Entry { key, value, .. }: &Entry| {
        let json = value.to_json().0;
        // sops wraps a format that it does not know in JSON, whose lines then look like properties.
        let is_metadata = matches!(key.as_str(), "sops" | "\"mac\"") && json.contains(SOPS_VALUE);
        is_metadata || json.strip_prefix('"').is_some_and(|text| text.starts_with(SOPS_VALUE))
    };
    if text.contains(SOPS_VALUE) && entries.is_none_or(|entries| entries.iter().any(is_encrypted)) {
        return Err(format!("the file is encrypted with sops; {DECRYPT}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use crate::FileFormat::{self, Env, Json, Properties, Toml, Yaml};
    use crate::{Objects, read};

    const VALUE: &str = "ENC[AES256_GCM,data:YQ==,iv:Yg==,tag:Yw==,type:str]";

    #[track_caller]
    fn assert_refused(format: FileFormat, text: &str, cause: &str) {
        for objects in [Objects::Split, Objects::Whole] {
            let why = read(format, text, objects).expect_err(text).to_string();
            assert!(why.contains(cause), "{format:?}: {why}");
        }
    }

    #[test]
    fn the_cause_is_named_in_every_format() {
        for &format in FileFormat::value_variants() {
            assert_refused(format, "$ANSIBLE_VAULT;1.1;AES256\r\n6231\r\n3365\r\n", "ansible-vault");
            assert_refused(
                format,
                "\n<<<<<<< HEAD\na=1\n=======\nb=2\n>>>>>>> main\n",
                "line 2: this is one of git's",
            );
        }
        assert_refused(Properties, "a=1\r=======\rb=2", "line 2: this is one of git's");
        assert_refused(Yaml, "a: !vault |\n  $ANSIBLE_VAULT;1.1;AES256\n  6231\n", "ansible-vault");

        let wrapped =
            format!("{{\n\t\"data\": \"{VALUE}\",\n\t\"sops\": {{\n\t\t\"mac\": \"{VALUE}\"\n\t}}}}");
        for format in [Json, Yaml, Toml, Properties, Env] {
            assert_refused(format, &wrapped, "sops");
        }
        assert_refused(Yaml, &format!("a:\n  - {VALUE}\nsops:\n  mac: {VALUE}\n"), "sops");
        assert_refused(Env, &format!("A={VALUE}\nsops_mac={VALUE}\n"), "sops");
    }

    #[test]
    fn a_file_that_only_mentions_such_things_is_read() {
        for (format, text) in [
            (Yaml, &*format!("# {VALUE}\nsops: {{version: 3}}\nhelp: |\n  a: {VALUE}\n  <<<<<<< HEAD\n")),
            (Toml, "motd = '''\nWelcome\n=======\n<<<<<<<<<<\n'''\n"),
            (Properties, "header=$ANSIBLE_VAULT;1.1\n#=======\npassword=ENC(YQ==)"),
        ] {
            assert!(read(format, text, Objects::Split).is_ok(), "{text}");
        }
    }
}
