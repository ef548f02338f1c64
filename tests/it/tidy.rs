//! House rules for our own sources that a program can check.

use std::fs;
use std::path::{Path, PathBuf};

/// A longer file has more than one subject.
const MAX_LINES: usize = 600;

/// The directories with the code of the program.
const SOURCES: [&str; 3] = ["src", "crates/core/src", "crates/server/src"];

struct Source {
    /// The path in its directory, with `/`.
    path: String,
    /// The code without comments, and without the tests at its end.
    code: String,
    lines: usize,
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn sources() -> Vec<Source> {
    let mut sources = Vec::new();
    for dir in SOURCES.map(|dir| root().join(dir)) {
        let mut files = Vec::new();
        rust_files(&dir, &mut files);
        files.sort();
        assert!(files.len() > 20, "the walk over {} found only {files:?}", dir.display());
        sources.extend(files.iter().map(|file| read(file, &dir)));
    }
    sources
}

fn rust_files(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("a directory of the repository") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            rust_files(&path, files);
        } else if path.extension().is_some_and(|e| e == "rs") {
            files.push(path);
        }
    }
}

fn read(file: &Path, dir: &Path) -> Source {
    let text = fs::read_to_string(file).expect("sources are text");
    let path = file.strip_prefix(dir).expect("below its directory").to_string_lossy().replace('\\', "/");
    let is_test_file = path.ends_with("/tests.rs") || path.contains("/tests/");
    let code = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
    let code = code.lines().map(|line| line.split("//").next().unwrap_or_default());
    let code = if is_test_file { String::new() } else { code.collect::<Vec<_>>().join("\n") };
    Source { path, code, lines: text.lines().count() }
}

#[test]
fn each_test_file_is_compiled() {
    let main = fs::read_to_string(root().join("tests/it/main.rs")).expect("text");
    for entry in fs::read_dir(root().join("tests/it")).expect("a directory of the repository") {
        let path = entry.expect("a readable entry").path();
        let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
        let is_module = path.extension().is_some_and(|extension| extension == "rs") && name != "main";
        assert!(!is_module || main.contains(&format!("mod {name};")), "tests/it/main.rs lacks {name}");
    }
}

/// Every line of code below `within`, but not below `except`, that contains one of `words`.
fn offences(within: &[&str], except: &[&str], words: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for source in sources() {
        let inside = within.iter().any(|dir| source.path.starts_with(dir));
        if !inside || except.iter().any(|dir| source.path.starts_with(dir)) {
            continue;
        }
        let bad = source.code.lines().filter(|line| words.iter().any(|word| line.contains(word)));
        found.extend(bad.map(|line| format!("{}: {}", source.path, line.trim())));
    }
    found
}

#[track_caller]
fn nowhere(rule: &str, offences: Vec<String>) {
    assert!(offences.is_empty(), "{rule}:\n{}", offences.join("\n"));
}

#[test]
fn files_have_one_subject() {
    let long = sources().into_iter().filter(|source| source.lines > MAX_LINES);
    nowhere("split these files", long.map(|s| format!("{}: {} lines", s.path, s.lines)).collect());
}

/// The modules of the node, from the lowest to the highest. Each one names only itself and those before it.
/// `session`, `life.rs` and `mod.rs` are above them: only these know the whole node.
const NODE: &str = "storage consensus retry lab health lease_clock narrate watch writes reads leases hand_over \
                    membership upkeep peers";

/// A request moves in one direction, `server → api → node`, and inside the node through a session to
/// consensus and storage. The compiler ensures most of it: the node and the commands are crates of their own,
/// and no code bypasses the session, because everything else is private.
#[test]
fn data_flows_one_way() {
    let modules: Vec<&str> = NODE.split(' ').collect();
    for (i, module) in modules.iter().enumerate() {
        let (dir, file) = (format!("node/{module}/"), format!("node/{module}.rs"));
        let mut named = offences(&[&dir, &file], &[], &["crate::node::"]);
        // Above such a file is only the node itself.
        named.extend(offences(&[&file], &[], &["super::"]));
        let is_below =
            |line: &String| modules[..=i].iter().any(|name| line.contains(&format!("crate::node::{name}")));
        let above = named.into_iter().filter(|line| !is_below(line)).collect();
        nowhere(&format!("node/{module} knows what stands on it"), above);
    }
}

#[test]
fn only_consensus_names_the_engine() {
    nowhere("openraft leaks", offences(&[""], &["node/consensus/"], &["openraft"]));
}

/// Everything that a simulation must replace is behind the interfaces of `env`.
#[test]
fn the_world_is_behind_seams() {
    let world = [
        "std::thread",
        "thread::spawn",
        "spawn_blocking",
        "tokio::net",
        "std::net::Tcp",
        "std::fs",
        "tokio::fs",
        "SystemTime::now",
        "std::time::Instant",
        "rand::rng()",
        "rand::random",
        "Uuid::new_v4",
    ];
    let allowed = ["env/", "cli/", "serve.rs", "serve/", "main.rs"];
    nowhere("use crate::env instead", offences(&[""], &allowed, &world));
    // A simulation controls tokio's clock, but not that of the standard library.
    let imports = offences(&[""], &allowed, &["use std::time::"]);
    let clocks = imports.into_iter().filter(|line| line.contains("Instant") || line.contains("SystemTime"));
    nowhere("tokio::time::Instant is the clock", clocks.collect());
}

