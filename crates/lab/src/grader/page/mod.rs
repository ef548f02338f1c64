//! The result of a grading as a web page, with a space-time diagram of each stage.
//!
//! `label` shortens a message, `lanes` dates the roles, `rows` chooses and orders what is shown, and `svg` draws it.
//! The page has no scripts, and all of the student's text passes through [`escape`].

pub(crate) mod label;
mod lanes;
mod rows;
mod svg;

use super::name;
use super::output::Log;
use super::report::{Outcome, Report, StageReport};
use super::stages::Flaw;
use super::timeline::Events;

const STYLE: &str = include_str!("style.css");

/// Makes any string safe as the content or a quoted attribute of HTML, SVG and XML.
pub(crate) fn escape(text: &str) -> String {
    let escape = |c: char| match c {
        '&' | '<' | '>' | '"' | '\'' => format!("&#{};", u32::from(c)),
        '\n' | '\t' => c.to_string(),
        // XML has no way to write these.
        _ if c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    };
    text.replace("\r\n", "\n").chars().map(escape).collect()
}

/// The diagram of one stage, and each node's output. The box begins scrolled to the end, where the contradiction is.
pub(crate) fn diagram(events: &Events, logs: &[Log], flaw: Option<&Flaw>) -> String {
    let rows = rows::arrange(events, logs, flaw.map_or(&[], |flaw| &flaw.evidence));
    let (head, body) = (svg::head(logs.len()), svg::body(&rows, logs.len()));
    let output = |(node, log): (usize, &Log)| {
        let (node, text) = (name(node), escape(&log.text()));
        format!(
            r#"<details class="log"><summary>All output of {node}</summary><pre tabindex="0">{text}</pre></details>"#
        )
    };
    let outputs: String =
        logs.iter().enumerate().filter(|(_, log)| !log.lines.is_empty()).map(output).collect();
    format!(
        r#"<div class="diagram">{head}<div class="scroll" tabindex="0" role="region" aria-label="Space-time diagram">{body}</div></div>{LEGEND}{outputs}"#
    )
}

/// Both arguments are HTML.
pub(crate) fn document(title: &str, body: &str) -> String {
    format!(
        r#"<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>{title}</title><style>{STYLE}</style></head>
<body>{body}</body></html>
"#
    )
}

pub(crate) fn page(report: &Report) -> String {
    let command = report.command.join(" ");
    let command = escape(command.strip_prefix("sh -c ").unwrap_or(&command));
    let verdict = match (report.is_complete(), report.passed) {
        (false, _) => "unfinished",
        (true, true) => "passed",
        (true, false) => "failed",
    };
    let (score, max_score, seed) = (report.score(), report.max_score(), report.seed);

    // The first failure is what the student has come for.
    let mut stages: Vec<&StageReport> = report.stages.iter().collect();
    stages.sort_by_key(|stage| !stage.is_failure());
    let stages: String = stages.into_iter().map(section).collect();
    let body = format!(
        "<header><h1>Grading {verdict}: {score} of {max_score} stages</h1><p><code>{command}</code>, with seed {seed}.{}</p></header>\n{stages}",
        report.qualifications()
    );
    document(&format!("Grading {verdict}: {command}"), &body)
}

const LEGEND: &str = r#"<p class="legend">Scroll up for earlier events; time is not to scale, a repeated message is shown once with its count, as in 5×, and repeated lines are left out. Point at one for its text.
A lane shows a <span class="leader">leader</span>, <span class="candidate">candidate</span>, <span class="follower">follower</span> or <span class="frozen">frozen</span> node, and each term has its own colour.
<span class="call">Clients</span>, <span class="vote">votes</span>, <span class="late">late</span> and <span class="lost">lost</span> messages, <span class="output">● output</span>,
<span class="proof">the evidence</span>, <span class="contradiction">the contradiction</span>.</p>"#;

fn section(stage: &StageReport) -> String {
    let title = format!("{}. {}: {}", stage.number, stage.name, escape(stage.title));
    // A link to an element inside of a closed section opens it.
    let (diagram, id) = (&stage.diagram, stage.name);
    match (&stage.finding, stage.outcome) {
        (Some(finding), _) => {
            let (open, word) = if stage.counts { (" open", "failed") } else { ("", "extra, not passed") };
            let [expected, happened, hint, details] =
                [&finding.expected, &finding.happened, &finding.hint, &finding.details()]
                    .map(|text| escape(text));
            format!(
                "<details{open}><summary class=\"failed\"><b>{word}</b> {title}</summary><dl id=\"{id}\"><dt>Expected<dd>{expected}<dt>Happened<dd>{happened}<dt>Hint<dd>{hint} ({})</dl>{diagram}<pre>{}</pre></details>\n",
                finding.section,
                details.trim()
            )
        }
        (None, Outcome::Skipped) => {
            format!("<p class=\"skipped\" id=\"{id}\">skipped {title}, because {}</p>\n", stage.skip.reason())
        }
        (None, _) => {
            let note = escape(&stage.remark());
            format!(
                "<details><summary class=\"passed\"><b>passed</b> {title} <i>{note}</i></summary><div id=\"{id}\">{diagram}</div></details>\n"
            )
        }
    }
}
