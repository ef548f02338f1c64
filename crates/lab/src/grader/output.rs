//! The output of a student's node, and the few lines of it that explain a failure.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The bytes kept from the end of all output.
const KEPT_BYTES: usize = 256 * 1024;
/// The bytes that are searched for an error, at the start of the current process's output and at the end.
const SEARCHED_BYTES: usize = 16 * 1024;
/// The line that the grader adds when it kills a node.
pub(crate) const KILLED: &str = "[killed]";
const LAST_LINES: usize = 8;
/// A compiler or an interpreter quotes the faulty line before or after its message.
const CONTEXT_LINES: usize = 3;

/// Standard output and standard error. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Output(Arc<Mutex<Buffers>>);

#[derive(Default)]
struct Buffers {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    /// For each line of `tail`, the time at which its first byte arrived.
    times: VecDeque<Instant>,
    /// The time of the last line that has been dropped.
    dropped_until: Option<Instant>,
}

/// The output of a node since some time.
pub(crate) struct Log {
    pub lines: Vec<(Duration, String)>,
    /// False if its beginning has been dropped.
    pub is_whole: bool,
}

impl Log {
    /// All lines, each after its time.
    pub(crate) fn text(&self) -> String {
        let note = format!("[Only the last {} KiB are kept.]\n", KEPT_BYTES / 1024);
        let lines = self.lines.iter().map(|(at, line)| format!("{:6.2} s  {line}\n", at.as_secs_f64()));
        (!self.is_whole).then_some(note).into_iter().chain(lines).collect()
    }
}

impl Output {
    pub(crate) fn begin_run(&self) {
        self.0.lock().head.clear();
    }

    pub(crate) fn add(&self, bytes: &[u8]) {
        let now = Instant::now();
        let Buffers { head, tail, times, dropped_until } = &mut *self.0.lock();
        head.extend(bytes.iter().take(SEARCHED_BYTES - head.len()));
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            if tail.back().is_none_or(|last| *last == b'\n') {
                times.push_back(now);
            }
            tail.extend(part);
        }

        // Whole lines are dropped, unless one is longer than all that is kept.
        if tail.len() > KEPT_BYTES {
            let surplus = tail.len() - KEPT_BYTES;
            let line_end =
                (times.len() > 1).then(|| tail.range(surplus..tail.len() - 1).position(|it| *it == b'\n'));
            let end = surplus + line_end.flatten().map_or(0, |end| end + 1);
            let lines = tail.drain(..end).filter(|byte| *byte == b'\n').count();
            *dropped_until = Some(times[lines.saturating_sub(1)]);
            times.drain(..lines);
        }
    }

    /// The lines from the time `since` on. All times count from `origin`.
    pub(crate) fn log(&self, origin: Instant, since: Duration) -> Log {
        let Buffers { tail, times, dropped_until, .. } = &mut *self.0.lock();
        let lines =
            times.iter().map(|at| *at - origin).zip(tail.make_contiguous().split(|byte| *byte == b'\n'));
        let lines = lines.filter(|(at, line)| *at >= since && !line.trim_ascii().is_empty());
        Log {
            lines: lines
                .map(|(at, line)| (at, String::from_utf8_lossy(line).trim_end().to_owned()))
                .collect(),
            is_whole: dropped_until.is_none_or(|at| at - origin < since),
        }
    }

    /// The head and the tail, which may overlap.
    pub(crate) fn text(&self) -> String {
        self.head() + &self.tail()
    }

    fn head(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().head).into_owned()
    }

    /// Begins with a whole line, if it has one.
    fn tail(&self) -> String {
        let tail = &mut self.0.lock().tail;
        let start = tail.len().saturating_sub(SEARCHED_BYTES);
        let (before, last) = tail.make_contiguous().split_at(start);
        let text = String::from_utf8_lossy(last);
        let rest =
            text.split_once('\n').map(|(_, rest)| rest).filter(|rest| !before.is_empty() && !rest.is_empty());
        rest.unwrap_or(&text).to_owned()
    }

    /// Equal lines count as one, so that a chatty node does not push out the lines that matter.
    pub(crate) fn last_lines(&self) -> Vec<String> {
        let text = self.tail();
        let mut seen = BTreeSet::new();
        let last = relevant_lines(&text).into_iter().rev().filter(|line| seen.insert(*line)).take(LAST_LINES);
        let mut lines: Vec<String> = last.map(str::to_owned).collect();
        lines.reverse();
        lines
    }

    /// For a node that has ended by itself: its last lines, after the error that a long stack trace or further errors
    /// have pushed out of them. Before a node `has_listened`, the first error counts, and otherwise the last one.
    pub(crate) fn lines_of_failure(&self, has_listened: bool) -> Vec<String> {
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

pub(crate) fn is_error(line: &str) -> bool {
    let line = line.to_lowercase();
    ["error:", "error[", "error ts", "exception", "panic:", "panicked"].iter().any(|word| line.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_kept_line_has_the_time_of_its_first_byte() {
        let (output, origin, second) = (Output::default(), Instant::now(), Duration::from_secs(1));
        let flood = "0123456789\n".repeat(KEPT_BYTES / 10);
        let endless = "x".repeat(KEPT_BYTES + 5);
        for part in [&endless, &endless, "\n", &flood, "one\ntw", "o\n\nthree"] {
            output.add(part.as_bytes());
            tokio::time::sleep(second).await;
        }

        let last = output.log(origin, 4 * second);
        let lines: Vec<_> = last.lines.iter().map(|(at, line)| (at.as_secs(), line.as_str())).collect();
        assert_eq!((lines, last.is_whole), (vec![(4, "one"), (4, "two"), (5, "three")], true));

        let all = output.log(origin, Duration::ZERO);
        assert!(!all.is_whole && all.lines[0] == (3 * second, "0123456789".to_owned()), "{:?}", all.lines[0]);
        assert!(all.lines.len() <= KEPT_BYTES / 11 + 3);
    }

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
