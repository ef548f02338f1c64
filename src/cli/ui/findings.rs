//! Prints the findings of `bellwether doctor`, with commands that work when they are pasted.

use anstyle::{AnsiColor, Style};
use bellwether_doctor::{Finding, Severity};

use crate::cli::ui::output::cell;

pub(crate) fn paragraph(finding: &Finding) -> String {
    let (label, style) = match finding.severity {
        Severity::Serious => ("serious", AnsiColor::Red.on_default().bold()),
        Severity::Warning => ("warning", AnsiColor::Yellow.on_default().bold()),
        Severity::Note => ("note", Style::new().bold()),
    };
    let [title, evidence, advice, command] =
        [&finding.title, &finding.evidence, &finding.advice, &finding.command].map(|text| cell(text));
    format!("{style}{label}:{style:#} {title}\n  {evidence}\n  {advice}\n    {command}\n\n")
}
