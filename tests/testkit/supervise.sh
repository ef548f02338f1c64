# shellcheck shell=bash
# Runs a command so that nothing outlives it. Cargo's runner uses this for each test binary, and .ci/steps for each step.

# The time for processes that are already ending. The guard of `bellwether lock` lives for up to ten seconds.
readonly EXIT_GRACE_SECONDS=12

# descendants DIRECTORY: prints the ids of the processes that were started under `supervised`. Needs /proc.
#
# An orphan has no link to its ancestors, so it is recognised by what it has inherited. There are two marks, because
# Rust tests clear the environment of their children, and Python closes the files of its own.
descendants() {
    {
        # Any mark below the directory, because a nested `supervised` replaces the mark by its own.
        find /proc/[0-9]*/fd/9 -maxdepth 0 -lname "$1/*" || true
        grep --files-with-matches --fixed-strings "TMPDIR=$1/tmp" /proc/[0-9]*/environ || true
    } 2>/dev/null | cut -d / -f 3 | sort -u
}

# kill_descendants DIRECTORY: repeats, because a supervisor may start a process just before it is killed.
kill_descendants() {
    local pids _
    for _ in 1 2 3 4 5; do
        pids=$(descendants "$1")
        [ -n "$pids" ] || return 0
        # shellcheck disable=SC2086  # One argument for each id.
        kill -KILL $pids 2>/dev/null || true
        sleep 0.1
    done
}

# stop_descendants DIRECTORY: lets them clean up first, because a script may have started containers.
stop_descendants() {
    local pids deadline=$((SECONDS + EXIT_GRACE_SECONDS))
    pids=$(descendants "$1")
    # shellcheck disable=SC2086  # One argument for each id.
    [ -z "$pids" ] || { kill -TERM $pids; kill -CONT $pids; } 2>/dev/null || true
    while [ -n "$(descendants "$1")" ] && [ "$SECONDS" -lt "$deadline" ]; do
        sleep 0.1
    done
    kill_descendants "$1"
}

# expect_no_descendants DIRECTORY
expect_no_descendants() {
    local pid pids deadline=$((SECONDS + EXIT_GRACE_SECONDS))
    while pids=$(descendants "$1") && [ -n "$pids" ] && [ "$SECONDS" -lt "$deadline" ]; do
        sleep 0.1
    done
    for pid in $pids; do
        echo "error: a process was left behind: $pid $(tr '\0' ' ' <"/proc/$pid/cmdline")" >&2
    done
    [ -z "$pids" ]
}

# stop_with_owners DIRECTORY PID...: stops the descendants as soon as one of these processes has ended. A signal to
# a single process, as `kill` or an editor sends it, reaches none of its children.
stop_with_owners() {
    local owner
    while sleep 0.2; do
        for owner in "${@:2}"; do
            # A process of another user takes no signal.
            kill -0 "$owner" || [ -d "/proc/$owner" ] || { stop_descendants "$1"; return; }
        done
    done
}

# report_skips FILE: hands the skips to the enclosing supervisor. The outermost one prints them.
report_skips() {
    if [ -n "${TEST_SKIP_LOG:-}" ]; then
        cat "$1" >>"$TEST_SKIP_LOG"
    else
        cat "$1" >&2
    fi
}

clean_up() {
    # People press Ctrl-C twice, and close the terminal.
    trap '' HUP INT PIPE TERM
    [ -z "${watchdog:-}" ] || kill "$watchdog" 2>/dev/null || true
    stop_descendants "$1"
    # Tests make directories read-only.
    chmod -R u+rwX "$1" 2>/dev/null || true
    rm -rf "$1"
}

# supervised OWNER COMMAND...: runs it with its own TMPDIR, and lists its skips at the end. Fails if the command fails or
# leaves a process behind. However it ends, its processes are killed and its temporary files are deleted. It also ends
# with this script, and with the process whose id is OWNER.
supervised() (
    parent=$(cd "${TMPDIR:-/tmp}" >/dev/null && pwd -P) || exit
    # Tests put their paths into shell commands and patterns, in which a space or a bracket would name another file.
    [[ $parent != *[!A-Za-z0-9/._-]* ]] || parent=$(cd /tmp && pwd -P)
    scratch=$(mktemp -d "$parent/bw.XXXX") || exit
    trap 'clean_up "$scratch"' EXIT
    trap 'exit 129' HUP
    trap 'exit 130' INT
    trap 'exit 141' PIPE
    trap 'exit 143' TERM
    # Some tests run a program as another user.
    chmod 755 "$scratch"
    mkdir -m 1777 "$scratch/tmp"
    touch "$scratch/mark" "$scratch/skips"
    stop_with_owners "$scratch" $$ "$1" </dev/null >/dev/null 2>&1 &
    watchdog=$!

    # Not in a condition, in which a shell function would go on after a command that failed.
    set +e
    (
        set -e
        # shellcheck disable=SC2030  # Only the command is meant to see them.
        export TMPDIR=$scratch/tmp TEST_SKIP_LOG=$scratch/skips
        "${@:2}"
    ) 9<"$scratch/mark"
    code=$?

    report_skips "$scratch/skips"
    [ "$code" != 0 ] || expect_no_descendants "$scratch" || code=1
    exit "$code"
)
