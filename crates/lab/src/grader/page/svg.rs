//! Draws the rows of a diagram: a lane for the client and each node, and an arrow for each message.

use std::collections::BTreeMap;

use super::super::timeline::Phase;
use super::super::{excerpt, name};
use super::escape;
use super::rows::{Arrow, Content, Lane, Row};

const ROW: i32 = 15;
/// The place of the client's lane, which leaves room for the times, and the distance between two lanes.
const LEFT: i32 = 75;
const LANE: i32 = 290;
/// The labels of the last two lanes reach into this margin.
const RIGHT: i32 = 250;
/// The band of a node's role, and the stripe of its term.
const BAND: i32 = 26;
const STRIPE: i32 = 4;
const LABEL_CHARS: usize = 78;
const CHAR_WIDTH: i32 = 7;
const TOOLTIP_CHARS: usize = 1000;
/// As many colours as the style has for terms.
const TERM_COLOURS: u64 = 6;

fn x_of(lane: Lane) -> i32 {
    lane.map_or(LEFT, |node| LEFT + LANE * (node as i32 + 1))
}

fn y_of(row: usize) -> i32 {
    ROW * (row as i32 + 1)
}

fn width(nodes: usize) -> i32 {
    x_of(Some(nodes - 1)) + RIGHT
}

