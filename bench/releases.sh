# shellcheck shell=bash
# Sourced by the benchmarks: builds earlier versions from the history, below $target.

# shellcheck disable=SC2034  # The callers use it.
readonly LAST_RELEASE=5898cd97

# build_commit COMMIT: prints the path of its program.
build_commit() {
    local source
    source=${target:?}/bench/commits/$(git rev-parse --verify "$1^{commit}") || return
    if [ ! -x "$source/bellwether" ]; then
        mkdir -p "$source"
        git archive "$1" | tar -x --touch -C "$source"
        # In a separate directory, because cargo would confuse crates with the same names.
        (cd "$source" && CARGO_TARGET_DIR=../build cargo build --release --locked --bin bellwether) || return
        cp "$source/../build/release/bellwether" "$source"
    fi
    echo "$source/bellwether"
}
