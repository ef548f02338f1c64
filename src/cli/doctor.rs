//! `bellwether doctor`: collects the facts of every member, and prints what `bellwether_doctor` finds in them.
//! The exit code is 1 if a finding is serious.

use std::collections::BTreeSet;
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use bellwether_client::{Client, Error};
use bellwether_doctor::{Facts, Finding, Report, Severity, Survey, Unanswered, diagnose};
use futures::future::join_all;
use http::Method;

use super::endpoints::{self, Call, Endpoints};
use super::output::{self, Format, FormatArgs, cell};
use super::{Exit, Failure};

/// The time for a node's answer. A node that is short of CPU needs a while, and has the most to tell.
const PATIENCE: Duration = Duration::from_secs(3);

const EXAMPLE: &str = "\
Example:
  bellwether doctor
  bellwether doctor --output json | jq -r '.findings[].cause'

Latencies are those of the last ten seconds, so run it while the cluster is slow. It needs no \
quorum and changes nothing. The exit code is 1 if a finding is serious.";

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
        let survey = endpoints::run(Call::Read, survey(&client))?;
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

enum Answer {
    Facts(Box<Facts>),
    /// The name of a node without the route, and the names and URLs of the members that it knows.
    Outdated(String, Vec<(String, String)>),
}

/// Asks the endpoints, and then the other members that they name.
async fn survey(client: &Client) -> Result<Survey, Failure> {
    let (mut survey, mut refusal) = (Survey::default(), None);
    let (mut urls, mut heard) = (client.endpoints().to_vec(), BTreeSet::new());
    for _round in 0..2 {
        let mut members = BTreeSet::new();
        for (url, answer) in urls.iter().zip(join_all(urls.iter().map(|url| ask(client, url))).await) {
            match answer {
                Ok(Answer::Facts(facts)) => {
                    members.extend(facts.members.iter().map(|it| (it.node_id.clone(), it.url.clone())));
                    heard.insert(facts.node_id.clone());
                    survey.facts.push(*facts);
                }
                Ok(Answer::Outdated(name, known)) => {
                    members.extend(known);
                    survey.outdated.extend(heard.insert(name.clone()).then_some(name));
                }
                Err(Error::Unreachable { why }) => {
                    survey.unanswered.push(Unanswered { url: url.clone(), why })
                }
                Err(error) => {
                    survey.unanswered.push(Unanswered { url: url.clone(), why: error.to_string() });
                    refusal.get_or_insert(error);
                }
            }
        }
        members.retain(|(name, url)| !heard.contains(name) && !urls.contains(url));
        urls = members.into_iter().map(|(_, url)| url).collect();
    }

    if heard.is_empty() {
        let why = survey.unanswered.iter().map(|it| it.why.as_str()).collect::<Vec<_>>().join("; ");
        return Err(refusal.unwrap_or(Error::Unreachable { why }).into());
    }
    Ok(survey)
}

async fn ask(client: &Client, url: &str) -> Result<Answer, Error> {
    let node = client.of([url])?;
    let late = |_| Error::Unreachable { why: format!("{url} did not answer within {PATIENCE:?}") };
    let asking = node.exchange(&node.endpoints()[0], Method::GET, "/v1/facts", String::new());
    match tokio::time::timeout(PATIENCE, asking).await.map_err(late)?? {
        (200, text) => serde_json::from_str(&text)
            .map(Answer::Facts)
            .map_err(|error| Error::Server { status: 200, message: format!("unreadable facts: {error}") }),
        (404, _) => {
            let status = node.status_of(&node.endpoints()[0]).await?;
            let members = status.members.into_iter().map(|member| (member.node_id, member.url));
            Ok(Answer::Outdated(status.node_id, members.collect()))
        }
        (status, text) => {
            let refusal: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
            let message = ["hint", "error"].iter().find_map(|field| refusal[field].as_str());
            let message = message.unwrap_or("the node refused to answer").to_owned();
            Err(match status {
                401 | 403 => Error::Unauthenticated { message },
                _ => Error::Server { status, message },
            })
        }
    }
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
    use super::*;

    #[test]
    fn the_text_of_a_node_cannot_control_the_terminal() {
        let facts = Facts { not_ready: Some("\u{1b}[2J\nserious: forged".to_owned()), ..Facts::default() };
        let text = text(&diagnose(&Survey { facts: vec![facts], ..Survey::default() }, &[]));
        assert!(text.contains(r"\u001b[2J\u000aserious: forged"), "{text}");
    }
}
