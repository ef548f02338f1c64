# shellcheck shell=bash
# Sourced in the root of the repository. Zig compiles C for any target, and links against any version of glibc.

# use_zig TARGET_DIRECTORY: installs Zig, cargo-zigbuild and auditwheel from PyPI there, and adds them to the PATH.
use_zig() {
    local place=$1/zig
    if ! cmp -s packaging/requirements.txt "$place/venv/requirements.txt"; then
        python3 -m venv --clear "$place/venv" || return
        "$place/venv/bin/pip" install --quiet --disable-pip-version-check --requirement packaging/requirements.txt || return
        cp packaging/requirements.txt "$place/venv"
    fi
    export PATH=$place/venv/bin:$PATH CARGO_ZIGBUILD_CACHE_DIR=$place/cache ZIG_GLOBAL_CACHE_DIR=$place/cache/zig
}
