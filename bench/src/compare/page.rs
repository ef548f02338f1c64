//! The parts that all pages have in common: their beginning, their tables, and their files.

use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;

use super::disk::Disk;
use crate::probe::machine::Machine;

/// The results of a run, which become a page in Markdown.
pub trait Page: Serialize {
    /// `stem` is the prefix of the pictures' file names. `None` leaves the pictures out.
    fn markdown(&self, stem: Option<&str>) -> String;

    /// The pictures as SVG, each with the suffix of its file name.
    fn pictures(&self) -> Result<Vec<(&'static str, String)>> {
        Ok(Vec::new())
    }

    /// Writes the page and its pictures.
    fn write(&self, out: &Path) -> Result<()> {
        let stem = out.file_stem().and_then(|stem| stem.to_str()).context("--out names no file")?;
        let pictures = self.pictures()?.into_iter();
        let pictures = pictures.map(|(name, svg)| (out.with_file_name(format!("{stem}-{name}.svg")), svg));
        for (path, text) in pictures.chain([(out.to_owned(), self.markdown(Some(stem)))]) {
            std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
        }
        Ok(())
    }
}

/// The version, the machine and the disk of a run.
#[derive(Debug, Serialize)]
pub struct RunInfo {
    pub command: String,
    /// The output of `bellwether --version`, which has the commit.
    pub version: String,
    pub quick: bool,
    pub machine: Machine,
    pub disk: Disk,
}

/// The beginning of a page.
pub fn head(title: &str, about: &str, circumstances: &RunInfo) -> String {
    let RunInfo { command, version, quick, machine, disk } = circumstances;
    let note =
        if *quick { "**A quick run: it shows that everything works, not how fast it is.**\n\n" } else { "" };
    let Machine { cores, memory_gib, kernel } = machine;
    format!(
        "# {title}\n\n<!-- Written by bench/compare; don't edit. -->\n\n{about}\n\n{note}```console\n$ {command}\n```\n\n\
        Measured with the release build of `{version}`, on {cores} cores, {memory_gib} GiB of memory, Linux {kernel}. \
        {disk}"
    )
}

/// A table with this header, which includes the line below it.
pub fn table(header: &str, rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let rows = rows.into_iter().map(|cells| format!("| {} |\n", cells.join(" | ")));
    format!("{header}\n{}\n", rows.collect::<String>())
}
