//! The sources of settings: flags, environment variables and a file.
//!
//! [`Settings`] describes each setting once, for clap. The text that users write is first collected and then
//! checked by the same description, so that one message reports everything that is wrong:
//!
//! 1. [`WrittenSettings`] takes the flags of a command line as text.
//! 2. [`WrittenSettings::add_environment`] adds the variables `BELLWETHER_<SETTING>`. It refuses a variable
//!    with this prefix that is not a setting.
//! 3. [`WrittenSettings::add_file`] adds the TOML file that `--config` names.
//! 4. [`WrittenSettings::resolve`] checks every value, and then all values together.
//!
//! A flag overrides a variable, a variable overrides the file, and the file overrides the default.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::builder::{PossibleValue, Resettable, TypedValueParser, ValueParser};
use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::sections::section;
use super::validate::Problem;
use super::{ChosenBy, Config, Problems, Settings};

/// The prefix of every setting's environment variable.
const PREFIX: &str = "BELLWETHER_";
/// The prefix of the variables in which the image and the systemd unit set their defaults. The
/// settings of a user override them, even those in the file.
const PACKAGED_PREFIX: &str = "BELLWETHER_DEFAULT_";
/// Variables that also work without the prefix: the three of the course chapter, and those of a node's data
/// and address.
const UNPREFIXED: [&str; 6] = ["NODE_ID", "PORT", "PEERS", "DATA_DIR", "LISTEN", "ADVERTISE_URL"];
/// Variables that other commands read, or set for the commands that they run.
const CLIENT_VARIABLES: [&str; 17] = [
    "BELLWETHER_ENDPOINT",
    "BELLWETHER_ENDPOINTS",
    "BELLWETHER_UP_DIR",
    "BELLWETHER_CONTEXT",
    "BELLWETHER_PARENT",
    "BELLWETHER_USER",
    "BELLWETHER_PASSWORD_FILE",
    "BELLWETHER_CACERT",
    "BELLWETHER_CERT",
    "BELLWETHER_KEY",
    "BELLWETHER_TYPE",
    "BELLWETHER_CHANGED_KEY",
    "BELLWETHER_VALUE",
    "BELLWETHER_REVISION",
    "BELLWETHER_FENCING_TOKEN",
    "BELLWETHER_LEASE",
    "BELLWETHER_LOCK_KEY",
];
/// The similarity, from 0 to 1, above which a known name is suggested for an unknown one.
const MIN_SIMILARITY: f64 = 0.7;

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Flag,
    /// An environment variable, or a flag of another program that stands for this setting.
    Named(String),
    File(PathBuf),
}

#[derive(Clone, Debug)]
struct WrittenValue {
    text: OsString,
    source: Source,
}

/// The settings as users wrote them, by the names of their flags.
#[derive(Clone, Debug, Default)]
pub struct WrittenSettings {
    values: BTreeMap<String, WrittenValue>,
    /// The defaults of a package.
    packaged: BTreeMap<String, WrittenValue>,
    problems: Vec<Problem>,
    /// Variables that would be settings if they had the prefix.
    ignored: Vec<String>,
}

impl WrittenSettings {
    /// The source of a setting. `None` means that it has its default.
    pub fn source(&self, flag: &str) -> Option<&Source> {
        self.values.get(flag).map(|value| &value.source)
    }

    /// Whether the user or a package has set this setting.
    pub fn is_set(&self, flag: &str) -> bool {
        self.values.contains_key(flag) || self.packaged.contains_key(flag)
    }

    /// The flags that are equivalent to the flags and variables that the user has written.
    pub fn as_flags(&self) -> impl Iterator<Item = (&str, &OsStr)> {
        let outside_file = self.values.iter().filter(|(_, value)| !matches!(value.source, Source::File(_)));
        outside_file.map(|(flag, value)| (flag.as_str(), value.text.as_os_str()))
    }

    pub fn forget(&mut self, flag: &str) {
        self.values.remove(flag);
    }

    /// Sets a setting for which the user has written `named`.
    pub fn set(&mut self, flag: &str, text: impl Into<OsString>, named: &str) {
        self.add(flag, text.into(), Source::Named(named.to_owned()));
    }

