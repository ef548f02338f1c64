//! Runs the commands in README.md and docs/ as a reader would.
//!
//! The test runs blocks that are fenced as `console`. Each line that begins with `$ ` runs in a shell beside
//! a running `bellwether up`. Its output must match the following lines, in which `...` stands for any text.
//! Blocks that are fenced as `sh` are not run.

use std::path::{Path, PathBuf};

use crate::support::{PATIENCE, Up, eventually};

/// One command and its expected output.
struct Step {
    /// The position in the page, for the person who has to fix it.
    place: String,
    /// The heading above the step.
    section: String,
    command: String,
    expected: Vec<String>,
}

/// All steps of one page, in order.
fn steps(page: &str) -> Vec<Step> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(page);
    let text = std::fs::read_to_string(path).expect("a page of the repository");
    let mut steps: Vec<Step> = Vec::new();
    let (mut inside, mut section) = (false, String::new());
    for (number, line) in (1..).zip(text.lines()) {
        if let (false, Some(heading)) = (inside, line.strip_prefix("## ")) {
            section = heading.to_owned();
        } else if line.starts_with("```") {
            inside = line == "```console";
        } else if let (true, Some(command)) = (inside, line.strip_prefix("$ ")) {
            let place = format!("{page}:{number}");
            let (command, section) = (command.to_owned(), section.clone());
            steps.push(Step { place, section, command, expected: Vec::new() });
        } else if let (true, Some(step)) = (inside, steps.last_mut()) {
            step.expected.push(line.to_owned());
        }
    }
    assert!(!steps.is_empty(), "{page} shows nothing to run");
    steps
}

