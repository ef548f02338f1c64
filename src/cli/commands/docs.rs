//! Parts of the manual that are generated from the code, so that they always match it.

use std::time::Duration;

use clap::{Args, Command, CommandFactory, ValueEnum};

use crate::cli::ui::help::GROUPS;
use crate::cli::ui::output;
use crate::cli::{Cli, Failure};
use bellwether_api::policy::{AccessLevel, DeadlineClass, Limit, RequestPolicy};
use bellwether_base::duration;
use bellwether_config::WrittenSettings;
use bellwether_http::routes::HTTP;
use bellwether_server::routes::CALLS;

const MIB: u32 = 1 << 20;
const MS_PER_SECOND: u32 = 1000;

#[derive(Debug, Args)]
pub struct Docs {
    /// The page to print
    // The first version had only this page, and no argument.
    #[arg(default_value = "configuration")]
    page: Page,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Page {
    /// Every setting of a node
    Configuration,
    /// Every HTTP route and gRPC call, with its parameters, permission and limit
    Routes,
    /// Every flag of etcd, and what it does here
    EtcdFlags,
    /// Every command
    Commands,
}

impl Docs {
    pub fn run(self) -> Result<(), Failure> {
        output::print(self.page.text())
    }
}

impl Page {
    fn text(self) -> String {
        match self {
            Page::Configuration => configuration(),
            Page::Routes => surfaces(),
            Page::EtcdFlags => bellwether_etcd::flags::table::markdown(),
            Page::Commands => commands(),
        }
    }
}

/// All commands in the order of the help, with their actions.
fn commands() -> String {
    let program = Cli::command();
    let mut text = "| command | purpose |\n|---|---|\n".to_owned();
    for name in GROUPS.iter().flat_map(|(_, names)| *names) {
        let command = program.find_subcommand(name).expect("each name in a group is a command");
        let actions: Vec<String> =
            command.get_subcommands().map(|action| format!("`{}`", action.get_name())).collect();
        let actions = if actions.is_empty() { String::new() } else { format!(": {}", actions.join(", ")) };
        text +=
            &format!("| `{name}` | {}{actions} |\n", command.get_about().expect("a command has a summary"));
    }
    text
}

const CONFIGURATION: &str = "\
# Configuration

`bellwether serve` reads each setting from three places, in this order of precedence:

1. A flag: `--heartbeat-ms 100`. A boolean flag alone, such as `--autopilot`, means `true`.
2. An environment variable: `BELLWETHER_HEARTBEAT_MS=100`. An empty variable counts as unset. `NODE_ID`,
   `PORT`, `PEERS`, `DATA_DIR`, `LISTEN` and `ADVERTISE_URL` also work without the prefix.
3. The TOML file of `--config`: `heartbeat_ms = 100`. `peers` may be a list.

All three override the `BELLWETHER_DEFAULT_` variables of the container image and the systemd unit.

Sizes and times accept units, such as `8GiB`, `500MB`, `90s` or `7d`.

If settings are invalid, the node lists each with its fix and exits with code 2. Unknown `BELLWETHER_`
variables are invalid, too. A variable that only lacks the prefix, such as `JOIN`, has no effect and causes a warning.

<!-- Written by `bellwether docs configuration`; a test compares it with the code. -->
";

const SURFACES: &str = "\
# Routes

One port serves all of these. Other paths get status 404, and other gRPC calls `UNIMPLEMENTED`.

- **Access** applies while authentication is on. *read* and *write* need a login, and the user's
  permissions for the keys. *root* needs that role, and *member* another node.
- **Duration**: a *bounded* request ends with its response or timeout. A *transfer* lasts while data moves, and an
  *open* call until the client ends it or the node stops. Both end if the client reads nothing for 60 s.
- **Limit**: *requests* is `BELLWETHER_MAX_INFLIGHT_REQUESTS`. *streams* is up to 16,384 streams, downloads and waiting
  calls per node. A `KV/Range` response above 1 MiB is a transfer and counts as a stream.
";

fn surfaces() -> String {
    let mut page = SURFACES.to_owned();
    page += "\n## Plain HTTP\n\n";
    page += "| request | purpose | parameters | access | duration | limit |\n|---|---|---|---|---|---|\n";
    for http in HTTP {
        let query: Vec<_> = http.query.iter().map(|param| format!("`{}`", param.name)).collect();
        let RequestPolicy { about, .. } = http.terms;
        let about = format!("{about} | {}", query.join(" "));
        page += &surface_row(&format!("`{} {}`", http.method, http.path), &about, &http.terms);
    }
    page += "\n## gRPC\n\n";
    page += "Calls with a path under JSON also accept JSON: send it there with `POST`.\n\n";
    page += "| call | purpose | JSON | access | duration | limit |\n|---|---|---|---|---|---|\n";
    for call in CALLS {
        let paths: Vec<_> = call.json.iter().map(|path| format!("`{path}`")).collect();
        let about = format!("{} | {}", call.terms.about, paths.join(" "));
        page += &surface_row(&format!("`{}`", call.name), &about, &call.terms);
    }
    page
}

fn surface_row(name: &str, about: &str, terms: &RequestPolicy) -> String {
    let right = match terms.right {
        AccessLevel::None => "none",
        AccessLevel::Read => "read",
        AccessLevel::Write => "write",
        AccessLevel::Root => "root",
        AccessLevel::RootToChange => "read, or root to change",
        AccessLevel::Member => "member",
    };
    let lasts = match terms.life {
        DeadlineClass::Bounded => "bounded",
        DeadlineClass::Transfer => "transfer",
        DeadlineClass::Client => "open",
    };
    let limit = match terms.limit {
        Limit::None => "none",
        Limit::Requests => "requests",
        Limit::LongCalls => "streams",
    };
    format!("| {name} | {about} | {right} | {lasts} | {limit} |\n")
}

fn configuration() -> String {
    let command = WrittenSettings::augment_args(Command::new("serve"));
    let settings: Vec<_> = command.get_arguments().filter(|arg| !arg.is_hide_set()).collect();
    let mut page = CONFIGURATION.to_owned();
    for section in settings.chunk_by(|a, b| a.get_help_heading() == b.get_help_heading()) {
        let title = section[0].get_help_heading().unwrap_or_default();
        page.extend(["\n## ", title, "\n\n| setting | flag | default | meaning |\n|---|---|---|---|\n"]);
        page.extend(section.iter().copied().map(row));
    }
    page
}

fn row(arg: &clap::Arg) -> String {
    let flag = arg.get_long().unwrap_or_default();
    let name = flag.replace('-', "_").to_uppercase();
    let default: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    let default = default.join(",");
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    // The help text names a default that depends on another setting, in the same form as clap.
    let (help, default) = match help.split_once(" [default: ") {
        Some((help, default)) => (help.to_owned(), default.trim_end_matches(']').to_owned()),
        None => (help, default),
    };
    let default = match in_larger_unit(&name, &default) {
        Some(larger) => format!("`{default}` ({larger})"),
        None if default.is_empty() => "none".to_owned(),
        None if default.contains(' ') => default,
        None => format!("`{default}`"),
    };
    format!("| `BELLWETHER_{name}` | `--{flag}` | {default} | {help}{} |\n", choices(arg))
}

/// The unit of a number is the end of the setting's name. For example, 67108864 bytes are 64 MiB.
fn in_larger_unit(name: &str, default: &str) -> Option<String> {
    let number: u32 = default.parse().ok()?;
    if name.ends_with("_BYTES") && number >= MIB {
        Some(format!("{} MiB", f64::from(number) / f64::from(MIB)))
    } else if name.ends_with("_MS") && number >= MS_PER_SECOND {
        Some(duration::format(Duration::from_millis(number.into())))
    } else {
        None
    }
}

fn choices(arg: &clap::Arg) -> String {
    let values = arg.get_possible_values();
    // Only switches have hidden values: other words for `true` and `false`, such as `yes`.
    if values.iter().any(clap::builder::PossibleValue::is_hide_set) {
        return String::new();
    }
    let describe = |value: &clap::builder::PossibleValue| {
        let help = value.get_help().map(|help| format!(": {}", help.to_string().replace('\n', " ")));
        format!("<br>`{}`{}", value.get_name(), help.unwrap_or_default())
    };
    values.iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_page_of_settings_is_up_to_date() {
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/configuration.md"));
        assert!(page.is_ok_and(|text| text == configuration()), "run `just docs`");
    }

    /// Other pages name settings, and some defaults, as in `HEARTBEAT_MS` (50).
    #[test]
    fn other_pages_name_settings_that_exist_and_their_defaults() {
        let table = configuration();
        let rows = table.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
        let defaults = rows.map(|(name, rest)| (name, rest.split(" | ").nth(1).unwrap_or_default()));
        let defaults: BTreeMap<&str, &str> = defaults.collect();
        let is_setting = |code: &str| {
            let is_name = code.contains('_') && code.chars().all(|c| c.is_ascii_uppercase() || c == '_');
            // The command line has variables with the prefix, too.
            let is_other = code.starts_with("BELLWETHER_") && !defaults.contains_key(code);
            is_name && !is_other && !code.starts_with("ETCD_")
        };
        for page in [
            "troubleshooting",
            "guides/deployment",
            "guides/migrating-from-etcd",
            "guides/operations",
            "guides/recovery",
            "guides/security",
            "internals/elections",
            "reference/chart",
            "reference/etcd-compatibility",
            "reference/guarantees",
            "reference/http-api",
            "reference/monitoring",
            "reference/networking",
            "reference/recovery",
        ] {
            let path = format!("{}/docs/{page}.md", env!("CARGO_MANIFEST_DIR"));
            let text = std::fs::read_to_string(path).expect("a page of the repository");
            // Every second part is between backquotes.
            let parts: Vec<&str> = text.split('`').skip(1).collect();
            for (name, after) in parts.iter().zip(&parts[1..]).step_by(2).filter(|(code, _)| is_setting(code))
            {
                let variable = format!("BELLWETHER_{}", name.trim_start_matches("BELLWETHER_"));
                let default = defaults
                    .get(&variable[..])
                    .unwrap_or_else(|| panic!("{page}.md: {name} is not a setting"));
                let said = after.strip_prefix(" (").and_then(|rest| Some(rest.split_once(')')?.0));
                let number = said.filter(|said| said.starts_with(|c: char| c.is_ascii_digit()));
                assert!(default.contains(number.unwrap_or_default()), "{page}.md: {name} is {default}");
            }
        }
    }

    /// A variable without the prefix has no effect, or is outdated.
    #[test]
    fn the_guides_spell_settings_so_that_they_work() {
        let short = ["NODE_ID", "PORT", "PEERS", "DATA_DIR", "LISTEN", "ADVERTISE_URL"];
        let command = WrittenSettings::augment_args(Command::new("serve"));
        let names =
            command.get_arguments().filter_map(|arg| Some(arg.get_long()?.replace('-', "_").to_uppercase()));
        let names: Vec<String> = names.filter(|name| !short.contains(&&name[..])).collect();

        let docs = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
        let guides = docs.join("guides").read_dir().expect("a directory").flatten().map(|entry| entry.path());
        let references =
            docs.join("reference").read_dir().expect("a directory").flatten().map(|it| it.path());
        let others = ["troubleshooting.md", "surprises.md", "internals/elections.md", "internals/format.md"];
        let pages = guides.chain(references).chain(others.map(|page| docs.join(page)));
        let mut texts = vec![surfaces(), bellwether_etcd::flags::table::help()];
        // The grader sets variables for a student's node, and the page on the settings shows one such mistake.
        let pages = pages.filter(|page| !page.ends_with("grader.md") && !page.ends_with("configuration.md"));
        texts.extend(pages.map(|page| std::fs::read_to_string(page).expect("a page")));
        for text in texts {
            let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            let title = text.lines().next().unwrap_or_default();
            let wrong = words.find(|word| names.iter().any(|name| name == word));
            assert_eq!(wrong, None, "{title}");
        }
    }

    #[test]
    fn every_setting_has_a_variable_and_a_flag() {
        let command = WrittenSettings::augment_args(Command::new("serve"));
        for arg in command.get_arguments() {
            let variable =
                arg.get_long().map(|flag| format!("BELLWETHER_{}", flag.replace('-', "_").to_uppercase()));
            assert_eq!(arg.get_env().and_then(|name| name.to_str()), variable.as_deref(), "{}", arg.get_id());
            assert!(arg.get_help().is_some(), "{}", arg.get_id());
        }
    }
}
