//! Arranges `--help` by task.

use std::fmt::Write;

use clap::Command;

use crate::cli::ui::output;
use crate::cli::{Exit, Failure};

/// The heading of the flags that say where the cluster is and who the user is.
pub(crate) const CONNECTION: &str = "Connection";

pub(crate) const GROUPS: [(&str, &[&str]); 8] = [
    ("Local cluster", &["up", "node", "lab"]),
    ("Keys", &["get", "put", "del", "ls", "incr", "txn", "watch", "history", "revert"]),
    ("Files", &["apply", "import", "export", "template", "run", "rollout"]),
    ("Coordination", &["lock", "elect", "register", "lease"]),
    ("Monitoring", &["status", "doctor", "top", "du", "alarm", "healthcheck", "bench"]),
    (
        "Running a cluster",
        &["serve", "etcd", "member", "leader", "snapshot", "compact", "recover", "resolve", "upgrade"],
    ),
    ("Security", &["login", "auth", "user", "role", "certs"]),
    ("Help", &["completions", "man"]),
];

/// The settings that matter for creating a data directory.
const SETTINGS_OF_A_RESTORE: [&str; 2] = ["Cluster", "Network"];

pub(crate) fn arranged(program: Command) -> Command {
    let heading = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        let _ = writeln!(template, "\n{heading}{title}:{heading:#}");
        for name in names {
            let about =
                program.find_subcommand(name).and_then(Command::get_about).expect("a command with a summary");
            let _ = writeln!(template, "  {literal}{name:<12}{literal:#} {about}");
        }
    }
    let _ = writeln!(template, "  {literal}{:<12}{literal:#} Show the help of a command", "help");
    let _ = write!(template, "\n{heading}Options:{heading:#}\n{{options}}{{after-help}}");

    program
        .help_template(template)
        .mut_subcommand("recover", without_rare_settings)
        .mut_subcommand("snapshot", |snapshot| snapshot.mut_subcommand("restore", without_rare_settings))
}

fn without_rare_settings(command: Command) -> Command {
    let command = command.mut_args(|argument| {
        let is_rare = argument.get_help_heading().is_some_and(|it| !SETTINGS_OF_A_RESTORE.contains(&it));
        if is_rare { argument.hide(true) } else { argument }
    });
    command.after_help("All other flags of `bellwether serve` are accepted, too.")
}

/// Prints clap's help or error, and returns the way in which the process must end. Unlike clap's own function, this
/// notices that the help could not be written.
pub(crate) fn print(error: &clap::Error) -> Failure {
    if error.use_stderr() {
        // There is no other place to report that standard error failed.
        let _ = error.print();
        return Failure::passed(Exit::Usage as u8);
    }
    output::print(error.render().ansi()).err().unwrap_or_else(|| Failure::passed(0))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn each_command_is_in_one_group() {
        let program = Cli::command();
        let mut commands: Vec<&str> =
            program.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);

        let help = arranged(Cli::command()).render_help().to_string();
        assert!(help.lines().all(|line| line.chars().count() <= 100), "{help}");
    }
}