    /// Sets the default of a setting, as a package does.
    pub fn set_default(&mut self, flag: &str, text: &str) {
        let source = Source::Named(name_of(flag));
        self.packaged.insert(flag.to_owned(), WrittenValue { text: text.into(), source });
    }

    /// Rejects the input that the user wrote as `named`. It is reported with all other problems.
    pub fn refuse(&mut self, named: &str, why: impl ToString) {
        self.problems.push(Problem::new(named, why));
    }

    /// Adds the variables of settings that no flag sets.
    pub fn add_environment(&mut self, variables: impl IntoIterator<Item = (OsString, OsString)>) {
        let known = by_variable();
        let mut unprefixed = Vec::new();
        for (name, text) in variables {
            let Some(name) = name.to_str().filter(|name| !is_service_name(name, &text)) else { continue };
            // An empty variable, such as `CERT_FILE=` in a compose file, means that it is not set.
            if text.is_empty() {
                continue;
            }
            if let Some(packaged) = name.strip_prefix(PACKAGED_PREFIX) {
                let value = WrittenValue { text, source: Source::Named(name.to_owned()) };
                self.packaged.insert(flag_of(packaged), value);
            } else if let Some(flag) = known.get(name) {
                self.add(flag, text, Source::Named(name.to_owned()));
            } else if UNPREFIXED.contains(&name) {
                unprefixed.push((name.to_owned(), text));
            } else if known.contains_key(&format!("{PREFIX}{name}")) {
                self.ignored.push(name.to_owned());
            } else if name.starts_with(PREFIX) && !CLIENT_VARIABLES.contains(&name) {
                let hint = nearest(name, known.keys().map(String::as_str));
                self.problems.push(Problem::new(name, format!("unknown setting{hint}")));
            }
        }
        // These come last, because the same variable with the prefix wins.
        for (name, text) in unprefixed {
            self.add(&flag_of(&name), text, Source::Named(name));
        }
    }

    /// Whether [`WrittenSettings::add_environment`] refuses this variable, because it only looks like a setting.
    pub fn is_unknown_variable(name: &OsStr, text: &OsStr) -> bool {
        if !name.as_encoded_bytes().starts_with(PREFIX.as_bytes()) {
            return false;
        }
        let mut written = Self::default();
        written.add_environment([(name.to_owned(), text.to_owned())]);
        !written.problems.is_empty()
    }

    /// The variables that lack the prefix, unless their setting has a value from elsewhere, as after
    /// `--cert-file "$CERT_FILE"`.
    fn ignored_variables(&self) -> Vec<String> {
        let mut names: Vec<String> =
            self.ignored.iter().filter(|name| self.source(&flag_of(name)).is_none()).cloned().collect();
        names.sort();
        names
    }

    /// The file that `--config` names.
    pub fn file(&self) -> Option<PathBuf> {
        self.values.get("config").map(|value| PathBuf::from(&value.text))
    }

    /// Adds the settings of the file that neither a flag nor a variable sets.
    pub fn add_file(&mut self, path: &Path, text: io::Result<String>) {
        let text = text.map_err(|error| format!("this file cannot be read: {error}"));
        match text.and_then(|text| text.parse::<toml::Table>().map_err(|error| error.to_string())) {
            Ok(table) => table.iter().for_each(|(key, value)| self.add_entry(path, key, value)),
            Err(why) => self.problems.push(Problem::new(&path.display().to_string(), why.trim_end())),
        }
    }

    fn add_entry(&mut self, path: &Path, key: &str, value: &toml::Value) {
        let known = by_variable();
        let keys: Vec<_> = known.values().filter(|flag| *flag != "config").map(|flag| key_of(flag)).collect();
        let named = format!("{key} in {}", path.display());
        if !keys.iter().any(|known| known == key) {
            let hint = nearest(key, keys.iter().map(String::as_str));
            self.problems.push(Problem::new(&named, format!("unknown setting{hint}")));
        } else if let Some(text) = toml_to_string(value) {
            self.add(&key.replace('_', "-"), text.into(), Source::File(path.to_owned()));
        } else {
            let why = "the value must be a string, an integer, a boolean or a list of strings";
            self.problems.push(Problem::new(&named, why));
        }
    }

    fn add(&mut self, flag: &str, text: OsString, source: Source) {
        self.values.entry(flag.to_owned()).or_insert(WrittenValue { text, source });
    }

