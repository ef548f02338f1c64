//! Records every event of a history in order, with its simulated time and host, and computes a hash over all
//! events. Two histories with the same hash were the same.
//!
//! The nodes' own log is the richest source, so a `tracing` layer turns each of its lines into an event.
//! Clients, faults and the network add their own events. This layer also notices which node reports that it
//! became the leader, that it joins the cluster, or that it compacts, which a periodic check could miss.
//!
//! All state in this module belongs to one thread, because each history runs in its own thread.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::{LookupSpan, SpanRef};

/// FNV-1a with 64 bits. The hash must reveal differences, but does not need to resist attackers.
const HASH_START: u64 = 0xcbf2_9ce4_8422_2325;
const HASH_PRIME: u64 = 0x0100_0000_01b3;
/// The name of turmoil's span around a host's turn.
const HOST_SPAN: &str = "node";
/// The string with which a node logs that it leads (the node's `event_log`).
const LEADER_WORDS: &str = "Became LEADER for term ";
/// The beginning of the message with which a node logs that a leader has accepted it (`membership/join`).
const JOIN_WORDS: &str = "this directory is empty: ";
/// The words before the revision at which a leader compacts by itself (`maintenance/compaction`).
const COMPACTION_WORDS: &str = "proposing a compaction at revision ";

struct Trace {
    hash: u64,
    events: u64,
    /// Simulated milliseconds at the last event that knew the time.
    at_ms: u128,
    /// The host whose turn it is. Empty for the runner itself.
    host: String,
    file: Option<std::io::BufWriter<std::fs::File>>,
    /// The events of each host.
    logs: BTreeMap<String, String>,
    leaders: Leaders,
    /// See [`take_joining`].
    joining: BTreeSet<String>,
    /// See [`compacted_by_leaders`].
    compacted: u64,
}

/// The leaders of each term.
#[derive(Clone, Debug, Default)]
pub struct Leaders {
    pub by_term: BTreeMap<u64, BTreeSet<String>>,
    /// The time at which each leader of `by_term` first reported itself.
    pub first_seen: Vec<(Duration, String)>,
    /// The last node that reported itself as the leader.
    pub last: Option<String>,
}

impl Leaders {
    fn note(&mut self, term: u64, host: &str) {
        assert!(!host.is_empty(), "somebody leads term {term}, and faults would not find it");
        if self.by_term.entry(term).or_default().insert(host.to_owned()) {
            self.first_seen.push((turmoil::sim_elapsed().unwrap_or_default(), host.to_owned()));
        }
        self.last = Some(host.to_owned());
    }
}

/// The summary of a finished trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    pub hash: u64,
    pub events: u64,
}

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::new(Trace::new(None));
}

impl Trace {
    fn new(file: Option<std::io::BufWriter<std::fs::File>>) -> Self {
        let (host, logs, leaders, joining, compacted) = Default::default();
        Self { hash: HASH_START, events: 0, at_ms: 0, host, file, logs, leaders, joining, compacted }
    }

    fn add(&mut self, what: &str) {
        // turmoil has no time between two turns, which is when faults happen.
        self.at_ms = turmoil::sim_elapsed().map_or(self.at_ms, |at| at.as_millis());
        let line = format!("{:>7} {:<4} {what}\n", self.at_ms, self.host);
        for byte in line.bytes() {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(HASH_PRIME);
        }
        self.events += 1;
        self.logs.entry(self.host.clone()).or_default().push_str(&line);
        self.write(&line);
    }

    fn write(&mut self, line: &str) {
        if let Some(file) = &mut self.file {
            file.write_all(line.as_bytes()).expect("the trace file can be written");
        }
    }
}

/// Starts a trace on this thread. `file` receives all events.
pub fn begin(file: Option<&Path>) -> std::io::Result<()> {
    let file = file.map(std::fs::File::create).transpose()?.map(std::io::BufWriter::new);
    TRACE.set(Trace::new(file));
    Ok(())
}

pub fn event(what: impl FnOnce() -> String) {
    let what = what();
    TRACE.with_borrow_mut(|trace| trace.add(&what));
}

/// The events of a host, across all its boots.
pub fn log(host: &str) -> String {
    TRACE.with_borrow(|trace| trace.logs.get(host).cloned().unwrap_or_default())
}

