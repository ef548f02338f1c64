//! The result of each submission with the assignment's weights, and all of them as CSV.

use std::ffi::OsString;
use std::io;

use bellwether_base::text::cell;

use super::super::assignment::Assignment;
use super::super::output::is_error;
use super::super::report::{Outcome, Points};
use super::project;
use super::submission::{Grade, Submission};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    Passed,
    /// Passed without getting into the stage's situation.
    Untested,
    Failed,
    Skipped,
}

impl Mark {
    pub(crate) fn is_pass(self) -> bool {
        matches!(self, Self::Passed | Self::Untested)
    }
}

pub(super) struct Cell {
    pub stage: &'static str,
    pub mark: Mark,
    pub points: f64,
}

pub struct Row {
    pub name: String,
    pub(super) file_name: OsString,
    /// The directory that ran. Empty unless the submission is graded.
    pub(super) directory: String,
    /// One for each stage that counts. Empty unless the submission is graded.
    pub(super) cells: Vec<Cell>,
    max_points: f64,
    has_started: bool,
    /// The first failure or remark, or the reason why there is no grade.
    pub(super) note: String,
    /// Where else the work may be, if a stage has not passed.
    other_copies: Option<String>,
}

impl Row {
    /// `graded` is `None` before the submission's turn.
    pub(super) fn new(
        submission: &Submission,
        assignment: &Assignment,
        graded: Option<io::Result<Grade>>,
    ) -> Self {
        let has_started = matches!(&graded, Some(Ok(grade)) if grade.has_started());
        let (cells, note) = match graded {
            None => Default::default(),
            Some(Err(error)) => (Vec::new(), error.to_string()),
            Some(Ok(grade)) => (score(&grade, assignment), note(&grade, assignment)),
        };
        let Submission { name, file_name, .. } = submission.clone();
        let directory = if cells.is_empty() { String::new() } else { submission.directory() };
        let has_failure = cells.iter().any(|cell| !cell.mark.is_pass());
        let other_copies = has_failure.then(|| project::other_copies(&submission.root, assignment)).flatten();
        let max_points = assignment.max_points();
        Self { name, file_name, directory, cells, max_points, has_started, note, other_copies }
    }

    pub(super) fn with_other_copies(&self, text: &str) -> String {
        self.other_copies.as_ref().map_or(text.to_owned(), |copies| format!("{text}; {copies}"))
    }

    pub fn is_graded(&self) -> bool {
        !self.cells.is_empty()
    }

    pub fn has_passed(&self) -> bool {
        self.is_graded() && self.cells.iter().all(|cell| cell.mark.is_pass())
    }

    /// Whether its build has failed, or its nodes never listened.
    pub(crate) fn has_failed_to_start(&self) -> bool {
        self.is_graded() && !self.has_started
    }

    pub fn status(&self) -> &'static str {
        match (self.is_graded(), self.has_passed()) {
            (true, true) => "passed",
            (true, false) if self.has_failed_to_start() => "did not start",
            (true, false) => "failed",
            (false, _) => "not graded",
        }
    }

    pub(super) fn points(&self) -> Points {
        Points(self.cells.iter().map(|cell| cell.points).sum())
    }

    /// The names of the stages with this mark.
    pub(super) fn stages(&self, mark: Mark) -> Vec<&'static str> {
        self.cells.iter().filter(|cell| cell.mark == mark).map(|cell| cell.stage).collect()
    }

    pub fn has_untested_stages(&self) -> bool {
        !self.stages(Mark::Untested).is_empty()
    }

    /// One line for the terminal, without the name. It may contain the student's text.
    pub fn summary(&self) -> String {
        if !self.has_started {
            return self.note.clone();
        }
        let mut text = format!("{} of {} points", self.points(), Points(self.max_points));
        for (word, mark) in [("failed", Mark::Failed), ("untested", Mark::Untested)] {
            if let stages @ [_, ..] = &self.stages(mark)[..] {
                text += &format!("; {word}: {}", stages.join(", "));
            }
        }
        self.with_other_copies(&text)
    }
}