    /// Returns the settings and the configuration that they make, or everything that is wrong with them.
    pub fn resolve(mut self) -> Result<(Settings, Config), Problems> {
        let ignored_variables = self.ignored_variables();
        let is_listen_packaged = self.packaged.contains_key("listen") && self.source("listen").is_none();
        for (flag, value) in std::mem::take(&mut self.packaged) {
            self.values.entry(flag).or_insert(value);
        }
        let mut arguments = Vec::new();
        for (flag, value) in &self.values {
            match argument_for(flag, &value.text) {
                Ok(argument) => arguments.push(argument),
                Err(error) => self.problems.push(Problem::new(&name_of(flag), reason(&error))),
            }
        }
        let matches = command().try_get_matches_from(arguments);
        let settings = matches.and_then(|matches| Settings::from_arg_matches(&matches));
        // Each value has passed its own check, and no flag excludes another.
        let settings = settings.map_err(|error| Problems(vec![Problem::new("settings", error)]))?;
        let mut problems = std::mem::take(&mut self.problems);
        match settings.validate() {
            Ok(mut config) if problems.is_empty() => {
                // A timeout that is set explicitly is fixed, even if it equals the default.
                config.election_timeout_is_fixed = self.source("election-timeout-ms").is_some();
                config.ignored_variables = ignored_variables;
                if is_listen_packaged {
                    config.listen_chosen_by = ChosenBy::Package;
                }
                return Ok((settings, config));
            }
            Ok(_) => {}
            Err(Problems(more)) => problems.extend(more),
        }
        Err(Problems(problems.into_iter().map(|problem| self.as_written(problem)).collect()))
    }

    /// Names the setting in the form in which the user wrote it.
    fn as_written(&self, problem: Problem) -> Problem {
        let flag = flag_of(&problem.setting);
        let setting = match self.source(&flag) {
            Some(Source::Flag) => format!("--{flag}"),
            Some(Source::Named(name)) => name.clone(),
            Some(Source::File(path)) => format!("{} in {}", key_of(&flag), path.display()),
            None if UNPREFIXED.contains(&problem.setting.as_str()) => return problem,
            None => match format!("{PREFIX}{}", problem.setting) {
                variable if by_variable().contains_key(&variable) => variable,
                _ => return problem,
            },
        };
        Problem { setting, ..problem }
    }
}

/// All settings without their environment variables, which this module reads itself.
fn command() -> Command {
    let command = Settings::augment_args(Command::new("settings").no_binary_name(true));
    command.mut_args(|argument| argument.env(Resettable::Reset))
}

/// Returns the argument that sets a flag to this string, if the string is valid.
fn argument_for(flag: &str, text: &OsStr) -> Result<OsString, clap::Error> {
    let mut argument = OsString::from(format!("--{flag}="));
    argument.push(text);
    command().try_get_matches_from([&argument])?;
    Ok(argument)
}

/// Maps each setting's environment variable to its flag.
fn by_variable() -> BTreeMap<String, String> {
    let flags = command().get_arguments().filter_map(Arg::get_long).map(str::to_owned).collect::<Vec<_>>();
    flags.into_iter().map(|flag| (format!("{PREFIX}{}", name_of(&flag)), flag)).collect()
}

fn name_of(flag: &str) -> String {
    key_of(flag).to_uppercase()
}

fn key_of(flag: &str) -> String {
    flag.replace('-', "_")
}

fn flag_of(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}

/// Kubernetes gives every container variables with the addresses of all services. For a service whose name
/// begins with `bellwether`, these variables look like settings.
fn is_service_name(name: &str, text: &OsStr) -> bool {
    let is_address = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|scheme| text.as_encoded_bytes().starts_with(scheme.as_bytes()));
    let is_port = name.ends_with("_PORT") && is_address;
    name.starts_with(PREFIX)
        && (is_port || ["_SERVICE_HOST", "_SERVICE_PORT", "_PORT_"].iter().any(|part| name.contains(part)))
}

fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    let rated = known.map(|known| (strsim::jaro(name, known), known));
    let best = rated.filter(|(alike, _)| *alike > MIN_SIMILARITY).max_by(|(a, _), (b, _)| a.total_cmp(b));
    best.map_or_else(String::new, |(_, known)| format!("; did you mean {known}?"))
}

