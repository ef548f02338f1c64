//! `bellwether doctor`: collects the facts of every member, and prints what `bellwether_doctor` finds in them.
//! The exit code is 1 if a finding is serious.

mod survey;

use bellwether_doctor::{Report, Severity, diagnose};

use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::findings::paragraph;
use crate::cli::ui::output::{self, Format, FormatArgs, cell};
use crate::cli::{Exit, Failure};

const EXAMPLE: &str = "\
Example:
  bellwether doctor
  bellwether doctor --output json | jq -r '.findings[].cause'

It tests a commit and a linearizable read, and looks at the errors and latencies of the last \
minutes. It needs no quorum, and changes no key and no revision. One reachable node is enough. \
The exit code is 1 if a finding is serious.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE)]
pub(crate) struct Doctor {
    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Doctor {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let survey = endpoints::run(Call::Read, survey::collect(&client, self.endpoints.are_named()?))?;
        let report = diagnose(&survey, &self.endpoints.flags());
        match self.format.format() {
            Format::Json => output::json(&report)?,
            Format::Jsonl => report.findings.iter().try_for_each(output::json)?,
            Format::Table | Format::Raw => output::print(text(&report))?,
        }
        match report.findings.iter().any(|finding| finding.severity == Severity::Serious) {
            true => Err(Failure::passed(Exit::Error as u8)),
            false => Ok(()),
        }
    }
}

fn text(report: &Report) -> String {
    let findings: String = report.findings.iter().map(paragraph).collect();
    let findings = if findings.is_empty() { "No findings.\n" } else { &findings };
    format!("{findings}{}\n", cell(&report.summary))
}

#[cfg(test)]
mod tests {
    use bellwether_doctor::{Facts, Survey};

    use super::*;

    #[test]
    fn the_text_of_a_node_cannot_control_the_terminal() {
        let facts = Facts { not_ready: Some("\u{1b}[2J\nserious: forged".to_owned()), ..Facts::default() };
        let text = text(&diagnose(&Survey { facts: vec![facts], ..Survey::default() }, &[]));
        assert!(text.contains(r"\u001b[2J\u000aserious: forged"), "{text}");
    }
}
