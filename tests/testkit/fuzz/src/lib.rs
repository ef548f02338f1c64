//! Random input for functions that read bytes from a network or a disk.
//!
//! A target is a test in a module named `fuzz`, which passes a function to [`explore`] or [`explore_from`]. That
//! function panics if it finds an error. `cargo test` gives it a few hundred seeded inputs. `tools/fuzz` builds the
//! same test with coverage, and lets libFuzzer choose the inputs.

mod requests;

use std::path::PathBuf;

use proptest::collection::vec;
use proptest::prelude::{Strategy, any};
use proptest::test_runner::{Config, TestRunner};

pub use requests::{Choices, Successes};

/// The number of inputs in a normal test.
const CASES: u32 = 300;
/// The bytes of the script for one change of [`mutate`].
const STEP_BYTES: usize = 6;
/// The bytes that one change copies or erases: a small frame.
const BLOCK_BYTES: usize = 64;
/// More changes would leave little of a small sample.
const MAX_STEPS: usize = 4;

/// Runs a target with random inputs of at most `max_bytes`.
pub fn explore(max_bytes: usize, target: impl Fn(&[u8])) {
    let inputs = vec(any::<u8>(), 0..max_bytes);
    run(&[vec![0; max_bytes]], inputs, |input| target(&input[..input.len().min(max_bytes)]));
}

/// Runs a target with these valid inputs, and with changed copies of them.
pub fn explore_from(samples: &[Vec<u8>], target: impl Fn(&[u8])) {
    let changes = (0..samples.len(), vec(any::<u8>(), STEP_BYTES..=MAX_STEPS * STEP_BYTES));
    let inputs = changes.prop_map(|(sample, script)| {
        let mut input = samples[sample].clone();
        mutate(&mut input, &script);
        input
    });
    run(samples, inputs, target);
}

fn run(samples: &[Vec<u8>], inputs: impl Strategy<Value = Vec<u8>>, target: impl Fn(&[u8])) {
    if let Some(path) = std::env::var_os("TEST_FUZZ_INPUT").map(PathBuf::from) {
        return target(&std::fs::read(&path).unwrap_or_else(|why| panic!("{}: {why}", path.display())));
    }
    #[cfg(fuzzing)]
    if let Some(corpus) = std::env::var_os("TEST_FUZZ_CORPUS").map(PathBuf::from) {
        for (number, sample) in samples.iter().enumerate() {
            std::fs::write(corpus.join(format!("sample-{number}")), sample).expect("the corpus is writable");
        }
        let target = std::panic::AssertUnwindSafe(&target);
        // libFuzzer limits the inputs, and bolero would cut them to 4 KiB.
        bolero::check!().with_max_len(usize::MAX).for_each(|input: &[u8]| (*target)(input));
    }

    samples.iter().for_each(|sample| target(sample));
    // Cargo's runner gives proptest its seed.
    let mut runner = TestRunner::new(Config { cases: CASES, failure_persistence: None, ..Config::default() });
    let outcome = runner.run(&inputs, |input| {
        target(&input);
        Ok(())
    });
    if let Err(finding) = outcome {
        let seed = std::env::var("PROPTEST_RNG_SEED").unwrap_or_default();
        panic!("{finding}\nreproduce: TEST_SEED={seed} cargo test --workspace --lib fuzz::");
    }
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
#[should_panic(expected = "input: [\n    7,\n]")]
fn a_finding_is_reduced_to_the_shortest_input() {
    explore(64, |input| assert!(!input.contains(&7), "a seven"));
}

#[test]
#[should_panic(expected = "reproduce: TEST_SEED=")]
fn samples_are_changed() {
    explore_from(&[b"sample".to_vec()], |input| assert_eq!(input, b"sample"));
}
