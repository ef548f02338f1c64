# shellcheck shell=bash
# Names the releases for tests and benchmarks, and builds them from the history, below $target.

# The oldest first. Only the last one can share a cluster with this version.
readonly RELEASES=(5cafb0b c134f28 d3958dc bf4510d7 a2804260 084428dc 7207e981 5898cd97 6465bce4 264b1d2e 98fba848)
# shellcheck disable=SC2034  # The callers use it.
readonly LAST_RELEASE=${RELEASES[-1]}

# build_commit COMMIT: prints the path of its program.
build_commit() {
    local kept source
    kept=${target:?}/bench/commits/$(git rev-parse --verify "$1^{commit}") || return
    if [ ! -x "$kept/bellwether" ]; then
        mkdir -p "$kept"
        # Below this checkout, cargo would add today's configuration to that of the commit.
        source=$(mktemp -d)
        git archive "$1" | tar -x --touch -C "$source"
        # In a separate directory, because cargo would confuse crates with the same names.
        (
            trap 'rm -rf "$source"' EXIT
            cd "$source" && CARGO_TARGET_DIR=$kept/../build cargo build --release --locked --bin bellwether
        ) || return
        cp "$kept/../build/release/bellwether" "$kept"
    fi
    echo "$kept/bellwether"
}
