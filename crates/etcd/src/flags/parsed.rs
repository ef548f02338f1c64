//! Reads the flags of etcd as etcd does: from the command line and from variables such as `ETCD_NAME`, or from
//! one YAML file, which then replaces both, except for `--version` and `--dry-run`.

use std::collections::BTreeMap;
use std::path::Path;

use super::go;
use super::table::{self, Effect, Flag};

/// Reads the fields of a YAML file: the key of each, and its value as text. A list is JSON.
pub type ReadYaml = fn(&Path) -> Result<Vec<(String, String)>, String>;

/// The prefix of the variables.
const PREFIX: &str = "ETCD_";

/// The flags that keep the node from starting. They say what to do with the settings, so no file replaces them.
const ACTIONS: [&str; 2] = ["version", "dry-run"];

/// A flag that the user has set.
#[derive(Debug)]
pub struct FlagValue {
    pub value: String,
    /// The flag as the user spelled it, for messages: `--name`, `ETCD_NAME`, or `name in etcd.yaml`.
    pub form: String,
}

/// All flags that the user has set, from any source.
#[derive(Debug, Default)]
pub struct ParsedFlags {
    values: BTreeMap<&'static str, FlagValue>,
    /// True if the flags are from a file.
    pub is_file: bool,
    /// Each invalid flag as the user spelled it, and the reason.
    pub problems: Vec<(String, String)>,
    /// Names that etcd does not know, and therefore ignores.
    pub unknown: Vec<String>,
}

/// The flag of a variable, if there is one. etcd, too, ignores `ETCD_VERSION`, which many images have.
pub fn flag_of(variable: &str) -> Option<Flag> {
    let flag = table::find(&variable.strip_prefix(PREFIX)?.to_lowercase().replace('_', "-"));
    flag.filter(|flag| flag.name != "version")
}

impl ParsedFlags {
    pub fn read(
        arguments: &[String],
        variables: impl Iterator<Item = (String, String)>,
        read_yaml: ReadYaml,
    ) -> Self {
        let mut parsed = Self::default();
        parsed.add_arguments(arguments);
        let variables: Vec<_> = variables.filter(|(name, _)| name.starts_with(PREFIX)).collect();
        let variable = variables.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE").map(|(_, file)| file);
        let file = parsed.get("config-file").map(|given| &given.value).or(variable).cloned();
        let Some(file) = file.filter(|file| !file.is_empty()) else {
            variables.into_iter().for_each(|(name, value)| parsed.add_variable(name, &value));
            return parsed;
        };

        let is_action = |name: &str| flag_of(name).is_some_and(|flag| ACTIONS.contains(&flag.name));
        let actions = variables.into_iter().filter(|(name, _)| is_action(name));
        actions.for_each(|(name, value)| parsed.add_variable(name, &value));
        let mut of_file = Self::of_file(Path::new(&file), read_yaml);
        let is_asked = |(name, given): &(&str, FlagValue)| ACTIONS.contains(name) && given.value == "true";
        of_file.values.extend(parsed.values.into_iter().filter(is_asked));
        // An argument that cannot be read may hide `--dry-run`.
        of_file.problems.extend(parsed.problems);
        of_file
    }

    /// A flag that the user has set to something.
    pub fn get(&self, name: &str) -> Option<&FlagValue> {
        self.values.get(name)
    }

    pub fn all(&self) -> impl Iterator<Item = (Flag, &FlagValue)> {
        self.values.iter().filter_map(|(name, given)| Some((table::find(name)?, given)))
    }

    /// The flag's value, or etcd's default.
    pub fn text(&self, name: &str) -> &str {
        let default = || table::find(name).map_or("", |flag| flag.default);
        self.get(name).map_or_else(default, |given| given.value.as_str())
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    /// The flag as the user spelled it.
    pub fn form(&self, name: &str) -> String {
        self.get(name).map_or_else(|| format!("--{name}"), |given| given.form.clone())
    }

    fn add(&mut self, flag: &Flag, value: &str, form: String) {
        let is_argument = form.starts_with("--");
        if value.is_empty() && !(is_argument && ACTIONS.contains(&flag.name)) {
            return;
        }
        let value = match (flag.is_switch(), go::boolean(value)) {
            // A leftover such as `ETCD_DEBUG=yes`, which etcd 3.7 does not read.
            (true, None) if !is_argument && matches!(flag.effect, Effect::Ignored(_)) => value.to_owned(),
            (true, None) => {
                return self.problems.push((form, format!("{value:?} is neither true nor false")));
            }
            (true, Some(value)) => value.to_string(),
            (false, _) => value.to_owned(),
        };
        self.values.insert(flag.name, FlagValue { value, form });
    }

    /// Go's flags begin with one dash or two. The value follows after `=` or as the next argument. A switch
    /// alone means `true`.
    fn add_arguments(&mut self, arguments: &[String]) {
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            let text = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-')).unwrap_or_default();
            let (name, value) =
                text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
            let Some(flag) = table::find(name) else {
                // The next argument may be the value of this one.
                return self.problems.push((argument.clone(), "etcd 3.7 has no such flag".to_owned()));
            };
            let value = match value {
                None if flag.is_switch() => Some("true"),
                None => rest.next().map(String::as_str),
                value => value,
            };
            match value {
                Some(value) => self.add(&flag, value, format!("--{name}")),
                None => self.problems.push((argument.clone(), "the value is missing".to_owned())),
            }
        }
    }

