//! Repairs the `:authority` of a request where h2 would refuse it, but Go's servers, and so etcd, accept it.
//!
//! Both repairs change bytes in place, so both ends keep the same fields in the same places of HPACK's dynamic table.
//!
//! **Go's clients.** etcd's client 3.5.0 sends `#initially=[...]` with every call, and etcdctl 3.4 a whole URL. The
//! value has HPACK's Huffman code, but it follows the other pseudo-headers. So the field is renamed to `host`, which h2
//! does not check:
//!
//! ```text
//! 83 86 45 .. 41 9a ff a6 ..    :method :scheme :path  :authority  #in...
//! 83 86 45 .. 66 9a ff a6 ..    :method :scheme :path  host        #in...
//! ```
//!
//! Both names are in the static table. `host` is shorter, so h2 may at most keep fields that the client has dropped.
//!
//! **gRPC's C core**, as in C++ and Python, lists all of its addresses. Other pseudo-headers follow, so the field must
//! keep its name, but the value is plain text. It is overwritten from the first byte that makes it invalid:
//!
//! ```text
//! 10.0.0.1:2379,10.0.0.2:2379
//! 10.0.0.1:2379,10.0.0.2-----
//! ```

/// HPACK bytes: a literal field that enters the dynamic table, named by its index in the static table.
const AUTHORITY: u8 = 0x40 | 1;
const HOST: u8 = 0x40 | 38;
const NAME: &[u8] = b":authority";
/// A request has at most this many pseudo-headers, and they come first (RFC 9113, section 8.3).
const PSEUDO_HEADERS: usize = 4;
const FILLER: u8 = b'-';

/// Follows the first fields of each header block (RFC 7541, section 6), which may arrive in any number of pieces.
#[derive(Default)]
pub(crate) struct Fields {
    next: Next,
    /// The number of fields that have begun in this block.
    count: usize,
    /// The client has sent one of Go's invalid values. It may send one again, split over two reads.
    has_sent_invalid: bool,
}

#[derive(Clone, Copy, Default)]
enum Next {
    Field,
    /// The rest of an index that takes several bytes. After some seventy calls with a deadline each, the path has
    /// such an index.
    Index,
    Length(Text),
    /// The rest of a length of 127 or more.
    LongLength {
        text: Text,
        length: usize,
        shift: u32,
    },
    /// So many more bytes of a string.
    Bytes(Text, usize),
    /// The rest of this header block does not matter, or has a form that neither kind of client uses.
    #[default]
    Nothing,
}

/// The meaning of a string, as far as its bytes have shown it.
#[derive(Clone, Copy)]
enum Text {
    /// A name that may still be `:authority`.
    MatchingName,
    OtherName,
    Authority(Syntax),
    OtherValue,
}

impl Fields {
    pub(crate) fn begin(&mut self, is_header_block: bool) {
        self.count = 0;
        self.next = if is_header_block { Next::Field } else { Next::Nothing };
    }

    pub(crate) fn read(&mut self, mut bytes: &mut [u8]) {
        while let [byte, ..] = *bytes {
            let mut taken = 1;
            self.next = match self.next {
                Next::Nothing => return,
                Next::Field => self.begin_field(bytes),
                Next::Index if byte & 0x80 == 0 => Next::Field,
                Next::Index => Next::Index,
                Next::Length(text) => {
                    let text = if byte & 0x80 == 0 { text } else { text.unreadable() };
                    match usize::from(byte & 0x7f) {
                        0x7f => Next::LongLength { text, length: 0x7f, shift: 0 },
                        length => Next::string(text, length),
                    }
                }
                // h2 refuses a string of megabytes anyway.
                Next::LongLength { shift: 21.., .. } => Next::Nothing,
                Next::LongLength { text, length, shift } => {
                    let length = length + (usize::from(byte & 0x7f) << shift);
                    match byte & 0x80 {
                        0 => Next::string(text, length),
                        _ => Next::LongLength { text, length, shift: shift + 7 },
                    }
                }
                Next::Bytes(text, left) => {
                    taken = left.min(bytes.len());
                    Next::bytes(text.after(&mut bytes[..taken], left), left - taken)
                }
            };
            bytes = &mut bytes[taken..];
        }
    }

