//! The files with which a student begins: a server without elections or replication, its tasks, and an assignment.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use super::assignment::FILE_NAME;

macro_rules! starter {
    ($path:literal) => {
        include_str!(concat!("../../starters/", $path))
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Language {
    /// Python 3.9 or later, without any package
    #[value(alias = "py")]
    Python,
    /// TypeScript on Node.js 18 or later, built with npm
    #[value(name = "typescript", alias = "ts")]
    TypeScript,
}

impl Language {
    /// The file that the student edits.
    pub fn main_file(self) -> &'static str {
        match self {
            Self::Python => "node.py",
            Self::TypeScript => "src/node.ts",
        }
    }

    fn files(self) -> Vec<(&'static str, String)> {
        let (commands, own): (&str, &[_]) = match self {
            Self::Python => (
                "command = \"python3 node.py\"\n",
                &[
                    ("node.py", starter!("python/node.py")),
                    ("plumbing.py", starter!("python/plumbing.py")),
                    (".gitignore", "__pycache__/\ngrade.html\n"),
                ],
            ),
            Self::TypeScript => (
                "build = \"npm install --prefer-offline --no-audit --no-fund --loglevel=error && node node_modules/typescript/lib/tsc.js\"\n\
                 command = \"node --enable-source-maps dist/node.js\"\n",
                &[
                    ("src/node.ts", starter!("typescript/src/node.ts")),
                    ("src/plumbing.ts", starter!("typescript/src/plumbing.ts")),
                    ("package.json", starter!("typescript/package.json")),
                    ("tsconfig.json", starter!("typescript/tsconfig.json")),
                    (".gitignore", "dist/\nnode_modules/\ngrade.html\n"),
                ],
            ),
        };
        let shared = [
            (FILE_NAME, starter!("assignment.toml").replace("# COMMANDS\n", commands)),
            ("README.md", starter!("tasks.md").replace("MAIN_FILE", self.main_file())),
        ];
        own.iter().map(|(path, text)| (*path, (*text).to_owned())).chain(shared).collect()
    }
}

/// Writes a starter into a directory, which may exist. If any of its files exists, nothing is written.
pub fn write(directory: &Path, language: Language) -> io::Result<()> {
    let files = language.files();
    if let Some((path, _)) = files.iter().find(|(path, _)| directory.join(path).symlink_metadata().is_ok()) {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("it has a file {path} already")));
    }

    for (path, text) in files {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().expect("it lies in the directory"))?;
        File::create_new(path)?.write_all(text.as_bytes())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::super::STAGES;
    use super::super::assignment::Assignment;
    use super::*;

    #[test]
    fn a_starter_has_a_task_for_each_stage_and_a_valid_assignment() {
        for language in Language::value_variants() {
            let directory = tempfile::tempdir().expect("a directory");
            write(directory.path(), *language).expect("written");
            let read = |name| fs::read_to_string(directory.path().join(name)).expect("written");

            let tasks = read("README.md");
            for stage in &STAGES {
                assert!(tasks.contains(&format!("{}. `{}`", stage.number(), stage.name)), "{}", stage.name);
            }
            let assignment = Assignment::parse(read(FILE_NAME).into_bytes()).expect("valid");
            assert!(!assignment.command.is_empty() && assignment.max_points() == 10.0);
            assert!(write(directory.path(), *language).is_err());
        }
    }
}
