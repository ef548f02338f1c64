//! The output of a student's node, and the few lines of it that explain a failure.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;

/// The bytes kept from the start of the current process's output, and from the end of all output.
const KEPT_BYTES: usize = 16 * 1024;
const LAST_LINES: usize = 8;
/// A compiler or an interpreter quotes the faulty line before or after its message.
const CONTEXT_LINES: usize = 3;

/// Standard output and standard error. Clones share them.
#[derive(Clone, Default)]
pub struct Output(Arc<Mutex<Buffers>>);

#[derive(Default)]
struct Buffers {
    head: Vec<u8>,
    tail: VecDeque<u8>,
}

impl Output {
    pub fn begin_run(&self) {
        self.0.lock().head.clear();
    }

    pub fn add(&self, bytes: &[u8]) {
        let Buffers { head, tail } = &mut *self.0.lock();
        head.extend(bytes.iter().take(KEPT_BYTES - head.len()));
        tail.extend(bytes);

        // Whole lines are dropped, unless one is longer than all that is kept.
        if let Some(surplus) = tail.len().checked_sub(KEPT_BYTES) {
            let line_end = tail.range(surplus..tail.len() - 1).position(|byte| *byte == b'\n');
            tail.drain(..surplus + line_end.map_or(0, |end| end + 1));
        }
    }

    /// The head and the tail, which may overlap.
    pub fn text(&self) -> String {
        self.head() + &self.tail()
    }

    fn head(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().head).into_owned()
    }

    fn tail(&self) -> String {
        String::from_utf8_lossy(self.0.lock().tail.make_contiguous()).into_owned()
    }

    /// Equal lines count as one, so that a chatty node does not push out the lines that matter.
    pub fn last_lines(&self) -> Vec<String> {
        let text = self.tail();
        let mut seen = BTreeSet::new();
        let last = relevant_lines(&text).into_iter().rev().filter(|line| seen.insert(*line)).take(LAST_LINES);
        let mut lines: Vec<String> = last.map(str::to_owned).collect();
        lines.reverse();
        lines
    }

    /// For a node that has ended by itself: its last lines, after the error that a long stack trace or further errors
    /// have pushed out of them. Before a node `has_listened`, the first error counts, and otherwise the last one.
    pub fn lines_of_failure(&self, has_listened: bool) -> Vec<String> {
        let text = if has_listened { self.tail() } else { self.head() };
        let lines = relevant_lines(&text);
        let mut errors = lines.iter().enumerate().filter(|(_, line)| is_error(line)).map(|(place, _)| place);
        let error = if has_listened { errors.next_back() } else { errors.next().or(Some(0)) };

        let last = self.last_lines();
        let Some(error) = error.filter(|_| !lines.is_empty()) else { return last };
        let around = &lines[error.saturating_sub(CONTEXT_LINES)..lines.len().min(error + CONTEXT_LINES + 1)];
        let mut earlier: Vec<String> =
            around.iter().map(|line| (*line).to_owned()).take_while(|it| !last.contains(it)).collect();
        if earlier.len() == around.len() {
            earlier.push("…".to_owned());
        }
        [earlier, last].concat()
    }
}

/// Leaves out empty lines, and the frames of stack traces in JavaScript, Java, C# and Rust.
fn relevant_lines(text: &str) -> Vec<&str> {
    let is_frame = |line: &str| line.starts_with([' ', '\t']) && line.trim_start().starts_with("at ");
    text.lines().map(str::trim_end).filter(|line| !line.is_empty() && !is_frame(line)).collect()
}

fn is_error(line: &str) -> bool {
    let line = line.to_lowercase();
    ["error:", "error[", "error ts", "exception", "panic:", "panicked"].iter().any(|word| line.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_shown_however_much_follows_it() {
        for (error, frame, has_listened) in [
            (
                "src/node.ts(7,3): error TS2304: Cannot find name 'x'.",
                "    at compile (index.js:{n}:1)",
                false,
            ),
            ("./main.go:7:3: undefined: x", "./main.go:{n}:1: undefined: y", false),
            ("panic: index out of range", "main.step{n}(0x0)\n\t/src/main.go:{n} +0x1d", true),
        ] {
            let output = Output::default();
            output.add(format!("{error}\n").as_bytes());
            for n in 0..if has_listened { 100 } else { 2000 } {
                output.add(format!("{}\n", frame.replace("{n}", &n.to_string())).as_bytes());
            }
            let lines = output.lines_of_failure(has_listened);
            assert!(lines.contains(&error.to_owned()) && lines.len() < 20, "{lines:#?}");
        }
    }
}
