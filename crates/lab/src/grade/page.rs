//! Draws a timeline as a space-time diagram: a line for each node and client, and an arrow for each message.
//!
//! Time runs downwards, but not to scale, because an election takes milliseconds and the wait for it seconds. So each
//! moment gets one row. The page has no scripts, and all of the student's text passes through [`escape`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use super::report::{Outcome, Report, StageReport};
use super::stages::Flaw;
use super::timeline::{Call, Events, Message};
use super::{excerpt, name};

const ROW: usize = 17;
const TOP: usize = 50;
/// The room for the times, and the distance between two lines.
const LEFT: usize = 110;
const LANE: usize = 270;
const LABEL_CHARS: usize = 40;
/// Between two requests or faults, each kind of message on each link is drawn this often at the beginning and at the
/// end. More heartbeats would only make the page longer.
const REPEATS: usize = 1;
/// Limit of messages and of requests in one diagram. The last ones stay.
const MAX_MESSAGES: usize = 400;
const MAX_CALLS: usize = 60;

const STYLE: &str = "
body { margin: 2rem auto; padding: 0 1rem; max-width: 1250px; font: 16px/1.5 system-ui, sans-serif; color: #1d2430; background: #fff }
summary { cursor: pointer; padding: .3rem 0 } pre { padding: 1rem; background: #f4f5f7; white-space: pre-wrap; overflow-wrap: anywhere }
.passed b { color: #17713a } .failed b { color: #c22020 } .skipped { color: #667; margin: .3rem 1.1rem }
svg { display: block; max-width: 100%; height: auto; font: 11px ui-monospace, monospace }
svg text { paint-order: stroke; stroke: #fff; stroke-width: 3px; fill: currentColor } svg path { fill: none; stroke: currentColor }
.lane { color: #aab } .lane text { color: #1d2430; font-size: 14px; font-weight: bold } .time { color: #667 }
.message { color: #66707f } .lost { color: #a55b00 } .lost path { stroke-dasharray: 4 3 } .call { color: #1a5fb4 }
.proof { color: #6a2bb0; font-weight: bold } .contradiction { color: #c22020; font-weight: bold }
.proof path, .contradiction path { stroke-width: 2 } .fault rect { fill: #ffe9b0 } .fault text { stroke: none; font-weight: bold }";

/// Makes any text safe as the content or a quoted attribute of HTML, SVG and XML.
pub fn escape(text: &str) -> String {
    let escape = |c: char| match c {
        '&' | '<' | '>' | '"' | '\'' => format!("&#{};", u32::from(c)),
        '\n' | '\t' => c.to_string(),
        // XML has no way to write these.
        _ if c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    };
    text.chars().map(escape).collect()
}

pub fn page(report: &Report) -> String {
    let (command, seed) = (escape(&report.command.join(" ")), report.seed);
    let verdict = if report.passed { "passed" } else { "failed" };
    let stages: String = report.stages.iter().map(section).collect();
    format!(
        r#"<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>Grading {verdict}: {command}</title><style>{STYLE}</style></head>
<body><h1>Grading {verdict}</h1><p><code>{command}</code>, with seed {seed}</p>
<p>Time runs downwards, not to scale. <span class="call">Requests of clients</span>, <span class="message">messages between nodes</span>,
<span class="lost">lost messages</span>, <span class="proof">the evidence</span> and <span class="contradiction">the contradiction</span> have their own colours.
Repeated messages are left out. Point at an arrow for its text.</p>
{stages}</body></html>
"#
    )
}

fn section(stage: &StageReport) -> String {
    let (title, diagram) =
        (format!("{}. {}: {}", stage.number, stage.name, escape(stage.title)), &stage.diagram);
    match (&stage.finding, stage.outcome) {
        (Some(finding), _) => {
            let finding = escape(&finding.to_string());
            format!(
                "<details open><summary class=\"failed\"><b>failed</b> {title}</summary><pre>{finding}</pre>{diagram}</details>\n"
            )
        }
        (None, Outcome::Skipped) => format!("<p class=\"skipped\">skipped {title}</p>\n"),
        (None, _) => {
            format!("<details><summary class=\"passed\"><b>passed</b> {title}</summary>{diagram}</details>\n")
        }
    }
}

struct Arrow {
    /// The lanes, and the times.
    from: usize,
    to: usize,
    sent: Duration,
    /// `None` if it never arrives.
    arrived: Option<Duration>,
    class: &'static str,
    label: String,
    /// The longer text, for the pointer.
    title: String,
}

/// The diagram of one stage, as SVG. The clients' lanes come first.
pub fn diagram(events: &Events, nodes: usize, flaw: Option<&Flaw>) -> String {
    let evidence = flaw.map_or(&[][..], |flaw| &flaw.evidence);
    let is_evidence = |call: &&Call| evidence.iter().any(|it| (it.began, it.node) == (call.began, call.node));
    let others: Vec<&Call> = events.calls.iter().filter(|call| !is_evidence(call)).collect();
    let others = others[others.len().saturating_sub(MAX_CALLS)..].iter().map(|call| (*call, "call"));
    let class = |place: usize| if place + 1 == evidence.len() { "contradiction" } else { "proof" };
    let calls: Vec<(&Call, &str)> =
        others.chain(evidence.iter().enumerate().map(|(i, it)| (it, class(i)))).collect();

    let clients: BTreeSet<usize> = calls.iter().map(|(call, _)| call.client).collect();
    let clients: Vec<usize> = clients.into_iter().collect();
    let mut arrows: Vec<Arrow> =
        calls.iter().flat_map(|(call, class)| call_arrows(call, class, &clients)).collect();

    let landmarks = events.faults.iter().map(|(at, _)| *at).chain(calls.iter().map(|(call, _)| call.began));
    let messages = thinned(events, &landmarks.collect());
    arrows.extend(messages.into_iter().map(|message| message_arrow(message, clients.len())));

    let lanes = clients.iter().map(|client| format!("client {}", client + 1)).chain((0..nodes).map(name));
    draw(&lanes.collect::<Vec<_>>(), &arrows, &events.faults)
}

fn call_arrows(call: &Call, class: &'static str, clients: &[usize]) -> [Arrow; 2] {
    let (client, node) = (clients.partition_point(|it| *it < call.client), clients.len() + call.node);
    // Clients have no delay, so their arrows are level.
    let arrow = |from, to, sent, arrived, title: String| Arrow {
        from,
        to,
        sent,
        arrived,
        class,
        label: title.clone(),
        title,
    };

    let mut reply = arrow(node, client, call.ended, call.status().map(|_| call.ended), call.answer());
    if let (Some(status), Some(role)) = (call.status(), call.json["role"].as_str()) {
        reply.label = format!(
            "{status} {role}, term {}, leader {}",
            call.json["term"],
            call.leader_id().unwrap_or("none")
        );
    } else if let (&http::Method::GET, Some(Some(value))) = (&call.method, call.value()) {
        reply.label = format!("200 value {value}");
    }
    [arrow(client, node, call.began, Some(call.began), call.request()), reply]
}

fn message_arrow(message: &Message, clients: usize) -> Arrow {
    let Message { from, to, sent, arrived, .. } = *message;
    let (class, title) = (arrived.map_or("lost", |_| "message"), message.text.clone().unwrap_or_default());
    Arrow { from: clients + from, to: clients + to, sent, arrived, class, label: label(message), title }
}

/// The first line without the version of HTTP, such as `POST /internal/heartbeat` or `200 OK`.
fn label(message: &Message) -> String {
    let line = message.text.as_deref().map_or("bytes", |text| text.lines().next().unwrap_or_default());
    line.split_whitespace().filter(|word| !word.starts_with("HTTP/")).collect::<Vec<_>>().join(" ")
}

/// The first and the last messages of each kind on each link, between any two landmarks.
fn thinned<'e>(events: &'e Events, landmarks: &BTreeSet<Duration>) -> Vec<&'e Message> {
    let mut kinds: BTreeMap<_, Vec<&Message>> = BTreeMap::new();
    for message in &events.messages {
        let after = landmarks.range(..=message.sent).next_back().copied();
        // Numbers in the first line are usually terms or indexes.
        let kind: String = label(message).chars().filter(|c| !c.is_ascii_digit()).take(LABEL_CHARS).collect();
        kinds
            .entry((after, message.from, message.to, message.arrived.is_some(), kind))
            .or_default()
            .push(message);
    }

    let ends = |mut same: Vec<&'e Message>| {
        same.drain(REPEATS.min(same.len())..same.len().saturating_sub(REPEATS).max(REPEATS.min(same.len())));
        same
    };
    let mut kept: Vec<&Message> = kinds.into_values().flat_map(ends).collect();
    kept.sort_by_key(|message| message.sent);
    kept.split_off(kept.len().saturating_sub(MAX_MESSAGES))
}

fn draw(lanes: &[String], arrows: &[Arrow], faults: &[(Duration, String)]) -> String {
    let moments = arrows.iter().flat_map(|arrow| [Some(arrow.sent), arrow.arrived]).flatten();
    let moments: BTreeSet<Duration> = moments.chain(faults.iter().map(|(at, _)| *at)).collect();
    let rows: BTreeMap<Duration, usize> = moments.into_iter().zip((TOP..).step_by(ROW)).collect();
    let (width, height) = (LEFT + LANE * (lanes.len() - 1) + 130, TOP + ROW * (rows.len() + 1));
    let x = |lane: usize| LEFT + lane * LANE;

    let mut svg = format!(
        r#"<svg viewBox="0 0 {width} {height}" width="{width}" role="img" aria-label="Space-time diagram">"#
    );
    // Writing to a string cannot fail.
    let mut add = |part: std::fmt::Arguments<'_>| _ = svg.write_fmt(part);
    for (lane, name) in lanes.iter().enumerate() {
        let (x, bottom) = (x(lane), height - 14);
        add(format_args!(
            r#"<g class="lane"><path d="M{x} 24V{bottom}"/><g text-anchor="middle"><text x="{x}" y="16">{name}</text><text x="{x}" y="{height}">{name}</text></g></g>"#
        ));
    }
    let mut last_time = String::new();
    for (at, y) in &rows {
        let time = format!("{:.2} s", at.as_secs_f64());
        if std::mem::replace(&mut last_time, time.clone()) != time {
            add(format_args!(r#"<text class="time" x="0" y="{y}">{time}</text>"#));
        }
    }
    for (at, text) in faults {
        let (y, left, middle) = (rows[at], LEFT - 40, (LEFT + width - 130) / 2);
        add(format_args!(
            r#"<g class="fault"><rect x="{left}" y="{}" width="{}" height="15"/><text x="{middle}" y="{y}" text-anchor="middle">{text}</text></g>"#,
            y - 11,
            width - left
        ));
    }
    for arrow in arrows {
        let start = (x(arrow.from) as f64, rows[&arrow.sent] as f64);
        add(format_args!(
            "{}",
            draw_arrow(arrow, start, x(arrow.to) as f64, arrow.arrived.map(|at| rows[&at] as f64))
        ));
    }
    svg + "</svg>"
}

/// An arrow that never arrives ends before its receiver, in a cross.
fn draw_arrow(arrow: &Arrow, (x1, y1): (f64, f64), receiver: f64, arrival: Option<f64>) -> String {
    let way = (receiver - x1).signum();
    let (x2, y2) = arrival.map_or((receiver - way * 30.0, y1), |y| (receiver, y));
    let end = match arrival {
        Some(_) => format!("M{} {}L{x2} {y2}L{} {}", x2 - way * 8.0, y2 - 4.0, x2 - way * 8.0, y2 + 4.0),
        None => format!("M{} {}l8 8m0 -8l-8 8", x2 - 4.0, y2 - 4.0),
    };

    let (class, title, label) =
        (arrow.class, escape(&arrow.title), escape(&excerpt(&arrow.label, LABEL_CHARS)));
    let (anchor, text_x, text_y) = (if way > 0.0 { "start" } else { "end" }, x1 + way * 6.0, y1 - 3.0);
    let mark = match class == "contradiction" && way < 0.0 {
        true => format!(r#"<text x="{}" y="{text_y}">◀ contradiction</text>"#, x1 + 8.0),
        false => String::new(),
    };
    format!(
        r#"<g class="{class}"><title>{title}</title><path d="M{x1} {y1}L{x2} {y2}"/><path style="stroke-dasharray:none" d="{end}"/><text x="{text_x}" y="{text_y}" text-anchor="{anchor}">{label}</text>{mark}</g>"#
    )
}
