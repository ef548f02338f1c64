//! Random input for functions that read bytes from a network or a disk.
//!
//! A target is a function that panics if it finds an error. In the tests, each target gets a few hundred inputs.
//! `just fuzz TARGET` continues for minutes. An input that reveals an error becomes a regression test of the
//! target.

use std::cell::Cell;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::any;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};
use tokio::time::Instant;

/// The number of inputs in a normal test.
const CASES: u32 = 300;
/// The number of inputs between checks of the clock.
const BATCH: u32 = 1_000;
/// The bytes of the script for one change of [`mutate`].
const STEP_BYTES: usize = 6;
/// The bytes that one change copies or erases: a small frame.
const BLOCK_BYTES: usize = 64;

/// Runs a target with a few hundred random inputs of at most `max_bytes`, or for `TEST_FUZZ_SECONDS`. If
/// `TEST_FUZZ_INPUT` is set, the target gets only this input.
pub fn explore(target: &str, max_bytes: usize, run: impl Fn(&[u8])) {
    if let Ok(input) = std::env::var("TEST_FUZZ_INPUT") {
        return run(&from_hex(&input));
    }
    let seed = number("TEST_SEED").unwrap_or(1);
    let seconds = number("TEST_FUZZ_SECONDS");
    let until = Instant::now() + Duration::from_secs(seconds.unwrap_or_default());
    let cases = if seconds.is_some() { BATCH } else { CASES };
    let inputs = Cell::new(0u64);
    for batch in 0.. {
        let found = runner(seed, batch, cases).run(&vec(any::<u8>(), 0..max_bytes), |input| {
            inputs.set(inputs.get() + 1);
            run(&input);
            Ok::<(), TestCaseError>(())
        });
        if let Err(TestError::Fail(why, input)) = found {
            let input: String = input.iter().map(|byte| format!("{byte:02x}")).collect();
            panic!("{why}\nreproduce: TEST_FUZZ_INPUT={input} cargo test --workspace --lib {target}");
        }
        if Instant::now() >= until {
            println!("{target}: {} inputs of seed {seed}, nothing found", inputs.get());
            return;
        }
    }
}

/// Each batch has its own runner, because a runner ends after its cases.
fn runner(seed: u64, batch: u64, cases: u32) -> TestRunner {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    bytes[8..16].copy_from_slice(&batch.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    TestRunner::new_with_rng(Config { cases, failure_persistence: None, ..Config::default() }, rng)
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text:?} is no number")))
}

fn from_hex(text: &str) -> Vec<u8> {
    let digit = |digit: &u8| (*digit as char).to_digit(16).expect("hexadecimal digits") as u8;
    text.as_bytes().chunks(2).map(|pair| digit(&pair[0]) << 4 | digit(&pair[1])).collect()
}

/// Corrupts `image`. The script decides which bits, bytes and blocks change, and where the image is cut.
pub fn mutate(image: &mut Vec<u8>, script: &[u8]) {
    for step in script.chunks_exact(STEP_BYTES) {
        if image.is_empty() {
            return;
        }
        let place = u32::from_le_bytes([step[1], step[2], step[3], step[4]]) as usize;
        let (at, value) = (place % image.len(), step[5]);
        let end = (at + BLOCK_BYTES).min(image.len());
        match step[0] % 8 {
            0..=2 => image[at] ^= 1 << (value % 8),
            3 => image[at] = value,
            4 => image.truncate(at),
            5 => image[at..end].fill(value & 1),
            6 => {
                let from = (place / image.len()) % image.len();
                let block = image[from..(from + BLOCK_BYTES).min(image.len())].to_vec();
                image.splice(at..at, block);
            }
            _ => drop(image.drain(at..(at + usize::from(value)).min(image.len()))),
        }
    }
}

/// Builds a string from pieces. Each byte of the script selects a piece, and 255 means that the next byte is a
/// letter.
pub fn text_of(pieces: &[&str], script: &[u8]) -> String {
    let mut text = String::new();
    let mut script = script.iter();
    while let Some(choice) = script.next() {
        match usize::from(*choice) {
            255 => text.push(char::from(script.next().copied().unwrap_or(b'x'))),
            choice => text.push_str(pieces[choice % pieces.len()]),
        }
    }
    text
}

#[test]
fn a_finding_comes_with_the_line_that_reproduces_it() {
    let found =
        std::panic::catch_unwind(|| explore("none", 64, |input| assert!(!input.contains(&7), "a seven")));
    let why = found.expect_err("some input has a seven");
    let why = why.downcast_ref::<String>().expect("a message");
    // The input is reduced to the shortest one.
    assert!(why.contains("TEST_FUZZ_INPUT=07 cargo test"), "{why}");
}
