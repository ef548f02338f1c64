//! Prints the findings of `bellwether doctor`, with commands that work when they are pasted.

use anstyle::{AnsiColor, Style};
use bellwether_doctor::{Finding, Severity};

use crate::cli::connect::endpoints::Endpoints;
use crate::cli::ui::output::cell;

/// The flags with which another command reaches the same cluster as the same user.
pub(crate) fn flags(Endpoints { endpoint, identity }: &Endpoints) -> Vec<String> {
    let path = |path: &Option<std::path::PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let given = [
        ("--endpoint", endpoint.clone()),
        ("--context", identity.context.clone()),
        ("--user", identity.user_name().map(str::to_owned)),
        // Without the flag, the command asks for the password.
        ("--password-file", path(&identity.password_file).filter(|file| file != "-")),
        ("--cacert", path(&identity.cacert)),
        ("--cert", path(&identity.cert)),
        ("--key", path(&identity.cert_key)),
    ];
    let flags = given.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten();
    flags.chain(identity.insecure_skip_tls_verify.then(|| "--insecure-skip-tls-verify".to_owned())).collect()
}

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
