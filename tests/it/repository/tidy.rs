//! House rules that neither the compiler nor clippy can check.

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::repository::{entries, read, root, rust_files};

/// A longer file has more than one subject.
const MAX_LINES: usize = 600;

/// The Rust files below these directories, each with its text.
fn sources(dirs: &[&str]) -> Vec<(PathBuf, String)> {
    let files: Vec<PathBuf> = dirs.iter().flat_map(|dir| rust_files(Path::new(dir), "generated")).collect();
    assert!(files.len() > 20, "the walk over {dirs:?} found only {files:?}");
    files.into_iter().map(|file| (file.clone(), read(file))).collect()
}

#[test]
fn each_test_file_is_compiled() {
    for (file, _) in sources(&["tests/it"]).into_iter().filter(|(file, _)| !file.ends_with("main.rs")) {
        let module = if file.ends_with("mod.rs") { file.with_file_name("") } else { file.with_extension("") };
        let name = module.file_name().expect("a name").to_string_lossy();
        let dir = module.parent().expect("a directory");
        let parents = [dir.join("main.rs"), dir.join("mod.rs"), dir.with_extension("rs")];
        let parent = parents.iter().find(|it| it.exists()).expect("a parent module");
        assert!(read(parent).contains(&format!("mod {name};")), "{} lacks {name}", parent.display());
    }
}

#[track_caller]
fn assert_no_violations(rule: &str, violations: Vec<String>) {
    assert!(violations.is_empty(), "{rule}:\n{}", violations.join("\n"));
}

#[test]
fn files_have_one_subject() {
    let long = sources(&["src", "crates"]).into_iter().filter(|(_, text)| text.lines().count() > MAX_LINES);
    assert_no_violations("split these files", long.map(|(file, _)| file.display().to_string()).collect());
}

/// The services of the node, from the lowest to the highest. They share a crate, so the compiler allows cycles.
const SERVICES: &str = "config budget data_dir retry planted health lease_clock event_log requests watch writes \
                        reads leases leader_transfer membership maintenance relay peers vitals";

#[test]
fn each_service_of_the_node_names_only_those_below_it() {
    let (services, dir): (Vec<&str>, _) = (SERVICES.split(' ').collect(), root().join("crates/node/src"));
    let mut upwards = Vec::new();
    for (file, text) in sources(&["crates/node/src"]) {
        let module =
            file.strip_prefix(&dir).expect("below it").iter().next().map(Path::new).and_then(Path::file_stem);
        // A planted bug may reach anywhere.
        let rank =
            services.iter().position(|name| module.is_some_and(|it| it == *name) && *name != "planted");
        let Some(rank) = rank else { continue };
        let code = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
        let code = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        let is_below =
            |line: &&str| services[..=rank].iter().any(|name| line.contains(&format!("crate::{name}")));
        let above = code.filter(|line| line.contains("crate::") && !is_below(line));
        upwards.extend(above.map(|line| format!("{}: {line}", file.display())));
    }
    assert_no_violations("a service knows what stands on it", upwards);
}

/// The layers of the HTTP crate, from the lowest to the highest.
const LAYERS: [&str; 4] = ["reply", "request", "handlers", "routes"];

#[test]
fn each_layer_of_http_names_only_those_below_it() {
    let mut upwards = Vec::new();
    for (file, text) in sources(&["crates/http/src"]) {
        let Some(rank) =
            LAYERS.iter().position(|it| file.starts_with(root().join("crates/http/src").join(it)))
        else {
            continue;
        };
        let code = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
        let is_above =
            |line: &&str| LAYERS[rank + 1..].iter().any(|it| line.contains(&format!("crate::{it}")));
        let above = code.lines().filter(|line| !line.trim_start().starts_with("//")).filter(is_above);
        upwards.extend(above.map(|line| format!("{}: {line}", file.display())));
    }
    assert_no_violations("a layer knows what stands on it", upwards);
}

/// The folders of the store, from the lowest to the highest.
const STORE_FOLDERS: [&str; 9] =
    ["model", "database", "index", "state", "boot", "read", "transfer", "upkeep", "apply"];

/// This sees paths. It does not see the call of a method that a higher folder has added to a shared type.
#[test]
fn each_folder_of_the_store_names_only_those_below_it() {
    let dir = root().join("crates/store/src");
    let mut upwards = Vec::new();
    for (file, text) in sources(&["crates/store/src"]) {
        let path = file.strip_prefix(&dir).expect("below it");
        let is_test = path.starts_with("tests") || path.ends_with("tests.rs") || path == "testing.rs";
        if is_test || path == "lib.rs" {
            continue;
        }
        let rank = STORE_FOLDERS.iter().position(|folder| path.starts_with(folder));
        let rank = rank.unwrap_or_else(|| panic!("{} is in none of the folders", path.display()));

        // The folders from `state` on add their methods to the handle.
        let mut allowed = STORE_FOLDERS[..=rank].to_vec();
        allowed.extend(allowed.contains(&"state").then_some("Store"));
        let is_allowed = |rest: &str| {
            rest.split(|it: char| !it.is_alphanumeric()).next().is_some_and(|name| allowed.contains(&name))
        };
        // So many steps up lead to the crate's root, which exports all folders.
        let to_root = "super::".repeat(path.iter().count() - usize::from(path.ends_with("mod.rs")));
        let is_above =
            |line: &&str| line.contains(&to_root) || !line.split("crate::").skip(1).all(is_allowed);

        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let above = code.lines().filter(|line| !line.trim_start().starts_with("//")).filter(is_above);
        upwards.extend(above.map(|line| format!("{}: {line}", file.display())));
    }
    assert_no_violations("a folder knows what stands on it", upwards);
}