fn toml_to_string(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(yes) => Some(yes.to_string()),
        toml::Value::Array(list) => {
            let texts: Option<Vec<&str>> = list.iter().map(toml::Value::as_str).collect();
            texts.map(|texts| texts.join(","))
        }
        toml::Value::Float(_) | toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

/// The reason for which clap refused a value, without the flag's name.
fn reason(error: &clap::Error) -> String {
    let Some(ContextValue::String(given)) = error.get(ContextKind::InvalidValue) else {
        return error.to_string();
    };
    match (error.get(ContextKind::ValidValue), std::error::Error::source(error)) {
        (Some(ContextValue::Strings(choices)), _) if !choices.is_empty() => {
            format!("{given:?} is not one of {}", choices.join(", "))
        }
        (_, Some(why)) => format!("{given:?}: {why}"),
        _ => format!("{given:?} is invalid"),
    }
}

/// The arguments of [`Settings`], but their values stay as the user wrote them.
impl Args for WrittenSettings {
    fn augment_args(into: Command) -> Command {
        // Several commands take the settings, and each start of the program describes all commands.
        static ARGUMENTS: LazyLock<Vec<Arg>> = LazyLock::new(arguments_as_written);
        into.args(&*ARGUMENTS)
    }

    fn augment_args_for_update(into: Command) -> Command {
        Self::augment_args(into)
    }
}

fn arguments_as_written() -> Vec<Arg> {
    let settings = Settings::augment_args(Command::new("settings"));
    let mut arguments: Vec<_> = settings.get_arguments().map(|it| (section(it), it.clone())).collect();
    // The help shows the headings in the order of their first arguments.
    arguments.sort_by_key(|(section, _)| *section);
    let as_written = |((_, heading), argument): ((usize, &'static str), Arg)| {
        let parser = AnyString(argument.get_value_parser().clone());
        argument.value_parser(parser).help_heading(heading)
    };
    arguments.into_iter().map(as_written).collect()
}

impl FromArgMatches for WrittenSettings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut written = Self::default();
        written.update_from_arg_matches(matches)?;
        Ok(written)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for argument in command().get_arguments() {
            let id = argument.get_id().as_str();
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }
            if let (Some(flag), Some(mut texts)) = (argument.get_long(), matches.get_raw(id)) {
                self.add(flag, texts.next_back().unwrap_or_default().to_owned(), Source::Flag);
            }
        }
        Ok(())
    }
}

/// Accepts any string, but still lists the possible values in the help.
#[derive(Clone)]
struct AnyString(ValueParser);