/// Whether `text` matches `pattern`, in which `...` stands for any text.
pub fn matches(pattern: &str, text: &str) -> bool {
    let Some((before, last)) = pattern.rsplit_once("...") else { return pattern == text };
    let mut parts = before.split("...");
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    for part in parts {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}

/// Runs a step, and compares its output.
fn check(up: &Up, step: &Step) -> Result<(), String> {
    let printed = up.run(&step.command)?;
    let lines: Vec<&str> = printed.trim_end().lines().collect();
    let alike = step.expected.len() == lines.len()
        && step.expected.iter().zip(&lines).all(|(pattern, line)| matches(pattern, line));
    if alike || step.expected.is_empty() { Ok(()) } else { Err(format!("printed {printed}")) }
}

/// Whether a command may be repeated. Reads may come too early, because followers apply writes and notice
/// leaders a moment later. A load may run twice, and it fails if a busy machine changes the leader meanwhile.
fn may_be_repeated(command: &str) -> bool {
    let harmless =
        ["bellwether status", "bellwether member list", "bellwether get", "bellwether bench", "curl "];
    harmless.iter().any(|start| command.starts_with(start)) && !command.contains(" -X ")
}

/// Each page has its own cluster and load, which is enough for two processors at a time.
static ONE_PAGE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

async fn run_page(page: &str) {
    let _turn = ONE_PAGE.lock().await;
    run_steps(steps(page), Up::start(&[]).await).await;
}

async fn run_steps(steps: Vec<Step>, up: Up) {
    for step in steps {
        let told = |why: String| format!("{}: {}\n{why}", step.place, step.command);
        if may_be_repeated(&step.command) {
            eventually(PATIENCE, || async { check(&up, &step).map_err(told) }).await;
        } else if let Err(why) = check(&up, &step) {
            panic!("{}", told(why));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readme_s_walk() {
    run_page("README.md").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_s_commands() {
    run_page("docs/guides/operations.md").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_what() {
    let _turn = ONE_PAGE.lock().await;
    run_steps(steps("docs/guides/security.md"), Up::start_with_tls().await).await;
}

/// The sections of the HTTP API whose examples need only a new cluster. The replies in the other sections are
/// from several clusters.
#[tokio::test(flavor = "multi_thread")]
async fn the_http_api_s_examples() {
    let _turn = ONE_PAGE.lock().await;
    let mut steps = steps("docs/reference/http-api.md");
    let sections = ["Transactions", "Watch", "Leases", "Locks and elections"];
    steps.retain(|step| sections.contains(&&step.section[..]));
    assert!(steps.len() >= sections.len(), "a section was renamed");
    run_steps(steps, Up::start(&[]).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_laboratory_s_commands() {
    run_page("docs/guides/lab.md").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_load_generator_s_commands() {
    run_page("docs/guides/load-testing.md").await;
}

#[test]
fn patterns() {
    let alike = [("a...c", "abc"), ("a...", "abc"), ("...", ""), ("a", "a"), ("a...b...b", "acbcbab")];
    assert!(alike.iter().all(|(pattern, text)| matches(pattern, text)));
    let other = [("a", "ab"), ("a...d", "abc"), ("b...", "abc"), ("a...b...b", "ab"), ("a...a", "a")];
    assert!(!other.iter().any(|(pattern, text)| matches(pattern, text)));
}

/// The name that a heading has in links: `## What's new` is `#whats-new`.
fn anchor(heading: &str) -> String {
    let kept = |letter: &char| letter.is_alphanumeric() || matches!(letter, ' ' | '-' | '_');
    heading
        .trim_start_matches('#')
        .trim()
        .to_lowercase()
        .chars()
        .filter(kept)
        .collect::<String>()
        .replace(' ', "-")
}

/// Why a link in this page is broken, if it is. Links to other sites are not checked.
fn fault(page: &Path, link: &str) -> Option<&'static str> {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    if file.contains("://") {
        return None;
    }
    let target = if file.is_empty() { page.to_owned() } else { page.parent()?.join(file) };
    if !target.exists() {
        return Some("no such file");
    }
    let has = |text: String| text.lines().any(|line| line.starts_with('#') && anchor(line) == heading);
    (!heading.is_empty() && !std::fs::read_to_string(target).is_ok_and(has)).then_some("no such heading")
}

/// Every link between pages must lead to a file, and to a heading that is there.
#[test]
fn links_lead_somewhere() {
    let mut broken = Vec::new();
    for page in pages(Path::new(env!("CARGO_MANIFEST_DIR"))) {
        let text = std::fs::read_to_string(&page).expect("a readable page");
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            broken.extend(fault(&page, link).map(|why| format!("{}: {link}: {why}", page.display())));
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// Source files that pages name by the end of their path, such as `network/pool.rs`, must exist.
#[test]
fn the_sources_that_are_named_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let sources = sources();
    let mut missing = Vec::new();
    for page in pages(root) {
        let text = std::fs::read_to_string(&page).expect("a readable page");
        // Every second part is between backquotes.
        for name in text.split('`').skip(1).step_by(2).filter(|code| code.ends_with(".rs")) {
            if !sources.iter().any(|source| source.ends_with(name)) {
                missing.push(format!("{}: {name}", page.display()));
            }
        }
    }
    assert!(missing.is_empty(), "these sources do not exist:\n{}", missing.join("\n"));
}

/// All files with Rust code.
pub fn sources() -> Vec<PathBuf> {
    let mut sources = Vec::new();
    for dir in ["benches", "crates", "src", "tests"] {
        find_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(dir), &mut sources);
    }
    sources
}

fn find_sources(dir: &Path, sources: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("a directory of the repository") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() && !path.ends_with("target") {
            find_sources(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push(path);
        }
    }
}

fn pages(root: &Path) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for dir in ["", "bench/results", "docs", "docs/adr", "docs/guides", "docs/internals", "docs/reference"] {
        let entries = std::fs::read_dir(root.join(dir)).expect("a directory of the repository");
        let paths = entries.map(|entry| entry.expect("a readable entry").path());
        pages.extend(paths.filter(|path| path.extension().is_some_and(|e| e == "md")));
    }
    pages
}
