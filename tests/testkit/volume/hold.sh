#!/usr/bin/env bash
# Mounts ext4 with a journal on a new volume (volume.c), until its input ends. Each line of input is a command, which
# it answers with `ready`: `cut` cuts the power, and `restore` mounts the volume again. It needs root, libfuse3-dev
# and a mount namespace of its own.
#
# Usage: hold.sh MOUNT_POINT [SEED]
set -euo pipefail

export mount_point=$1 device=$1.device
read -ra fuse_flags < <(pkg-config --cflags --libs fuse3)
cc -O2 -Wall -Werror -o "$1.server" "$(dirname "$0")/volume.c" "${fuse_flags[@]}"

mkdir "$device"
"$1.server" "$device" "${@:2}" >/dev/null &
export server=$!
until [ -e "$device/disk" ]; do
    kill -0 "$server"
    sleep 0.01
done

hold() {
    trap 'umount --quiet --lazy "$mount_point" || true; kill "$server"; wait' EXIT
    # With few inodes and no lazy work, the file system causes no traffic of its own afterwards.
    mkfs.ext4 -q -b 4096 -N 4096 -E nodiscard,lazy_itable_init=0,lazy_journal_init=1 "$device/disk" >&2
    mount -o loop "$device/disk" "$mount_point"

    while echo ready && read -r command; do
        case $command in
            cut) kill -USR1 "$server" ;;
            restore)
                umount "$mount_point"
                mount -o loop "$device/disk" "$mount_point"
                ;;
        esac
    done
}

# The server must not share a namespace with ext4. If it were killed last, it would unmount that and wait for itself.
export -f hold
exec unshare --mount bash -euc hold
