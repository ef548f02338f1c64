//! Reads server-sent events: <https://html.spec.whatwg.org/multipage/server-sent-events.html>.

/// The longest event that the client reads. The largest one is a deletion of millions of keys at once.
const MAX_EVENT_BYTES: usize = 1024 * 1024 * 1024;

/// An event, or with an empty `data` only a new id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Event {
    pub id: Option<String>,
    pub name: String,
    pub data: String,
}

/// Cuts a stream of bytes into events. Parts of an event may arrive in any number of pieces.
#[derive(Default)]
pub(crate) struct Parser {
    bytes: Vec<u8>,
    /// The bytes up to here are read, and hold no line end.
    searched: usize,
    event: Event,
    has_data: bool,
}

impl Parser {
    /// Adds bytes. Returns false if the event is too long.
    pub(crate) fn add(&mut self, bytes: &[u8]) -> bool {
        self.bytes.extend_from_slice(bytes);
        self.bytes.len() + self.event.data.len() <= MAX_EVENT_BYTES
    }

    /// The next complete event.
    pub(crate) fn next(&mut self) -> Option<Event> {
        let mut read = 0;
        let mut found = None;
        while found.is_none() {
            let from = self.searched.max(read);
            let Some(length) = self.bytes[from..].iter().position(|byte| *byte == b'\n') else {
                self.searched = self.bytes.len();
                break;
            };
            let line = String::from_utf8_lossy(&self.bytes[read..from + length]).into_owned();
            read = from + length + 1;
            found = self.line(line.trim_end_matches('\r'));
        }
        self.bytes.drain(..read);
        self.searched = self.searched.saturating_sub(read);
        found
    }

    fn line(&mut self, line: &str) -> Option<Event> {
        if line.is_empty() {
            self.has_data = false;
            let event = std::mem::take(&mut self.event);
            return (event != Event::default()).then_some(event);
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "id" => self.event.id = Some(value.to_owned()),
            "event" => value.clone_into(&mut self.event.name),
            "data" => {
                if std::mem::replace(&mut self.has_data, true) {
                    self.event.data.push('\n');
                }
                self.event.data.push_str(value);
            }
            // Comments begin with a colon.
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &str = ": hello\n\nid: 9\nevent: change\ndata: {\"a\":\ndata:1}\n\nid: 10\n\nevent:error\r\ndata: é\r\n\r\nid: 11\n";

    fn event(id: Option<&str>, name: &str, data: &str) -> Event {
        Event { id: id.map(str::to_owned), name: name.to_owned(), data: data.to_owned() }
    }

    #[test]
    fn events_are_the_same_however_they_arrive() {
        let expected =
            [event(Some("9"), "change", "{\"a\":\n1}"), event(Some("10"), "", ""), event(None, "error", "é")];
        for size in 1..=STREAM.len() {
            let (mut parser, mut events) = (Parser::default(), Vec::new());
            for piece in STREAM.as_bytes().chunks(size) {
                assert!(parser.add(piece));
                events.extend(std::iter::from_fn(|| parser.next()));
            }
            assert_eq!(events, expected, "in pieces of {size} bytes; the last event is not complete");
        }
    }
}
