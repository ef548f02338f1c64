//! `bellwether doctor`: collects the facts of every member, and prints what `bellwether_doctor` finds in them.
//! The exit code is 1 if a finding is serious.

mod survey;

use anstyle::{AnsiColor, Style};
use bellwether_doctor::{Finding, Report, Severity, diagnose};

use crate::cli::connect::endpoints::{self, Call, Endpoints};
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
pub struct Doctor {
    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Doctor {
    pub fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let survey = endpoints::run(Call::Read, survey::collect(&client))?;
        let report = diagnose(&survey, &flags(&self.endpoints));
        match self.format.format() {
            Format::Json => output::data(serde_json::to_vec(&report).map_err(Failure::error)?)?,
            Format::Jsonl => {
                for finding in &report.findings {
                    output::data(serde_json::to_vec(finding).map_err(Failure::error)?)?;
                }
            }
            Format::Table | Format::Raw => output::print(text(&report))?,
        }
        match report.findings.iter().any(|finding| finding.severity == Severity::Serious) {
            true => Err(Failure::passed(Exit::Error as u8)),
            false => Ok(()),
        }
    }
}

/// The flags with which another command reaches the same cluster as the same user.
fn flags(Endpoints { endpoint, identity }: &Endpoints) -> Vec<String> {
    let path = |path: &Option<std::path::PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let given = [
        ("--endpoint", endpoint.clone()),
        ("--context", identity.context.clone()),
        ("--user", identity.login.clone()),
        // Without the flag, the command asks for the password.
        ("--password-file", path(&identity.password_file).filter(|file| file != "-")),
        ("--cacert", path(&identity.cacert)),
        ("--cert", path(&identity.cert)),
        ("--key", path(&identity.cert_key)),
    ];
    let flags = given.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten();
    flags.chain(identity.insecure_skip_tls_verify.then(|| "--insecure-skip-tls-verify".to_owned())).collect()
}

fn text(report: &Report) -> String {
    let findings: String = report.findings.iter().map(paragraph).collect();
    let findings = if findings.is_empty() { "No findings.\n" } else { &findings };
    format!("{findings}{}\n", cell(&report.summary))
}

fn paragraph(finding: &Finding) -> String {
    let (label, style) = match finding.severity {
        Severity::Serious => ("serious", AnsiColor::Red.on_default().bold()),
        Severity::Warning => ("warning", AnsiColor::Yellow.on_default().bold()),
        Severity::Note => ("note", Style::new().bold()),
    };
    let [title, evidence, advice, command] =
        [&finding.title, &finding.evidence, &finding.advice, &finding.command].map(|text| cell(text));
    format!("{style}{label}:{style:#} {title}\n  {evidence}\n  {advice}\n    {command}\n\n")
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
