// Preloaded into a server to shift its wall clock, and to fill, stall, fail or interrupt its disk. shim.py controls it.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000

enum disk { HEALTHY, FULL, STALLED, KILLING, FAILING_SYNCS, FAILING_READS, FROZEN };

struct faults {
    int64_t clock_offset_ns;
    int64_t disk;
    // The disk gets the next state in the change that takes this counter to zero.
    _Atomic int64_t steps_left;
    int64_t next_disk;
    // Reads of this byte fail.
    int64_t bad_inode;
    int64_t bad_offset;
};

static struct faults no_faults;
static volatile struct faults *faults = &no_faults;
static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void map_faults(void) {
    int file = open(getenv("SHIM_FAULTS"), O_RDWR);
    faults = mmap(NULL, sizeof *faults, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (faults == MAP_FAILED) abort();
    close(file);
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    // Allocators read the clock before the constructor has run.
    int result = real_clock_gettime ? real_clock_gettime(clock, now) : syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        int64_t ns = now->tv_sec * NS_PER_S + now->tv_nsec + faults->clock_offset_ns;
        *now = (struct timespec){ns / NS_PER_S, ns % NS_PER_S};
    }
    return result;
}

int gettimeofday(struct timeval *result, void *zone) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    TIMESPEC_TO_TIMEVAL(result, &now);
    return zone ? syscall(SYS_gettimeofday, NULL, zone) : 0;
}

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

static void count_step(void) {
    if (faults->steps_left > 0 && --faults->steps_left == 0) faults->disk = faults->next_disk;
    if (faults->disk == KILLING) raise(SIGKILL);
}

// Blocks while the disk is stalled. Sockets and the server's log are not on the disk.
static int disk_accepts(int file) {
    struct stat status;
    if (faults->disk == HEALTHY && faults->steps_left <= 0) return 1;
    if (file <= STDERR_FILENO || fstat(file, &status) || !(S_ISREG(status.st_mode) || S_ISDIR(status.st_mode))) return 1;
    count_step();
    while (faults->disk == STALLED || faults->disk == FROZEN) usleep(10000);
    if (faults->disk != FULL) return 1;
    errno = ENOSPC;
    return 0;
}

static int disk_syncs(int file) {
    if (faults->disk != FAILING_SYNCS) return disk_accepts(file);
    errno = EIO;
    return 0;
}

// A negative offset is the file's position. Only the files in a directory named "data" fail.
static int disk_reads(int file, off64_t offset, size_t size) {
    struct stat status;
    char link[32], path[PATH_MAX] = "";
    if (faults->disk != FAILING_READS && faults->disk != FROZEN && !faults->bad_inode) return 1;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (fstat(file, &status) || readlink(link, path, sizeof path - 1) < 0 || !strstr(path, "/data/")) return 1;
    while (faults->disk == FROZEN) usleep(10000);
    if (offset < 0) offset = lseek(file, 0, SEEK_CUR);
    int is_bad = (int64_t)status.st_ino == faults->bad_inode && (size_t)(faults->bad_offset - offset) < size;
    if (faults->disk != FAILING_READS && !is_bad) return 1;
    errno = EIO;
    return 0;
}

ssize_t read(int file, void *data, size_t size) {
    return disk_reads(file, -1, size) ? syscall(SYS_read, file, data, size) : -1;
}

ssize_t pread64(int file, void *data, size_t size, off64_t offset) {
    return disk_reads(file, offset, size) ? syscall(SYS_pread64, file, data, size, offset) : -1;
}

ssize_t write(int file, const void *data, size_t size) {
    return disk_accepts(file) ? syscall(SYS_write, file, data, size) : -1;
}

ssize_t writev(int file, const struct iovec *parts, int count) {
    return disk_accepts(file) ? syscall(SYS_writev, file, parts, count) : -1;
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t offset) {
    // An interrupted write of the database is torn.
    if (faults->steps_left == 1) syscall(SYS_pwrite64, file, data, size / 2, offset);
    return disk_accepts(file) ? syscall(SYS_pwrite64, file, data, size, offset) : -1;
}

int fsync(int file) {
    return disk_syncs(file) ? syscall(SYS_fsync, file) : -1;
}

int fdatasync(int file) {
    return disk_syncs(file) ? syscall(SYS_fdatasync, file) : -1;
}

int ftruncate64(int file, off64_t size) {
    count_step();
    return syscall(SYS_ftruncate, file, size);
}

int rename(const char *from, const char *to) {
    count_step();
    return syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int unlinkat(int directory, const char *name, int flags) {
    count_step();
    return syscall(SYS_unlinkat, directory, name, flags);
}

int unlink(const char *path) {
    return unlinkat(AT_FDCWD, path, 0);
}