    /// Takes the first byte of a field, and may look at the following ones.
    fn begin_field(&mut self, bytes: &mut [u8]) -> Next {
        // A change of the table's size is no field.
        self.count += usize::from(bytes[0] & 0xe0 != 0x20);
        if self.count > PSEUDO_HEADERS {
            return Next::Nothing;
        }

        if self.count == PSEUDO_HEADERS && bytes[0] == AUTHORITY {
            self.has_sent_invalid |= begins_invalid(&bytes[1..]);
            if self.has_sent_invalid {
                bytes[0] = HOST;
                return Next::Nothing;
            }
        }
        match bytes[0] {
            0xff | 0x3f => Next::Index,
            0x80.. | 0x20..=0x3e => Next::Field,
            // The three kinds of literals, whose name is a string or is in one of the tables.
            0x40 | 0x00 | 0x10 => Next::Length(Text::MatchingName),
            AUTHORITY | 0x01 | 0x11 => Next::Length(Text::Authority(Syntax::default())),
            0x42..=0x7e | 0x02..=0x0e | 0x12..=0x1e => Next::Length(Text::OtherValue),
            0x7f | 0x0f | 0x1f => Next::Nothing,
        }
    }
}

impl Next {
    fn string(text: Text, length: usize) -> Self {
        match text {
            Text::MatchingName if length != NAME.len() => Self::bytes(Text::OtherName, length),
            text => Self::bytes(text, length),
        }
    }

    fn bytes(text: Text, left: usize) -> Self {
        match text {
            _ if left > 0 => Next::Bytes(text, left),
            Text::MatchingName => Next::Length(Text::Authority(Syntax::default())),
            Text::OtherName => Next::Length(Text::OtherValue),
            Text::Authority(_) => Next::Nothing,
            Text::OtherValue => Next::Field,
        }
    }
}

impl Text {
    /// A string in Huffman code is not decoded, so it counts as some other name or value.
    fn unreadable(self) -> Self {
        match self {
            Text::MatchingName | Text::OtherName => Text::OtherName,
            Text::Authority(_) | Text::OtherValue => Text::OtherValue,
        }
    }

    /// Reads, and may repair, the first of the `left` remaining bytes of the string.
    fn after(self, bytes: &mut [u8], left: usize) -> Self {
        match self {
            Text::MatchingName if !NAME[NAME.len() - left..].starts_with(bytes) => Text::OtherName,
            Text::Authority(mut syntax) => {
                for byte in bytes {
                    syntax = syntax.after(*byte);
                    if syntax == Syntax::Invalid {
                        *byte = FILLER;
                    }
                }
                Text::Authority(syntax)
            }
            text => text,
        }
    }
}

/// The part of `host:port` or `[address]:port` that the bytes so far have reached.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Syntax {
    #[default]
    Start,
    Host,
    InBrackets,
    Port,
    Invalid,
}

impl Syntax {
    fn after(self, byte: u8) -> Self {
        match (self, byte) {
            (Syntax::Start, b'[') => Syntax::InBrackets,
            (Syntax::InBrackets, b']') => Syntax::Host,
            (Syntax::InBrackets | Syntax::Invalid, _) => self,
            (Syntax::Start | Syntax::Host, b':') => Syntax::Port,
            (_, b':' | b'%' | b'[' | b']' | b'/' | b'?' | b'#' | b' ') => Syntax::Invalid,
            // The host follows a user's name.
            (_, b'@') => Syntax::Start,
            (Syntax::Start | Syntax::Host, _) => Syntax::Host,
            (Syntax::Port, _) => Syntax::Port,
        }
    }
}

/// Whether a value (its length, then itself) is empty or begins with `#` or `htt`, with or without HPACK's
/// Huffman code.
fn begins_invalid(value: &[u8]) -> bool {
    match value {
        [0x00 | 0x80, ..] => true,
        [0x80..=0xff, text @ ..] => text.starts_with(&[0xff]) || text.starts_with(&[0x9d, 0x29]),
        [_, text @ ..] => text.starts_with(b"#") || text.starts_with(b"htt"),
        [] => false,
    }
}

#[cfg(test)]
mod tests {
    use http::uri::Authority;

    use super::*;