fn score(grade: &Grade, assignment: &Assignment) -> Vec<Cell> {
    let mut cells = Vec::new();
    for stage in assignment.counting_stages() {
        let result = grade.stages.iter().find(|result| result.name == stage.name);
        let mark = match result.map(|result| (result.outcome, result.untested)) {
            Some((Outcome::Passed, false)) => Mark::Passed,
            Some((Outcome::Passed, true)) => Mark::Untested,
            Some((Outcome::Failed, _)) => Mark::Failed,
            Some((Outcome::Skipped, _)) | None => Mark::Skipped,
        };
        // The saved result may have other weights.
        let points = if mark.is_pass() { assignment.rules.weight(stage.name) } else { 0.0 };
        cells.push(Cell { stage: stage.name, mark, points });
    }
    cells
}

/// The first failure, or else the first remark on a pass.
fn note(grade: &Grade, assignment: &Assignment) -> String {
    let counting = assignment.counting_stages();
    let results = grade.stages.iter().filter(|result| counting.iter().any(|stage| stage.name == result.name));
    let Some(result) = results.clone().find(|result| result.outcome != Outcome::Passed) else {
        let mut remarks = results.filter_map(|it| Some(format!("{}: {}", it.name, it.remarks.first()?)));
        return remarks.next().unwrap_or_default();
    };
    let Some(finding) = &result.finding else {
        return format!("{}: the grading ended before it", result.name);
    };

    // Only its output tells a syntax error from a missing file or a missing tool.
    let lines =
        finding.logs.values().next().filter(|_| !grade.has_started()).map(Vec::as_slice).unwrap_or_default();
    match lines.iter().find(|line| is_error(line)).or(lines.last()) {
        Some(line) => format!("{}: {}", finding.happened, line.trim()),
        None => format!("{}: {}", result.name, finding.happened),
    }
}

/// A submission without a grade has empty fields instead of zeros.
pub(super) fn csv(assignment: &Assignment, rows: &[Row]) -> String {
    let stages: Vec<&str> = assignment.counting_stages().iter().map(|stage| stage.name).collect();
    // Without the byte-order mark, Excel garbles names outside of ASCII.
    let mut csv = format!(
        "\u{feff}submission,points,max_points,status,first_failure,untested,{},directory\r\n",
        stages.join(",")
    );
    for row in rows {
        let mut fields = vec![
            text_field(&row.name),
            if row.is_graded() { row.points().to_string() } else { String::new() },
            Points(row.max_points).to_string(),
            row.status().to_owned(),
            row.cells.iter().find(|cell| !cell.mark.is_pass()).map_or("", |cell| cell.stage).to_owned(),
            row.stages(Mark::Untested).join(" "),
        ];
        let points = |place| row.cells.get(place).map(|cell: &Cell| Points(cell.points).to_string());
        fields.extend((0..stages.len()).map(|place| points(place).unwrap_or_default()));
        fields.push(if row.is_graded() { text_field(&row.directory) } else { String::new() });
        csv += &(fields.join(",") + "\r\n");
    }
    csv
}

/// A spreadsheet would run a name such as `=1+1`, and change `007` or `3-4`. An apostrophe before it prevents both.
fn text_field(name: &str) -> String {
    let is_formula = !name.starts_with(char::is_alphanumeric);
    let is_numeric = name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_digit() || ".,:/+-eE% ".contains(c));
    // A student's number comes back as it is, and must still match in other tables.
    let stays = name.len() <= 11 && !name.starts_with('0') && name.chars().all(|c| c.is_ascii_digit());
    let guard = if is_formula || (is_numeric && !stays) { "'" } else { "" };
    format!("\"{guard}{}\"", cell(name).replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_text_in_a_spreadsheet() {
        for (name, field) in [
            ("Zoë, \"Z\"", r#""Zoë, ""Z""""#),
            ("=HYPERLINK(1)", r#""'=HYPERLINK(1)""#),
            (" @x", r#""' @x""#),
            ("a\n=1", r#""a\u000a=1""#),
            ("007", r#""'007""#),
            ("3-4", r#""'3-4""#),
            ("1234567890123456", r#""'1234567890123456""#),
            ("20261234", r#""20261234""#),
            ("2026_team", r#""2026_team""#),
        ] {
            assert_eq!(text_field(name), field);
        }
    }
}