pub fn leaders() -> Leaders {
    TRACE.with_borrow(|trace| trace.leaders.clone())
}

/// The nodes that a leader has accepted as new members since the last call.
pub fn take_joining() -> BTreeSet<String> {
    TRACE.with_borrow_mut(|trace| std::mem::take(&mut trace.joining))
}

/// The highest revision at which a leader has proposed a compaction that no client had asked for, or 0.
pub fn compacted_by_leaders() -> u64 {
    TRACE.with_borrow(|trace| trace.compacted)
}

pub fn end() -> Fingerprint {
    TRACE.with_borrow_mut(|trace| {
        // Dropping the writer would ignore an error.
        if let Some(mut file) = trace.file.take() {
            file.flush().expect("the trace file can be written");
        }
        Fingerprint { hash: trace.hash, events: trace.events }
    })
}

/// The layer that turns the nodes' log into events. Only the lines of our own crates are hashed. With
/// `SIM_VERBOSE`, the trace file also gets the lines of the engine.
pub struct TraceLayer {
    verbose: bool,
}

impl TraceLayer {
    pub fn new() -> Self {
        Self { verbose: std::env::var_os("SIM_VERBOSE").is_some() }
    }
}

impl Default for TraceLayer {
    fn default() -> Self {
        Self::new()
    }
}

fn is_ours(metadata: &Metadata<'_>) -> bool {
    metadata.target().starts_with("bellwether")
}

fn is_host_span(metadata: &Metadata<'_>) -> bool {
    metadata.is_span() && metadata.name() == HOST_SPAN && metadata.target().starts_with("turmoil")
}

/// The name of a host, stored with its span.
struct HostName(String);

/// Sets the current host from the span.
fn name_host<'a, S: LookupSpan<'a>>(span: Option<SpanRef<'a, S>>) {
    let name = |span: SpanRef<'a, S>| span.extensions().get::<HostName>().map(|host| host.0.clone());
    let host = span.and_then(name).unwrap_or_default();
    TRACE.with_borrow_mut(|trace| trace.host = host);
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for TraceLayer {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        let ours = is_ours(metadata) && *metadata.level() <= Level::DEBUG;
        let engine =
            self.verbose && metadata.target().starts_with("openraft") && *metadata.level() <= Level::DEBUG;
        is_host_span(metadata) || metadata.is_event() && (ours || engine)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::DEBUG)
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut text = EventFields::default();
        attributes.record(&mut text);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(HostName(text.name));
        }
    }

    fn on_enter(&self, id: &Id, context: Context<'_, S>) {
        name_host(context.span(id));
    }

    /// Tasks of the engine enter the host's span a second time during its turn, which continues when they
    /// leave the span.
    fn on_exit(&self, _: &Id, context: Context<'_, S>) {
        name_host(context.lookup_current());
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = EventFields::default();
        event.record(&mut text);
        let metadata = event.metadata();
        let line = format!("{} {}{}", metadata.level(), text.message, text.fields);
        TRACE.with_borrow_mut(|trace| {
            if !is_ours(metadata) {
                let host = trace.host.clone();
                return trace.write(&format!("        {host:<4} {} {line}\n", metadata.target()));
            }
            let term = text.message.split_once(LEADER_WORDS).and_then(|(_, term)| term.parse().ok());
            if let Some(term) = term {
                let host = trace.host.clone();
                trace.leaders.note(term, &host);
            }
            if text.message.starts_with(JOIN_WORDS) {
                let host = trace.host.clone();
                trace.joining.insert(host);
            }
            if let Some(revision) = text.message.strip_prefix(COMPACTION_WORDS) {
                trace.compacted = trace.compacted.max(revision.parse().expect("a revision"));
            }
            trace.add(&line);
        });
    }
}

#[derive(Default)]
struct EventFields {
    message: String,
    name: String,
    fields: String,
}

impl Visit for EventFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "name" => value.clone_into(&mut self.name),
            _ => self.record_debug(field, &value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let (target, written) = match field.name() {
            "message" => (&mut self.message, format!("{value:?}")),
            "name" => (&mut self.name, format!("{value:?}")),
            other => (&mut self.fields, format!(" {other}={value:?}")),
        };
        // Writing to a string cannot fail.
        let _ = target.write_str(&written);
    }
}
