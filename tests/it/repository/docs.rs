//! Runs the commands in README.md and docs/ as a reader would: each page from top to bottom in one shell,
//! without pauses or retries. The first command that fails ends the page.
//!
//! | block | what the test does |
//! |---|---|
//! | `sh` with a command `bellwether up ...` but no `--run` | starts the page's cluster with these flags, as in another terminal |
//! | other `sh` | runs it |
//! | `console` | runs each line after `$ `, and compares standard output with the following lines |
//! | after `<!-- not run: REASON -->` | skips it, because it needs other machines or programs |
//! | one that begins with `# On HOST` | leaves it to `tests/deployment/hosts` |
//!
//! In expected output, `...` stands for any text in a line.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::repository::{entries, read, root, rust_files};
use crate::support::{Cluster, Up};

const NOT_RUN: &str = "<!-- not run: ";
/// Follows the output of each step. No command prints this control character.
const END_OF_STEP: char = '\u{1e}';

/// One command or one `sh` block.
struct Step {
    /// The position in the page, for the person who has to fix it.
    place: String,
    command: String,
    /// The output is not compared if the page shows none.
    expected: Vec<String>,
}

/// Everything that a page asks its reader to run.
#[derive(Default)]
struct Script {
    up_flags: Vec<String>,
    steps: Vec<Step>,
}

impl Script {
    fn parse(page: &str, text: &str) -> Self {
        let mut script = Self::default();
        let mut lines = (1..).zip(text.lines().map(str::trim_end));
        let mut is_skipped = false;
        while let Some((number, line)) = lines.next() {
            let Some(language) = line.trim_start().strip_prefix("```") else {
                is_skipped = line.trim_start().starts_with(NOT_RUN);
                continue;
            };
            let block = lines.by_ref().map(|(_, line)| line).take_while(|line| line.trim_start() != "```");
            let block: Vec<&str> = block.collect();
            match language {
                _ if block.first().is_some_and(|line| line.starts_with("# On ")) => {}
                "sh" if !is_skipped => script.add_shell(format!("{page}:{number}"), &block),
                "console" if !is_skipped => script.add_console(page, number + 1, &block),
                _ => {}
            }
        }
        script
    }

    fn add_shell(&mut self, place: String, block: &[&str]) {
        let commands = block.iter().flat_map(|line| line.split(" && "));
        let mut commands = commands.map(|command| command.split_whitespace().collect::<Vec<_>>());
        match commands.find(|words| words.starts_with(&["bellwether", "up"]) && !words.contains(&"--run")) {
            Some(words) => self.up_flags = words[2..].iter().map(ToString::to_string).collect(),
            None => self.steps.push(Step { place, command: block.join("\n"), expected: Vec::new() }),
        }
    }

    fn add_console(&mut self, page: &str, first_line: usize, block: &[&str]) {
        for (number, line) in (first_line..).zip(block) {
            if let Some(command) = line.strip_prefix("$ ") {
                let place = format!("{page}:{number}");
                self.steps.push(Step { place, command: command.to_owned(), expected: Vec::new() });
            } else if let Some(step) = self.steps.last_mut() {
                step.expected.push((*line).to_owned());
            }
        }
    }

    /// Runs all steps in one shell. The error names the first step that failed or printed something else.
    fn run(&self, up: &Up) -> Result<(), String> {
        let quoted = self.steps.iter().map(Step::shell).collect::<String>().replace('\'', r"'\''");
        let outcome = up.run(&format!("printf {END_OF_STEP}; bash -e -c '{quoted}'"));
        let (Ok(printed) | Err(printed)) = &outcome;

        // A failure begins with the exit status, which the first mark separates from the output.
        let mut outputs = printed.split(END_OF_STEP).skip(1).peekable();
        for step in &self.steps {
            let output = outputs.next().unwrap_or_default();
            let has_failed = outcome.is_err() && outputs.peek().is_none();
            if has_failed || !step.accepts(output) {
                let verb = if has_failed { "failed" } else { "printed" };
                return Err(format!("{}: {}\n{verb}: {output}", step.place, step.command));
            }
        }
        Ok(())
    }
}

impl Step {
    fn shell(&self) -> String {
        // Where the page shows no output, only curl's exit code can reveal an error response.
        let flag = if self.expected.is_empty() { "--fail" } else { "" };
        format!("curl() {{ command curl {flag} \"$@\"; }}\n{}\nprintf {END_OF_STEP}\n", self.command)
    }

