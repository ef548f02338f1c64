# shellcheck shell=bash
# What the test scripts share. Sourcing this changes to the root of the repository, and sets `target`.

unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit

target=${CARGO_TARGET_DIR:-target}
[[ $target = /* ]] || target=$(pwd -P)/$target
readonly target
readonly testkit=$PWD/tests/testkit
readonly INSTALL_SECONDS=300

# The caller's settings are not meant for the clusters of a test. Six of them also work without a prefix.
unset "${!BELLWETHER_@}" "${!ETCD_@}" "${!ETCDCTL_@}" NODE_ID PORT PEERS DATA_DIR LISTEN ADVERTISE_URL
# A proxy is for downloads only.
export NO_PROXY=localhost,127.0.0.1,::1,${NO_PROXY:-${no_proxy:-}}
export no_proxy=$NO_PROXY

export PYTHONPATH=$testkit/python PYTHONDONTWRITEBYTECODE=1

# skip NAME REASON: reports a check that cannot run here. In CI, this ends the script with an error.
skip() {
    "$testkit/bin/skip" "$@" || exit 1
}

# skip_all NAME REASON: nothing of this script can run here.
skip_all() {
    skip "$@"
    exit 0
}

# has_network_namespaces: whether this user can create hosts of its own.
has_network_namespaces() {
    [ "$(id -u)" = 0 ] && unshare --net --mount true
}

# apt_install PACKAGE...: installs Debian's packages, without what they recommend. Only root can.
apt_install() {
    [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null || return
    timeout "$INSTALL_SECONDS" apt-get --quiet=2 update \
        && DEBIAN_FRONTEND=noninteractive timeout "$INSTALL_SECONDS" \
            apt-get --quiet=2 --yes install --no-install-recommends "$@" >/dev/null
}

# need COMMAND PACKAGE: installs the package if the command is missing.
need() {
    command -v "$1" >/dev/null || apt_install "$2"
}

# has_volumes: whether this user can mount the volumes of tests/testkit/volume. Installs their library.
has_volumes() {
    [ "$(id -u)" = 0 ] && [ -e /dev/fuse ] && [ -e /dev/loop-control ] && unshare --mount true || return
    pkg-config --exists fuse3 || apt_install libfuse3-dev pkg-config
}

# apt_unpack DIRECTORY PACKAGE...: unpacks Debian's packages there, once. That needs no root, and starts no service.
apt_unpack() {
    local directory=$1 part=$1.part archive
    shift
    ! grep -qsxF "$*" "$directory/unpacked" || return 0
    rm -rf "$directory" "$part"
    mkdir -p "$part"

    # The package lists may be missing or out of date.
    local download=(timeout "$INSTALL_SECONDS" env --chdir="$part" apt-get --quiet=2 download "$@")
    "${download[@]}" || { timeout "$INSTALL_SECONDS" apt-get --quiet=2 update && "${download[@]}"; } || return

    for archive in "$part"/*.deb; do
        dpkg-deb --extract "$archive" "$part" && rm "$archive" || return
    done
    echo "$*" >"$part/unpacked"
    mv "$part" "$directory"
}

# conda_unpack DIRECTORY PACKAGE...: unpacks packages of conda-forge there, unless it already has exactly these.
conda_unpack() {
    local directory=$1
    shift
    ! grep -qsxF "$*" "$directory/unpacked" || return 0
    rm -rf "$directory"
    timeout $((3 * INSTALL_SECONDS)) micromamba create --quiet --yes --prefix "$directory" \
        --override-channels --channel conda-forge "$@" >/dev/null && echo "$*" >"$directory/unpacked"
}

# make_venv DIRECTORY REQUIREMENTS: a virtual environment of Python with exactly these packages.
make_venv() {
    ! cmp --silent "$2" "$1/requirements.txt" || return 0
    python3 -m venv --clear "$1" || { apt_install python3-venv && python3 -m venv --clear "$1"; } || return
    timeout "$INSTALL_SECONDS" "$1/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$2" \
        && cp "$2" "$1/requirements.txt"
}

# use_python NAME: puts the packages of tests/pyproject.toml and our own client on the paths, or skips NAME.
use_python() {
    make_venv "$target/venv" tests/requirements.txt || skip_all "$1" "the Python packages can't be fetched from PyPI"
    PATH=$target/venv/bin:$PATH
    PYTHONPATH+=:$PWD/clients/python/src
}

# use_queue_clients: the contenders of tests/it/clients/one_queue.
use_queue_clients() {
    use_python queue
    apt_unpack "$target/etcd/etcd-client" etcd-client || skip_all queue "etcdctl can't be fetched from Debian"
    build_for_tests

    export TEST_PYTHON=$target/venv/bin/python TEST_ETCDCTL=$target/etcd/etcd-client/usr/bin/etcdctl
    # Each test starts up to thirteen processes, and compiling Python's modules for each would take most of the time.
    export RUST_TEST_THREADS=${RUST_TEST_THREADS:-4} TEST_PYTHON_CACHE=$target/python/cache
}

# use_cargo_tool NAME@VERSION: installs it into the target directory, and adds it to the PATH. It is not optimised,
# because that would take much longer than it runs.
use_cargo_tool() {
    # Cargo prefers the tools in its own directory, unless the PATH has that, too.
    PATH=$target/tools/bin:$PATH:${CARGO_HOME:-$HOME/.cargo}/bin
    CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug --root "$target/tools" "$1"
}

# Builds the program and the tools of the tests, with the profile and the features of the tests, so that nothing is built twice.
build_for_tests() {
    cargo build --locked --profile test --workspace --bins --examples
}

# use_program debug|release: exports BELLWETHER, the program under test. It is built unless the caller has named one.
use_program() {
    if [ -z "${BELLWETHER:-}" ]; then
        if [ "$1" = release ]; then cargo build --locked --release; else build_for_tests; fi
        BELLWETHER=$target/$1/bellwether
    fi
    BELLWETHER=$(realpath "$BELLWETHER")
    export BELLWETHER
}

# cargo_test ARGUMENT...: like `cargo test`, but fails if no test has run, because cargo accepts a filter that matches
# nothing.
cargo_test() {
    local log code=0
    log=$(mktemp)
    cargo test --locked "$@" | tee "$log" || code=$?
    if [ "$code" = 0 ] && ! grep --quiet --extended-regexp '^test result: .* [1-9][0-9]* passed' "$log"; then
        echo "error: no test matches \`cargo test $*\`" >&2
        code=1
    fi
    rm "$log"
    return "$code"
}

# run_ignored STEP [CARGO_ARGUMENT...]: runs the Rust tests that name this step, as in
# `#[ignore = "long: .ci/full long"]`.
run_ignored() {
    local step=$1 names
    shift
    [ $# -gt 0 ] || set -- --workspace --tests
    names=$(cargo test --locked "$@" -- --list --format json \
        | sed -n "s|.*\"name\": \"\([^\"]*\)\".*\"ignore_message\": \"[^\"]*: $step\".*|\1|p") || return
    [ -n "$names" ] || { echo "error: no test names the step $step" >&2; return 1; }
    # shellcheck disable=SC2086  # One argument for each name.
    cargo_test "$@" -- --ignored --exact $names
}

passed=0 failed=0

# check NAME COMMAND...: counts the result, and goes on after a failure.
check() {
    local name=$1 since=$SECONDS
    shift
    echo "check   $name"
    if "$@"; then
        passed=$((passed + 1))
        echo "ok      $name ($((SECONDS - since)) s)"
    else
        failed=$((failed + 1))
        echo "FAILED  $name"
    fi
}

# finish NAME: ends the script with the result of its checks.
finish() {
    echo "$1: $passed passed, $failed failed"
    exit $((failed > 0))
}