/// Maps without an order are iterated differently in each run, even in the same simulation.
#[test]
fn what_is_iterated_has_an_order() {
    // These files only look up entries and never iterate. The last one is a test.
    let allowed = ["node/watch/feed.rs", "node/watch/subject.rs", "node/membership/bootstrap/explore.rs"];
    nowhere("use a BTreeMap or a BTreeSet", offences(&[""], &allowed, &["HashMap", "HashSet"]));
}

#[test]
fn nothing_is_unwrapped_or_left_undone() {
    let words = [".unwrap()", "todo!(", "unimplemented!(", "dbg!("];
    nowhere("say what the invariant is, or handle it", offences(&[""], &[], &words));
}

/// A program does not run with an older C library than the one with which it was built.
#[test]
fn all_stages_of_the_image_are_of_one_release() {
    let dockerfile = fs::read_to_string(root().join("Dockerfile")).expect("the image has a Dockerfile");
    let images = dockerfile.lines().filter_map(|line| line.strip_prefix("FROM ")?.split_whitespace().next());
    // Without a colon, it is an earlier stage.
    let images: Vec<&str> = images.filter(|image| image.contains(':')).collect();
    let (runtime, builders) = images.split_last().expect("an image");
    let release = runtime.strip_prefix("debian:").and_then(|tag| tag.split('-').next());
    let release = release.unwrap_or_else(|| panic!("{runtime} names no release of Debian"));
    assert!(!builders.is_empty(), "nothing builds the program:\n{dockerfile}");
    for builder in builders {
        assert!(builder.split(['-', ':']).any(|part| part == release), "{builder} is not of {release}");
    }
}

/// The commands in the README must exist in the program.
#[test]
fn the_readme_names_real_commands() {
    // Without a README, there is nothing to check.
    let Ok(readme) = fs::read_to_string(root().join("README.md")) else { return };
    let help = std::process::Command::new(env!("CARGO_BIN_EXE_bellwether")).arg("--help").output();
    let help = String::from_utf8(help.expect("the binary runs").stdout).expect("help is text");
    for line in readme.lines().map(|line| line.trim().trim_start_matches("$ ")) {
        let Some(rest) = line.strip_prefix("bellwether ") else { continue };
        let command = rest.split_whitespace().next().unwrap_or_default();
        let plain = command.chars().all(|c| c.is_ascii_lowercase());
        assert!(!plain || help.contains(&format!("  {command}")), "README shows {line:?}");
    }
}

/// Each step of a life in `ARCHITECTURE.md` begins with its file and its function, which must exist.
#[test]
fn the_lives_name_functions_that_are_there() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("the page");
    let is_step = |line: &&str| line.starts_with(|first: char| first.is_ascii_digit());
    let steps: Vec<&str> = page.lines().filter(is_step).collect();
    assert!(steps.len() > 40, "the lives are gone: {steps:?}");
    let missing = steps.into_iter().filter(|step| {
        let mut words = step.split('`').skip(1).step_by(2);
        let (file, function) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let text =
            SOURCES.map(|dir| fs::read_to_string(root().join(dir).join(file)).unwrap_or_default()).concat();
        !text.contains(&format!("fn {function}(")) && !text.contains(&format!("fn {function}<"))
    });
    nowhere("mend these steps", missing.map(str::to_owned).collect());
}

#[test]
fn every_decision_is_in_the_table() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("the page");
    let decisions = fs::read_dir(root().join("docs/adr")).expect("a directory of the repository");
    let names = decisions.map(|entry| entry.expect("readable").file_name().to_string_lossy().into_owned());
    nowhere(
        "not in ARCHITECTURE.md",
        names.filter(|name| !page.contains(&format!("docs/adr/{name}"))).collect(),
    );
}

/// The recipes of the justfile call programs, scripts and packages that are there; those that take no time
/// are run.
#[test]
fn the_recipes_call_what_is_there() {
    let justfile = fs::read_to_string(root().join("justfile")).expect("the recipes");
    let commands = justfile.lines().filter(|line| line.starts_with(' '));
    let is_path =
        |word: &&str| ["tests/", "bench/", "crates/", ".ci/"].iter().any(|dir| word.starts_with(dir));
    let missing = |word: &&str| !root().join(word).exists();
    let paths = commands.clone().flat_map(str::split_whitespace).filter(is_path).filter(missing);
    nowhere("the justfile names files that are missing", paths.map(str::to_owned).collect());
    let calls: Vec<&str> = commands.filter_map(|line| line.trim().strip_prefix("cargo run -- ")).collect();
    assert!(!calls.is_empty(), "no recipe runs the program");
    for call in calls {
        let arguments = call.split(" > ").next().unwrap_or_default().split_whitespace();
        let output = std::process::Command::new(env!("CARGO_BIN_EXE_bellwether")).args(arguments).output();
        let output = output.expect("the binary runs");
        assert!(output.status.success() && !output.stdout.is_empty(), "{call}: {output:?}");
    }
}

/// The image is built with the compiler that everybody has.
#[test]
fn the_image_has_the_same_compiler() {
    let read = |file: &str| fs::read_to_string(root().join(file)).expect("a file of the repository");
    let toolchain = read("rust-toolchain.toml");
    let version = toolchain.lines().find_map(|line| line.strip_prefix("channel = ")).expect("a version");
    let image = format!("FROM rust:{}-", version.trim_matches('"'));
    assert!(read("Dockerfile").contains(&image), "the Dockerfile does not begin with {image}");
}
