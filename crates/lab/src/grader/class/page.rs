//! The results of a class as one web page, which links each submission's diagrams.

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

use super::super::page::{document, escape};
use super::super::report::Points;
use super::submission::DIAGRAM_FILE;
use super::table::{Mark, Row};
use super::{Class, RESULTS_DIR, TABLE_FILE};

const LEGEND: &str = r#"<p class="legend"><span class="mark passed">✓</span> passed,
<span class="mark untested">?</span> passed without getting into the stage's situation,
<span class="mark failed">✗</span> failed, <span class="mark">–</span> skipped. Each mark leads to its diagram.</p>"#;

pub(crate) fn page(class: &Class<'_>) -> String {
    let Class { assignment, seed, rows, .. } = class;
    let stages = assignment.counting_stages();
    let count = |holds: fn(&Row) -> bool| rows.iter().filter(|row| holds(row)).count();
    let title = format!("{} of {} submissions passed", count(Row::has_passed), rows.len());

    let mut notes = String::new();
    if count(Row::is_graded) < rows.len() {
        let missing = rows.len() - count(Row::is_graded);
        notes += &format!(
            "<p><b>Without a grade so far: {missing}.</b> The same command continues with them.</p>"
        );
    }
    notes.extend(class.warnings().iter().map(|warning| format!("<p>{}</p>", escape(warning))));

    let head = |place: usize| {
        let stage = stages[place];
        let weight = Points(assignment.rules.weight(stage.name));
        format!(
            r#"<th class="stage" title="{} (points: {weight})"><span>{}</span>"#,
            escape(stage.title),
            stage.name
        )
    };
    let passes = |place: usize| {
        let marks = rows.iter().filter_map(|row| Some(row.cells.get(place)?.mark));
        format!(r#"<td class="mark">{}"#, marks.filter(|mark| mark.is_pass()).count())
    };
    let heads: String = (0..stages.len()).map(head).collect();
    let passes: String = (0..stages.len()).map(passes).collect();
    let lines: String = rows.iter().map(|row| line(row, stages.len())).collect();

    let max_points = Points(assignment.max_points());
    let body = format!(
        r#"<header><h1>{title}</h1><p>with seed {seed}. Also as <a href="{TABLE_FILE}">{TABLE_FILE}</a></p></header>{notes}{LEGEND}
<table class="class"><thead><tr><th>Submission<th class="points">Points of {max_points}{heads}<th>First failure or remark</thead>
<tbody>{lines}</tbody><tfoot><tr><th>Passed by<td>{passes}<td></tfoot></table>"#
    );
    document(&title, &body)
}

fn line(row: &Row, stages: usize) -> String {
    let (name, note) = (escape(&row.name), escape(&row.with_other_copies(&row.note)));
    if !row.is_graded() {
        return format!(
            "<tr><th><bdi>{name}</bdi><td><td colspan=\"{stages}\">not graded<td class=\"note\">{note}\n"
        );
    }

    let directory = percent_encode(row.file_name.as_encoded_bytes(), NON_ALPHANUMERIC);
    let link = format!("{RESULTS_DIR}/{directory}/{DIAGRAM_FILE}");
    let marks = row.cells.iter().map(|cell| {
        let (class, sign) = match cell.mark {
            Mark::Passed => ("passed", '✓'),
            Mark::Untested => ("untested", '?'),
            Mark::Failed => ("failed", '✗'),
            Mark::Skipped => ("not-run", '–'),
        };
        format!(
            r#"<td class="mark {class}"><a href="{link}#{0}" title="{0}: {class}">{sign}</a>"#,
            cell.stage
        )
    });
    let name = escape(&row.directory);
    let (points, marks) = (row.points(), marks.collect::<String>());
    format!(
        "<tr><th><a href=\"{link}\"><bdi>{name}</bdi></a><td class=\"points\">{points}{marks}<td class=\"note\">{note}\n"
    )
}