#[test]
fn no_command_is_the_library_of_another() {
    let files = sources(&["src/cli"]).into_iter().filter(|(file, _)| !file.ends_with("src/cli/mod.rs"));
    let mut imports = Vec::new();
    for (file, text) in files {
        let code = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
        let is_command =
            file.parent().is_some_and(|dir| dir.ends_with("commands")) || file.ends_with("up/mod.rs");
        let names_one = |line: &&str| line.contains("commands::") || (is_command && line.contains("super::"));
        imports.extend(code.lines().filter(names_one).map(|line| format!("{}: {line}", file.display())));
    }
    assert_no_violations("move what is shared out of src/cli/commands", imports);
}

/// `docs` prints the server's own tables, `txn --dry-run` runs its own validation, and `lab` shows its page.
#[test]
fn no_command_takes_helpers_from_the_http_server() {
    let files = sources(&["src/cli"])
        .into_iter()
        .filter(|(file, _)| !file.ends_with("commands/docs.rs") && !file.ends_with("txn/preview.rs"));
    let takers = files.filter(|(_, text)| {
        text.replace("use bellwether_http::web;", "").contains("use bellwether_http")
            || text.contains("use bellwether_api")
    });
    assert_no_violations(
        "move the helper to crates/base",
        takers.map(|(file, _)| file.display().to_string()).collect(),
    );
}

/// A program does not run with an older C library than the one with which it was built.
#[test]
fn all_stages_of_the_image_are_of_one_release() {
    let dockerfile = read("Dockerfile");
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
    let readme = read("README.md");
    let help = std::process::Command::new(env!("CARGO_BIN_EXE_bellwether")).arg("--help").output();
    let help = String::from_utf8(help.expect("the binary runs").stdout).expect("help is text");
    for line in readme.lines().map(|line| line.trim().trim_start_matches("$ ")) {
        let Some(rest) = line.strip_prefix("bellwether ") else { continue };
        let command = rest.split_whitespace().next().unwrap_or_default();
        let plain = command.chars().all(|c| c.is_ascii_lowercase());
        assert!(!plain || help.contains(&format!("  {command}")), "README shows {line:?}");
    }
}

/// Each numbered step in `ARCHITECTURE.md` begins with its file and its function, which must exist.
#[test]
fn the_architecture_steps_name_existing_functions() {
    let page = read("ARCHITECTURE.md");
    let is_step = |line: &&str| line.starts_with(|first: char| first.is_ascii_digit());
    let steps: Vec<&str> = page.lines().filter(is_step).collect();
    assert!(steps.len() > 30, "the lives are gone: {steps:?}");
    let missing = steps.into_iter().filter(|step| {
        let mut words = step.split('`').skip(1).step_by(2);
        let (file, function) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let (name, path) = file.split_once('/').unwrap_or_default();
        let text =
            fs::read_to_string(root().join("crates").join(name).join("src").join(path)).unwrap_or_default();
        !text.contains(&format!("fn {function}(")) && !text.contains(&format!("fn {function}<"))
    });
    assert_no_violations("mend these steps", missing.map(str::to_owned).collect());
}

/// The recipes of the justfile call programs, scripts and packages that are there; those that take no time
/// are run.
#[test]
fn the_recipes_call_existing_programs() {
    let justfile = read("justfile");
    let commands = justfile.lines().filter(|line| line.starts_with(' '));
    let is_path = |word: &&str| {
        ["tests/", "tools/", "bench/", "crates/", "proto/", ".ci/", ".cargo/"]
            .iter()
            .any(|dir| word.starts_with(dir))
    };
    let missing = |word: &&str| !root().join(word).exists();
    let paths = commands.clone().flat_map(str::split_whitespace).filter(is_path).filter(missing);
    assert_no_violations("the justfile names files that are missing", paths.map(str::to_owned).collect());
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
    let toolchain = read("rust-toolchain.toml");
    let version = toolchain.lines().find_map(|line| line.strip_prefix("channel = ")).expect("a version");
    let image = format!("FROM rust:{}-", version.trim_matches('"'));
    assert!(read("Dockerfile").contains(&image), "the Dockerfile does not begin with {image}");

    let container = format!("image: rust:{}-", version.trim_matches('"'));
    for workflow in entries(".github/workflows") {
        let text = read(&workflow);
        assert_eq!(
            text.matches("rust:").count(),
            text.matches(&container).count(),
            "{} lacks {container}",
            workflow.display()
        );
    }
}

/// The nightly workflow divides the steps among its jobs, so it does not get a new one by itself.
#[test]
fn each_step_of_the_full_run_is_in_one_nightly_job() {
    let script = read(".ci/full");
    let (_, list) = script.split_once("\nSTEPS=(").expect("the list of steps");
    let mut steps: Vec<&str> = list.split_once(')').expect("its end").0.split_whitespace().collect();
    steps.sort_unstable();

    let workflow = read(".github/workflows/nightly.yml");
    let jobs = workflow.lines().filter_map(|line| line.split_once(", steps: ")?.1.strip_suffix('}'));
    let mut in_jobs: Vec<&str> = jobs.flat_map(str::split_whitespace).collect();
    in_jobs.sort_unstable();
    assert_eq!(in_jobs, steps);
}