impl TypedValueParser for AnyString {
    type Value = OsString;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, value: &OsStr) -> Result<OsString, clap::Error> {
        Ok(value.to_owned())
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resolves these flags and variables as a node does.
    fn resolve(flags: &[&str], variables: &[(&str, &str)]) -> Result<(Settings, Config), String> {
        let command = WrittenSettings::augment_args(Command::new("serve").no_binary_name(true));
        let matches = command.try_get_matches_from(flags).expect("known flags");
        let mut written = WrittenSettings::from_arg_matches(&matches).expect("any text");
        written.add_environment(variables.iter().map(|(name, text)| (name.into(), text.into())));
        if let Some(path) = written.file() {
            written.add_file(&path, std::fs::read_to_string(&path));
        }
        written.resolve().map_err(|problems| problems.to_string())
    }

    fn file(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), text).expect("written");
        file
    }

    #[test]
    fn a_flag_wins_over_a_variable_and_a_variable_over_the_file() {
        let file = file("port = 1\nnode_id = 'filed'\npeers = ['http://a:1', 'http://b:1']\nlab = true");
        let path = file.path().to_str().expect("utf-8");
        let variables = [("BELLWETHER_PORT", "2"), ("BELLWETHER_CONFIG", path)];
        let (_, config) = resolve(&["--port=3"], &variables).expect("valid");
        assert_eq!((config.port, config.name.as_str(), config.peers.len()), (3, "filed", 2));
        assert!(config.lab);
        let (_, config) = resolve(&["--lab=false"], &variables).expect("valid");
        assert_eq!((config.port, config.lab), (2, false));
    }

    #[test]
    fn only_the_chapters_variables_work_without_a_prefix() {
        let variables = [("NODE_ID", "node-7"), ("PORT", "7"), ("DATA_DIR", "/place"), ("ACK", "leader")];
        let (_, config) = resolve(&[], &variables).expect("valid");
        assert_eq!((config.name.as_str(), config.port), ("node-7", 7));
        assert_eq!(config.data_dir, Path::new("/place"));
        assert_eq!(config.ack, bellwether_base::types::Ack::Quorum);
        assert_eq!(config.ignored_variables, ["ACK"]);

        let (_, config) = resolve(&[], &[("PORT", "7"), ("BELLWETHER_PORT", "8")]).expect("valid");
        assert_eq!(config.port, 8);
    }

    #[test]
    fn a_setting_without_its_prefix_is_named_unless_it_is_set_otherwise() {
        let variables =
            [("JOIN", "http://a:1"), ("LEADER_PRIORITY", "2"), ("AUTOPILOT", "true"), ("HOME", "/")];
        let (_, config) = resolve(&["--leader-priority=2"], &variables).expect("valid");
        assert_eq!(config.ignored_variables, ["AUTOPILOT", "JOIN"]);
        assert!(!config.joins && !config.autopilot);
    }

    #[test]
    fn a_packaged_default_is_overridden_by_the_file() {
        let file = file("data_dir = '/mine'");
        let packaged = [("BELLWETHER_DEFAULT_DATA_DIR", "/packaged"), ("BELLWETHER_DEFAULT_PORT", "7")];
        let path = file.path().to_str().expect("utf-8");
        let (_, config) = resolve(&["--config", path], &packaged).expect("valid");
        assert_eq!((config.data_dir.as_path(), config.port), (Path::new("/mine"), 7));
        let (_, config) =
            resolve(&[], &[("BELLWETHER_NODE_ID", ""), ("PORT", "")]).expect("empty is not set");
        assert_eq!((config.name.as_str(), config.port), ("node-1", 4000));
    }

    #[test]
    fn all_problems_are_reported_at_once_under_the_names_in_use() {
        let file = file("heartbeet_ms = 3\nlog_level = 1.5\nelection = 'none'");
        let path = file.path().to_str().expect("utf-8");
        let variables = [("PORT", "abc"), ("BELLWETHER_HARTBEAT_MS", "3"), ("BELLWETHER_PEERS", "x")];
        let problems = resolve(&["--config", path, "--ack=some"], &variables).expect_err("wrong");
        for part in [
            "7 settings are invalid",
            "PORT: \"abc\"",
            "BELLWETHER_HARTBEAT_MS: unknown setting; did you mean BELLWETHER_HEARTBEAT_MS?",
            "BELLWETHER_PEERS: \"x\" is not a URL",
            "--ack: \"some\" is not one of leader, quorum, all",
            &format!("heartbeet_ms in {path}: unknown setting; did you mean heartbeat_ms?"),
            &format!("log_level in {path}: the value must be"),
            &format!("election in {path}: \"none\" is not one of raft"),
        ] {
            assert!(problems.contains(part), "{part:?} is missing in:\n{problems}");
        }
    }

    #[test]
    fn variables_of_kubernetes_services_are_not_settings() {
        let address = "tcp://10.0.0.1:4000";
        let variables = [
            ("BELLWETHER_SERVICE_HOST", "10.0.0.1"),
            ("BELLWETHER_PORT", address),
            ("BELLWETHER_PORT_4000_TCP", address),
            ("BELLWETHER_PAGE_SERVICE_HOST", "10.0.0.1"),
            ("BELLWETHER_PAGE_SERVICE_PORT_HTTP", "80"),
            ("BELLWETHER_PAGE_PORT", address),
            ("BELLWETHER_PAGE_PORT_80_TCP_ADDR", "10.0.0.1"),
            ("BELLWETHER_ENDPOINT", "http://localhost:4001"),
            ("BELLWETHER_USER", "root"),
        ];
        assert_eq!(resolve(&[], &variables).expect("valid").1.port, 4000);
    }

    #[test]
    fn a_missing_or_invalid_file_is_refused() {
        assert!(resolve(&["--config=/no/such/file"], &[]).expect_err("missing").contains("/no/such/file"));
        let file = file("port = ");
        let path = file.path().to_str().expect("utf-8");
        assert!(resolve(&["--config", path], &[]).expect_err("broken").contains("line 1"));
    }
}
