//! The tools that tests and benchmarks share.