pub(crate) fn head(nodes: usize) -> String {
    let lanes =
        [(None, "client".to_owned())].into_iter().chain((0..nodes).map(|node| (Some(node), name(node))));
    let names: String = lanes
        .map(|(lane, name)| format!(r#"<text class="name" x="{}" y="17">{name}</text>"#, x_of(lane)))
        .collect();
    format!(r#"<svg width="{}" height="24" text-anchor="middle">{names}</svg>"#, width(nodes))
}

pub(crate) fn body(rows: &[Row], nodes: usize) -> String {
    let (width, height) = (width(nodes), y_of(rows.len()));
    let mut svg = format!(r#"<svg width="{width}" height="{height}">"#);
    for lane in [None].into_iter().chain((0..nodes).map(Some)) {
        svg += &format!(r#"<path class="lane" d="M{} 0V{height}"/>"#, x_of(lane));
    }
    (0..nodes).for_each(|node| svg += &bands(rows, node));

    // The last row of each exchange, to which its next one is joined.
    let mut last_rows: BTreeMap<usize, i32> = BTreeMap::new();
    let mut last_time = String::new();
    for (place, Row { at, content }) in rows.iter().enumerate() {
        let y = y_of(place);
        let time = format!("{:.2} s", at.as_secs_f64());
        if time != last_time {
            svg += &format!(r#"<text class="time" x="4" y="{}">{time}</text>"#, y - 2);
            last_time = time;
        }
        svg += &match content {
            Content::Fault(text) => fault(text, y, width),
            Content::Phase(node, phase) => phase_label(*node, *phase, y),
            Content::Output(node, line) => output(*node, line, y, nodes),
            Content::Arrow(arrow) | Content::Departure(arrow) | Content::Arrival(arrow) => {
                draw_arrow(content, arrow, y, last_rows.insert(arrow.exchange, y))
            }
        };
    }
    svg + "</svg>"
}

/// Colours the lane of a node from each change to the next.
fn bands(rows: &[Row], node: usize) -> String {
    let changes = rows.iter().enumerate().filter_map(|(place, row)| match row.content {
        Content::Phase(of, phase) if of == node => Some((y_of(place) - ROW + 2, phase)),
        _ => None,
    });
    let changes: Vec<(i32, Phase)> = changes.collect();
    let ends = changes.iter().skip(1).map(|(y, _)| *y).chain([y_of(rows.len())]);

    let band = |(&(top, phase), bottom): (&(i32, Phase), i32)| {
        let rect = |class: &str, width: i32| {
            let x = x_of(Some(node)) - width / 2;
            format!(r#"<rect class="{class}" x="{x}" y="{top}" width="{width}" height="{}"/>"#, bottom - top)
        };
        match phase {
            Phase::Down => String::new(),
            Phase::Started => rect("started", BAND),
            Phase::Frozen => rect("frozen", BAND),
            Phase::Running { role, term } => {
                rect(role.word(), BAND) + &rect(&format!("stripe term-{}", term % TERM_COLOURS), STRIPE)
            }
        }
    };
    changes.iter().zip(ends).map(band).collect()
}

fn phase_label(node: usize, phase: Phase, y: i32) -> String {
    let (class, text) = match phase {
        Phase::Down => ("away".to_owned(), "down".to_owned()),
        Phase::Started => ("away".to_owned(), "started".to_owned()),
        Phase::Frozen => ("away".to_owned(), "frozen".to_owned()),
        Phase::Running { role, term } => {
            (format!("term-{}", term % TERM_COLOURS), format!("{}, term {term}", role.word()))
        }
    };
    format!(
        r#"<text class="phase {class}" x="{}" y="{}">{text}</text>"#,
        x_of(Some(node)) + BAND / 2 + 4,
        y - 2
    )
}

/// A mark on the lane, and the line beside it. A long line of the last node has more room on the left.
fn output(node: usize, line: &str, y: i32, nodes: usize) -> String {
    let (x, gap) = (x_of(Some(node)), BAND / 2 + 4);
    let [left, right] = [x - LEFT, width(nodes) - x].map(|room| ((room - gap) / CHAR_WIDTH) as usize);
    let (start, anchor, chars) = match node + 1 == nodes && line.chars().nth(right).is_some() {
        true => (x - gap, "end", left),
        false => (x + gap, "start", right),
    };
    let [title, line] = [TOOLTIP_CHARS, chars].map(|chars| escape(&excerpt(line, chars)));
    format!(
        r#"<g class="output"><title>{title}</title><circle cx="{x}" cy="{}" r="4"/><text x="{start}" y="{}" text-anchor="{anchor}">{line}</text></g>"#,
        y - 6,
        y - 2
    )
}

fn fault(text: &str, y: i32, width: i32) -> String {
    format!(
        r#"<g class="fault"><rect x="{LEFT}" y="{}" width="{}" height="{}"/><text x="{}" y="{}">{}</text></g>"#,
        y - ROW + 2,
        width - LEFT,
        ROW - 1,
        LEFT + 8,
        y - 2,
        escape(text)
    )
}

/// `joined` is the row of the exchange's last arrow. A late message waits halfway between its two rows, and a lost one
/// ends in a cross.
fn draw_arrow(content: &Content, arrow: &Arrow, y: i32, joined: Option<i32>) -> String {
    let (sender, receiver) = (x_of(arrow.from), x_of(arrow.to));
    let way = (receiver - sender).signum();
    let halfway = receiver - way * LANE / 4;

    let (start, end) = match content {
        Content::Departure(_) => (sender, halfway),
        Content::Arrival(_) => (halfway, receiver),
        _ if arrow.is_lost => (sender, receiver - way * 30),
        _ => (sender, receiver),
    };
    let line = format!("M{start} {}V{y}H{end}", joined.unwrap_or(y));
    let tip = match content {
        Content::Departure(_) => String::new(),
        _ if arrow.is_lost => format!("M{} {}l8 8m0 -8l-8 8", end - 4, y - 4),
        _ => format!("M{} {}L{end} {y}L{} {}", end - way * 8, y - 3, end - way * 8, y + 3),
    };

    let prefix = match content {
        Content::Arrival(_) => "arrives: ",
        _ if arrow.is_reply => "↩ ",
        _ => "",
    };
    let mark = if arrow.class == "contradiction" && arrow.is_reply { "  ◀ contradiction" } else { "" };
    let chars = LABEL_CHARS + receiver.abs_diff(sender) as usize / LANE as usize * 40 - 40;
    let label = escape(&excerpt(&arrow.label, chars));
    format!(
        r#"<g class="{}"><title>{}</title><path class="way" d="{line}"/><path d="{tip}"/><text x="{}" y="{}">{prefix}{label}{mark}</text></g>"#,
        arrow.class,
        escape(&arrow.title),
        sender.min(receiver) + BAND / 2 + 4,
        y - 3
    )
}