    fn accepts(&self, output: &str) -> bool {
        let lines: Vec<&str> = output.trim_end().lines().collect();
        let is_alike = self.expected.len() == lines.len()
            && self.expected.iter().zip(&lines).all(|(pattern, line)| matches(pattern, line));
        is_alike || self.expected.is_empty()
    }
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

/// Each page has its own cluster and load, which is enough for two processors at a time.
static ONE_PAGE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Runs a page on a cluster of its own, and returns the number of steps.
async fn run_page(page: &str) -> usize {
    run_text(page, &read(page)).await
}

async fn run_text(page: &str, text: &str) -> usize {
    let script = Script::parse(page, text);
    if script.steps.is_empty() {
        return 0;
    }
    let _turn = ONE_PAGE.lock().await;
    let flags: Vec<&str> = script.up_flags.iter().map(String::as_str).collect();
    let up = Up::start_with(&flags, &[]).await;
    if let Err(why) = script.run(&up) {
        panic!("{why}");
    }
    script.steps.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readme_s_walk() {
    assert!(run_page("README.md").await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tutorial() {
    assert!(run_page("docs/tutorial.md").await > 0);
}

/// One lease in eight has a leading zero, which its key lacks. So a single holder would prove little.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts a thousand processes: .ci/run slow"]
async fn the_guide_to_locks_works_for_a_hundred_holders() {
    let page = "docs/guides/locks.md";
    let text = read(page);
    let curl = text.split("\n## ").find(|section| section.starts_with("curl")).expect("a section");
    let _turn = ONE_PAGE.lock().await;
    let up = Up::start(&[]).await;

    assert_eq!(Script::parse(page, &text).run(&up), Ok(()));
    let holder = Script::parse("the section on curl", curl);
    for _ in 0..100 {
        assert_eq!(holder.run(&up), Ok(()));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "one cluster for each guide: .ci/run slow"]
async fn every_guide() {
    let mut steps = 0;
    for guide in entries("docs/guides") {
        let name = guide.file_name().expect("a name");
        steps += run_page(&format!("docs/guides/{}", name.display())).await;
    }
    assert!(steps > 30, "only {steps} steps were found");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_the_reference() {
    for page in
        ["docs/reference/http-api.md", "docs/reference/fault-injection.md", "docs/internals/elections.md"]
    {
        assert!(run_page(page).await > 0, "{page} shows nothing to run");
    }
}

/// The generator copies these examples into the pages of the routes and the commands.
#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_the_generated_reference() {
    for page in ["tools/reference/route_examples.md", "tools/reference/command_examples.md"] {
        assert!(run_page(page).await > 0, "{page} shows nothing to run");
    }
}

/// The changes to the examples of the last release: the steps in the changelog, and fields that replies have gained.
const BREAKS: [(&str, &str); 3] = [
    ("-- bellwether elect scheduler\n", "-- bellwether elect scheduler --show\n"),
    ("read      app/*", "read      prefix app/"),
    (
        "revision=5'\n{\"since\":6,\"changes\":[{\"action\":\"restore\",\"key\":\"app/port\",\"to\":\"9090\"}",
        "revision=5'\n{\"since\":6,\"changes\":[{\"action\":\"restore\",\"key\":\"app/port\",\"to\":\"9090\",...}",
    ),
];

/// Each other difference breaks a program that follows the last manual, and needs its step in the changelog.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: .ci/full upgrade"]
async fn the_examples_of_the_last_release() {
    let commit = std::env::var("TEST_PREVIOUS_COMMIT").expect("tests/deployment/upgrade sets it");
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).current_dir(root()).output().expect("git runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    let guides = git(&["ls-tree", "--name-only", &commit, "docs/guides/"]);
    let others = [
        "README.md",
        "docs/tutorial.md",
        "docs/reference/http-api.md",
        "tools/reference/route_examples.md",
        "tools/reference/command_examples.md",
    ];

    let mut steps = 0;
    for page in guides.lines().chain(others) {
        let text = git(&["show", &format!("{commit}:{page}")]);
        steps += run_text(page, &BREAKS.iter().fold(text, |text, (old, new)| text.replace(old, new))).await;
    }
    assert!(steps > 100, "only {steps} steps were found");
}

/// The counter-test: a failed command and a wrong output are both noticed, at their lines.
#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_page_is_noticed() {
    let up = Up::start(&[]).await;
    let run = |text: &str| Script::parse("page", text).run(&up);
    assert_eq!(run("```sh\nname='a b'\n```\n```console\n$ echo $name\na ...\n```"), Ok(()));
    assert_eq!(run("<!-- not run: it fails -->\n```sh\nfalse\n```"), Ok(()));
    assert!(run("```sh\ncurl localhost:4001/key/missing\n```").is_err());
    for wrong in ["```console\n$ true\n$ echo a\nb\n```", "```console\n$ true\n$ false\n$ true\n```"] {
        assert!(run(wrong).is_err_and(|why| why.starts_with("page:3:")), "{wrong}");
    }
}

/// The pages of the commands, the routes and the Python API match the code. `TEST_BLESS=1` rewrites them.
#[tokio::test(flavor = "multi_thread")]
async fn the_generated_reference_is_current() {
    let node = Cluster::started(1, &[("LAB", "true")]).await;
    let openapi = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(openapi.path(), node.get(0, "/openapi.json").await.expect(200).text()).expect("written");

    let mut generator = Command::new("python3");
    generator.args(["-B", "tools/reference/generate.py", env!("CARGO_BIN_EXE_bellwether")]);
    let output = generator.arg(openapi.path()).current_dir(root()).output().expect("python3 is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Readers search the troubleshooting page for the text on their screen, so it must quote the program exactly.
#[test]
fn troubleshooting_quotes_real_messages() {
    let program = ["crates", "src"].into_iter().flat_map(|dir| rust_files(Path::new(dir), "target"));
    let code: String = program.map(read).collect();
    // The names of the doctor's causes are derived from their variants: `hung-disk` from `HungDisk`.
    let variants = read("crates/doctor/src/report.rs").to_lowercase();
    let is_cause = |name: &str| variants.contains(&format!(" {},\n", name.replace('-', "")));
    let monitoring = read("docs/reference/monitoring.md");
    let findings = monitoring.split("\n## ").find(|section| section.starts_with("Findings"));
    let page = read("docs/troubleshooting.md") + findings.expect("a section about the doctor's findings");

    // Messages are the code in headings and in the first column of tables.
    let heads = page.lines().filter_map(|line| line.strip_prefix("### ").or(line.strip_prefix("| ")));
    let heads = heads.filter_map(|line| line.split(" | ").next());
    let messages: Vec<&str> = heads.flat_map(|head| head.split('`').skip(1).step_by(2)).collect();
    assert!(messages.len() > 30, "only {} messages were found", messages.len());

    let parts = messages.iter().flat_map(|message| message.split("...")).map(str::trim);
    let unknown: Vec<&str> = parts.filter(|part| !code.contains(part) && !is_cause(part)).collect();
    assert!(unknown.is_empty(), "the program does not say: {unknown:#?}");
}

/// A page that the index does not list is one that nobody finds.
#[test]
fn the_index_lists_every_page() {
    let docs = root().join("docs");
    let index = read("docs/README.md");
    for page in pages() {
        let Ok(name) = page.strip_prefix(&docs) else { continue };
        let is_listed = index.contains(&format!("]({})", name.display()));
        let has_own_index = name.starts_with("adr") || name.starts_with("commands");
        assert!(
            is_listed || has_own_index || name.ends_with("README.md"),
            "{} is not listed",
            name.display()
        );
    }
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

/// The reason why a link in this page is broken, if it is. Links to other sites are not checked.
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
    for page in pages() {
        let text = read(&page);
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            broken.extend(fault(&page, link).map(|why| format!("{}: {link}: {why}", page.display())));
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// Source files that pages name by the end of their path, such as `network/pool.rs`, must exist.
#[test]
fn the_sources_that_are_named_exist() {
    let sources = sources();
    let mut missing = Vec::new();
    for page in pages() {
        let text = read(&page);
        // Every second part is between backquotes.
        for name in text.split('`').skip(1).step_by(2).filter(|code| code.ends_with(".rs")) {
            // `raft/purge.rs` is short for `crates/raft/src/purge.rs`.
            let in_crate = name.replacen('/', "/src/", 1);
            if !sources.iter().any(|source| source.ends_with(name) || source.ends_with(&in_crate)) {
                missing.push(format!("{}: {name}", page.display()));
            }
        }
    }
    assert!(missing.is_empty(), "these sources do not exist:\n{}", missing.join("\n"));
}

/// All files with Rust code.
pub fn sources() -> Vec<PathBuf> {
    let dirs = ["bench", "crates", "src", "tests"];
    dirs.iter().flat_map(|dir| rust_files(Path::new(dir), "target")).collect()
}

fn pages() -> Vec<PathBuf> {
    let dirs = [
        "",
        "bench/results",
        "docs",
        "docs/adr",
        "docs/commands",
        "docs/guides",
        "docs/internals",
        "docs/reference",
    ];
    let paths = dirs.into_iter().flat_map(entries);
    paths.filter(|path| path.extension().is_some_and(|e| e == "md")).collect()
}
