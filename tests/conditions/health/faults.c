/* Preloaded into a node, this makes its disk and its clock misbehave while certain files exist in $FAULTS. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int is_on(const char *fault) {
    char path[512];
    snprintf(path, sizeof path, "%s/%s", getenv("FAULTS"), fault);
    return access(path, F_OK) == 0;
}

static int is_in_stall(void) {
    struct timespec now;
    syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
    return now.tv_sec % 4 * 1000 + now.tv_nsec / 1000000 < 1500;
}

static void before_sync(int fd) {
    char link[64], name[512] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    int is_table = readlink(link, name, sizeof name - 1) > 0 && strstr(name, "state.redb");
    if (is_on("slow")) usleep(300000);
    while ((is_on("stall") && is_in_stall()) || (is_table && is_on("table"))) usleep(10000);
}

int fsync(int fd) { before_sync(fd); return syscall(SYS_fsync, fd); }
int fdatasync(int fd) { before_sync(fd); return syscall(SYS_fdatasync, fd); }

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    if (fcntl(fd, F_GETFL) & O_DSYNC) before_sync(fd);
    return syscall(SYS_pwrite64, fd, bytes, count, offset);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME && is_on("clock")) time->tv_sec += 7200;
    return result;
}
