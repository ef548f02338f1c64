# shellcheck shell=bash
# Sourced after the prelude: builds what scenario.py runs. Debug builds would not reach its rates.

use_program release
cargo build --locked --release --package bellwether-client --example traffic
# shellcheck disable=SC2154  # The prelude sets it.
export TRAFFIC_EXAMPLE=$target/release/examples/traffic
PYTHONPATH+=:$PWD/clients/python/src:$PWD/tests/traffic
