//! Arbitrary bytes of an HTTP/2 client, in reads of any size.

use crate::transport::frames::Frames;
use crate::transport::probes::{FIRST_PROBES, PROBE};

const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;

fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, 4, 0, 0, 0, 1], payload].concat()
}

/// Header blocks of Go's clients and of the C core, each with data and probes after it.
fn samples() -> Vec<Vec<u8>> {
    let long = [&b"\x41\x7f\x0d"[..], &b"10.0.0.1:2379,".repeat(10)].concat();
    let blocks: [&[u8]; 4] = [
        b"\x83\x86\x45\x02\x60\xd5\x41\x83\x9d\x29\xae\x5f\x01\x41",
        b"\x40\x05:path\x02/a\x40\x0a:authority\x0f[::1]:1,[::2]:2\x83\x86",
        b"\x3f\xe1\x1f\xff\x02\x41\x0cu:p@a:1%2Cb2\x83",
        &long,
    ];
    let rest = [frame(0, b"\x41\x05a:1:2"), PROBE.repeat(FIRST_PROBES + 2)].concat();
    blocks.map(|block| [&[u8::MAX], &frame(HEADERS, block)[..], &rest].concat()).to_vec()
}

/// An input has the size of each read, and then the frames.
#[test]
fn only_header_blocks_and_probes_are_rewritten() {
    bellwether_fuzz::explore_from(&samples(), |input| {
        let [read_bytes @ 1..=u8::MAX, sent @ ..] = input else { return };
        let (mut frames, mut passed) = (Frames::default(), sent.to_vec());
        for part in passed.chunks_mut(usize::from(*read_bytes)) {
            frames.read(part).expect("too few frames for a flood");
            frames.wrote(1000);
            frames.take_due_probe();
        }

        let mut start = 0;
        while let Some(&[a, b, c, kind, ..]) = sent.get(start..start + HEAD_BYTES) {
            let end = sent.len().min(start + HEAD_BYTES + u32::from_be_bytes([0, a, b, c]) as usize);
            let kept = match kind {
                HEADERS => start..start + HEAD_BYTES,
                // A probe that is held back gets another type.
                _ if sent[start..end] == PROBE => start + 4..end,
                _ => start..end,
            };
            assert_eq!(passed[kept.clone()], sent[kept], "the frame at {start}");
            start = end;
        }
    });
}
