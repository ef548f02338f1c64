// A disk in memory with the limits of a cloud volume, as the file DIRECTORY/disk, for a loop device.
//
// Usage: volume DIRECTORY [SEED]
//
// With a seed, its write cache is volatile. SIGUSR1 then cuts the power, and every write and flush fails until the
// file is opened again. Each write of a sector since the last flush is lost or kept at random.
//
// It serves one request at a time, whereas a real volume serves several.
#define FUSE_USE_VERSION 31
#include <errno.h>
#include <fuse.h>
#include <signal.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define DISK_BYTES (8L << 30)
#define SECTOR_BYTES 512
// `Volume::LIMITS` describes these three in the reports.
#define FLUSH_MICROSECONDS 1000
#define BYTES_PER_SECOND 125e6
#define OPERATIONS_PER_SECOND 3000.0
// An idle volume saves up its limits for this long.
#define BURST_SECONDS 0.1

// The content of a sector before a write that is not flushed yet.
struct undo {
    struct undo *earlier;
    off_t offset;
    char content[SECTOR_BYTES];
};

static char *disk;
static bool is_volatile;
static struct undo *unflushed;
static volatile sig_atomic_t is_off;

static void throttle(off_t offset, size_t size) {
    static double busy_until;
    static off_t last_end;

    // Adjacent requests count as one operation, because volumes merge them.
    double cost = size / BYTES_PER_SECOND;
    if (offset != last_end && cost < 1 / OPERATIONS_PER_SECOND) cost = 1 / OPERATIONS_PER_SECOND;
    last_end = offset + size;

    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    double now = time.tv_sec + time.tv_nsec / 1e9;
    if (busy_until < now - BURST_SECONDS) busy_until = now - BURST_SECONDS;
    busy_until += cost;
    if (busy_until > now) usleep((busy_until - now) * 1e6);
}

static void remember(off_t offset) {
    struct undo *undo = malloc(sizeof *undo);
    if (!undo) abort();
    undo->earlier = unflushed;
    undo->offset = offset;
    memcpy(undo->content, disk + offset, SECTOR_BYTES);
    unflushed = undo;
}

static void empty_cache(bool loses_writes) {
    while (unflushed) {
        struct undo *undo = unflushed;
        if (loses_writes && random() % 2) memcpy(disk + undo->offset, undo->content, SECTOR_BYTES);
        unflushed = undo->earlier;
        free(undo);
    }
}

static void on_power_cut(int signal) { is_off = true; }

static int on_stat(const char *path, struct stat *found, struct fuse_file_info *file) {
    bool is_disk = strcmp(path, "/disk") == 0;
    if (!is_disk && strcmp(path, "/") != 0) return -ENOENT;
    *found = (struct stat){.st_mode = is_disk ? S_IFREG | 0600 : S_IFDIR | 0700, .st_size = DISK_BYTES, .st_nlink = 1};
    return 0;
}

static int on_open(const char *path, struct fuse_file_info *file) {
    if (is_off) empty_cache(true);
    is_off = false;
    file->direct_io = 1;
    return 0;
}

static int on_read(const char *path, char *to, size_t size, off_t offset, struct fuse_file_info *file) {
    if (offset >= DISK_BYTES) return 0;
    if (offset + size > DISK_BYTES) size = DISK_BYTES - offset;
    throttle(offset, size);
    memcpy(to, disk + offset, size);
    return size;
}

static int on_write(const char *path, const char *from, size_t size, off_t offset, struct fuse_file_info *file) {
    if (is_off) return -EIO;
    if (offset + size > DISK_BYTES) return -ENOSPC;
    throttle(offset, size);

    off_t first = offset - offset % SECTOR_BYTES;
    for (off_t sector = first; is_volatile && sector < offset + (off_t)size; sector += SECTOR_BYTES) remember(sector);
    memcpy(disk + offset, from, size);
    return size;
}

static int on_flush(const char *path, int only_data, struct fuse_file_info *file) {
    usleep(FLUSH_MICROSECONDS);
    if (is_off) return -EIO;
    empty_cache(false);
    return 0;
}

int main(int argc, char **argv) {
    if (argc != 2 && argc != 3) return 2;
    is_volatile = argc == 3;
    if (is_volatile) {
        srandom(strtoull(argv[2], NULL, 10));
        signal(SIGUSR1, on_power_cut);
    }

    disk = mmap(NULL, DISK_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (disk == MAP_FAILED) return 1;

    struct fuse_operations calls = {
        .getattr = on_stat, .open = on_open, .read = on_read, .write = on_write, .fsync = on_flush,
    };
    // In the foreground, on a single thread.
    char *arguments[] = {argv[0], "-f", "-s", argv[1]};
    return fuse_main(4, arguments, &calls, NULL);
}