    const INVALID: &[u8] = &[0x83, 0x9d, 0x29, 0xae];
    const VALID: &[u8] = &[0x83, 0xa0, 0xe4, 0x1d];
    const PATH: &[u8] = &[0x45, 0x02, 0x60, 0xd5];

    /// A header block as Go's gRPC client writes it.
    fn of_go(path: &[u8], name: u8, authority: &[u8]) -> Vec<u8> {
        [&[0x83, 0x86], path, &[name], authority, &[0x5f, 0x01, 0x41]].concat()
    }

    fn string(text: &str) -> Vec<u8> {
        let length = match text.len().checked_sub(0x7f) {
            None => vec![text.len() as u8],
            Some(rest @ ..0x80) => vec![0x7f, rest as u8],
            Some(rest) => vec![0x7f, rest as u8 | 0x80, (rest >> 7) as u8],
        };
        [&length, text.as_bytes()].concat()
    }

    /// Header blocks as old and new versions of the C core write them. The last field must never change.
    fn of_c_core(authority: &str) -> [Vec<u8>; 3] {
        let literal = |name, value| [vec![0x40], string(name), string(value)].concat();
        let (path, other) = (literal(":path", "/a:b%c"), literal("user-agent", "a:b:c%d"));
        [
            [path.clone(), literal(":authority", authority), vec![0x83, 0x86], other.clone()].concat(),
            [vec![0x3f, 0xe1, 0x1f, 0x86, 0x83, AUTHORITY], string(authority), path, other.clone()].concat(),
            [vec![0xff, 0x02], literal(":authority", authority), vec![0x83, 0x86], other].concat(),
        ]
    }

    fn read(fields: &mut Fields, block: &[u8], split: usize) -> Vec<u8> {
        let mut block = block.to_vec();
        fields.begin(true);
        let (first, second) = block.split_at_mut(split);
        fields.read(first);
        fields.read(second);
        block
    }

    #[test]
    fn an_invalid_authority_of_go_becomes_the_host() {
        // A literal, field 127 + 2, and field 127 + 128.
        for path in [PATH, &[0xff, 0x02], &[0xff, 0x80, 0x01]] {
            let mut fields = Fields::default();
            assert_eq!(read(&mut fields, &of_go(path, AUTHORITY, VALID), 0), of_go(path, AUTHORITY, VALID));

            // Once a value was invalid, a block may be split anywhere.
            let sent = of_go(path, AUTHORITY, INVALID);
            for split in 0..sent.len() {
                assert_eq!(read(&mut fields, &sent, split), of_go(path, HOST, INVALID), "{path:x?}, {split}");
            }
        }
    }

    #[test]
    fn only_an_authority_that_h2_would_refuse_is_overwritten() {
        let many = ["10.0.0.1:2379"; 30].join(",");
        for (sent, kept) in [
            ("localhost:4001", "localhost:4001"),
            ("[fe80::1%25eth0]:4001", "[fe80::1%25eth0]:4001"),
            ("user:password@[::1]:4001", "user:password@[::1]:4001"),
            ("10.0.0.1,10.0.0.2:2379", "10.0.0.1,10.0.0.2:2379"),
            ("10.0.0.1:2379,10.0.0.2:2379", "10.0.0.1:2379,10.0.0.2"),
            ("10.0.0.1:2379%2C10.0.0.2:2379", "10.0.0.1:2379"),
            ("[::1]:2379,[::2]:2379", "[::1]:2379,"),
            ("%5B::1%5D:2379", ""),
            ("run%2Fnode.sock", "run"),
            (&many[..140], "10.0.0.1:2379,10.0.0.1"),
            (&many, "10.0.0.1:2379,10.0.0.1"),
        ] {
            let repaired = format!("{kept:-<0$}", sent.len());
            assert_eq!(Authority::try_from(sent).is_ok(), sent == kept, "{sent}");
            assert!(Authority::try_from(&repaired[..]).is_ok(), "{repaired}");

            for (block, expected) in of_c_core(sent).iter().zip(of_c_core(&repaired)) {
                for split in 0..block.len() {
                    assert_eq!(read(&mut Fields::default(), block, split), expected, "{sent}, {split}");
                }
            }
        }
    }
}
