//! `bellwether etcd`: runs a node with the flags, variables and files of etcd 3.7. The program also does this
//! under the name `etcd`.

use std::env;
use std::path::Path;

use crate::cli::Failure;
use crate::cli::local::dry_run;
use crate::cli::local::start::Start;
use crate::cli::ui::output;
use bellwether_base::advice::ETCD_FLAGS_DATA_DIR;
use bellwether_config::WrittenSettings;
use bellwether_etcd::flags::parsed::ParsedFlags;
use bellwether_etcd::flags::{settings, table};
use bellwether_etcd_api::ETCD_VERSION;
use bellwether_formats::{self as formats, FileFormat};

/// The name of the program under which it takes the flags of etcd.
pub(crate) const PROGRAM: &str = "etcd";
/// The proxies that are commands of etcd.
const PROXIES: [&str; 2] = ["gateway", "grpc-proxy"];

#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Etcd {
    /// Flags of etcd 3.7, such as --name=a. --help lists them all
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "FLAGS")]
    arguments: Vec<String>,
}

impl Etcd {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let asks_for =
            |names: &[&str]| self.arguments.iter().any(|argument| names.contains(&argument.as_str()));
        if asks_for(&["-h", "--h", "-help", "--help"]) {
            return output::print(table::help());
        }
        if self.arguments.first().is_some_and(|first| PROXIES.contains(&first.as_str())) {
            let failure = Failure::usage(format!("there is no {}", self.arguments[0]));
            return Err(failure.hint("clients can connect to any node, which forwards their writes"));
        }
        let parsed = ParsedFlags::read(&self.arguments, variables(), read_yaml);
        if parsed.is_on("version") {
            let own = crate::cli::LONG_VERSION.as_str();
            return output::line(format_args!("etcd Version: {ETCD_VERSION}\nBellwether Version: {own}"));
        }
        let mut settings = WrittenSettings::default();
        let remarks = settings::translate(&parsed, &mut settings);
        ETCD_FLAGS_DATA_DIR.get_or_init(|| settings::data_dir(&parsed).display().to_string());
        if parsed.is_on("dry-run") {
            describe(settings, &remarks)
        } else {
            Start::with(settings).run(remarks)
        }
    }
}

/// Describes what starting the node would do, and changes nothing.
fn describe(mut settings: WrittenSettings, remarks: &[String]) -> Result<(), Failure> {
    crate::cli::local::settings::complete(&mut settings);
    let (_, config) = settings.resolve().map_err(Failure::usage)?;
    remarks.iter().try_for_each(output::line)?;
    // Operators try the flags of all members on one machine.
    dry_run::describe(&config, false)
}

fn read_yaml(path: &Path) -> Result<Vec<(String, String)>, String> {
    let text = std::fs::read(path).map_err(|error| format!("this file cannot be read: {error}"))?;
    let entries = formats::read(FileFormat::Yaml, &formats::decode(&text)?, formats::Objects::Split)
        .map_err(|error| error.to_string())?;
    let field = |entry: &formats::Entry| {
        (entry.key.clone(), String::from_utf8_lossy(&entry.value.plain()).into_owned())
    };
    Ok(entries.iter().map(field).collect())
}

fn variables() -> impl Iterator<Item = (String, String)> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    env::vars_os().map(move |(name, value)| (text(name), text(value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(arguments: &[&str], variables: &[(&str, &str)]) -> ParsedFlags {
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        ParsedFlags::read(&arguments, variables.iter().map(own), read_yaml)
    }

    /// The form of a file that an editor on Windows has saved.
    #[test]
    fn a_file_replaces_flags_and_variables() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let text = "\u{feff}# etcd\r\nname: 'a'\r\nelection-timeout: 2000\r\ndata-dir:\r\n\
                    watch-progress-notify-interval: 5000000000\r\ncipher-suites: [A, B]\r\nno-such-key: x\r\n\
                    client-transport-security:\r\n  cert-file: c.crt\r\n  client-cert-auth: true\r\n\
                    peer-transport-security:\r\n  cert-file: p.crt\r\n  allowed-cn: [n]\r\n";
        std::fs::write(file.path(), text).expect("written");
        let path = file.path().to_str().expect("text");
        for parsed in [
            read(&["--config-file", path, "--name=b"], &[("ETCD_LOG_LEVEL", "debug")]),
            read(&["--name=b"], &[("ETCD_CONFIG_FILE", path), ("ETCD_LOG_LEVEL", "debug")]),
        ] {
            assert!(parsed.problems.is_empty() && parsed.is_file, "{parsed:?}");
            for (name, value) in [
                ("name", "a"),
                ("election-timeout", "2000"),
                ("data-dir", ""),
                ("log-level", "info"),
                ("watch-progress-notify-interval", "5000000000ns"),
                ("cipher-suites", "A,B"),
                ("cert-file", "c.crt"),
                ("client-cert-auth", "true"),
                ("peer-cert-file", "p.crt"),
                ("peer-cert-allowed-cn", "n"),
            ] {
                assert_eq!(parsed.text(name), value, "{name}");
            }
            assert_eq!(parsed.unknown.len(), 1, "{parsed:?}");
        }
        assert_eq!(read(&["--config-file=/no/such/file"], &[]).problems.len(), 1);
    }
}