    fn add_variable(&mut self, name: String, value: &str) {
        match flag_of(&name) {
            Some(flag) if self.get(flag.name).is_some() => {}
            Some(flag) => self.add(&flag, value, name),
            None => self.unknown.push(name),
        }
    }

    fn of_file(path: &Path, read_yaml: ReadYaml) -> Self {
        let mut parsed = Self { is_file: true, ..Self::default() };
        match read_yaml(path) {
            Ok(fields) => fields.into_iter().for_each(|(key, value)| parsed.add_field(path, key, value)),
            Err(why) => parsed.problems.push((path.display().to_string(), why)),
        }
        parsed
    }

    /// The key of a field in a section contains the section: `peer-transport-security/cert-file`.
    fn add_field(&mut self, path: &Path, key: String, value: String) {
        let form = format!("{key} in {}", path.display());
        let list: Option<Vec<String>> = serde_json::from_str(&value).ok();
        let value = list.map_or(value, |list| list.join(","));
        let flag = key
            .split_once('/')
            .map_or_else(|| Some(key.clone()), |(section, name)| in_section(section, name));
        match flag.and_then(|flag| table::find(&flag)) {
            _ if value == "null" => {}
            // In a file, Go reads durations as nanoseconds.
            Some(flag) if flag.is_duration() && value.bytes().all(|byte| byte.is_ascii_digit()) => {
                self.add(&flag, &format!("{value}ns"), form);
            }
            Some(flag) => self.add(&flag, &value, form),
            None => self.unknown.push(form),
        }
    }
}

/// The flag that does the same as a field in a section of the file.
fn in_section(section: &str, name: &str) -> Option<String> {
    let is_allowed = name.starts_with("allowed-");
    match section {
        "client-transport-security" if is_allowed => Some("client-cert-allowed-hostname".to_owned()),
        "client-transport-security" => Some(name.to_owned()),
        "peer-transport-security" if is_allowed => Some(format!("peer-cert-{name}")),
        "peer-transport-security" => Some(format!("peer-{name}")),
        "socket-options" => Some(format!("socket-{name}")),
        "discovery-config" => Some(format!("discovery-{name}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(arguments: &[&str], variables: &[(&str, &str)]) -> ParsedFlags {
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        ParsedFlags::read(&arguments, variables.iter().map(own), |_| Ok(Vec::new()))
    }

    #[test]
    fn flags_have_go_s_forms() {
        let parsed = read(&["-name", "a", "--client-cert-auth", "--pre-vote=f", "--cors=*", "--name=b"], &[]);
        let values = ["name", "client-cert-auth", "pre-vote", "cors"].map(|name| parsed.text(name));
        assert_eq!(values, ["b", "true", "false", "*"]);
        assert_eq!((parsed.text("election-timeout"), parsed.form("name")), ("1000", "--name".to_owned()));
        for bad in [&["name"][..], &["--no-such-flag", "x"], &["--name"], &["--auto-tls=maybe"], &["--"]] {
            assert_eq!(read(bad, &[]).problems.len(), 1, "{bad:?}");
        }
    }

    #[test]
    fn a_flag_wins_over_its_variable() {
        let variables =
            [("ETCD_NAME", "b"), ("ETCD_SNAPSHOT_COUNT", "7"), ("ETCD_ON_K8S", "yes"), ("NAME", "c")];
        let parsed = read(&["--name=a", "--experimental-corrupt-check-time=1m"], &variables);
        let values = ["name", "snapshot-count", "corrupt-check-time"].map(|name| parsed.text(name));
        assert_eq!(values, ["a", "7", "1m"]);
        assert_eq!(parsed.unknown, ["ETCD_ON_K8S"]);
    }
}
