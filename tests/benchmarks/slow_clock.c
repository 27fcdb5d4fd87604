// Preloaded into a process to slow down its clocks and timers. slow_clock.py controls it.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000

struct slowdown {
    int64_t since_monotonic_ns;
    int64_t since_wall_ns;
    int64_t factor;
};

static struct slowdown no_slowdown = {.factor = 1};
static volatile struct slowdown *slowdown = &no_slowdown;

__attribute__((constructor)) static void map_slowdown(void) {
    int file = open(getenv("SLOW_CLOCK"), O_RDONLY);
    slowdown = mmap(NULL, sizeof *slowdown, PROT_READ, MAP_SHARED, file, 0);
    if (slowdown == MAP_FAILED) abort();
    close(file);
}

// Multiplies the part of `time` that follows `since_ns` by a fraction.
static void scale(struct timespec *time, int64_t since_ns, int64_t numerator, int64_t denominator) {
    int64_t ns = since_ns + (time->tv_sec * NS_PER_S + time->tv_nsec - since_ns) * numerator / denominator;
    *time = (struct timespec){ns / NS_PER_S, ns % NS_PER_S};
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    if (clock == CLOCK_REALTIME) scale(now, slowdown->since_wall_ns, 1, slowdown->factor);
    if (clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE) {
        scale(now, slowdown->since_monotonic_ns, 1, slowdown->factor);
    }
    return result;
}

int epoll_pwait(int epoll, struct epoll_event *events, int count, int timeout_ms, const sigset_t *signals) {
    static int (*real)(int, struct epoll_event *, int, int, const sigset_t *);
    if (!real) real = dlsym(RTLD_NEXT, "epoll_pwait");
    return real(epoll, events, count, timeout_ms > 0 ? timeout_ms * slowdown->factor : timeout_ms, signals);
}

int epoll_wait(int epoll, struct epoll_event *events, int count, int timeout_ms) {
    return epoll_pwait(epoll, events, count, timeout_ms, NULL);
}

// The allocator's background thread waits with this function.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    struct timespec scaled = *deadline;
    int is_wall = scaled.tv_sec > slowdown->since_wall_ns / NS_PER_S / 2;
    scale(&scaled, is_wall ? slowdown->since_wall_ns : slowdown->since_monotonic_ns, slowdown->factor, 1);
    return real(condition, mutex, &scaled);
}

// Rust's locks and condition variables wait with this function.
long syscall(long number, ...) {
    static long (*real)(long, ...);
    if (!real) real = dlsym(RTLD_NEXT, "syscall");
    long arguments[6];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < 6; index++) arguments[index] = va_arg(list, long);
    va_end(list);
    struct timespec timeout;
    int operation = arguments[1] & FUTEX_CMD_MASK;
    if (number == SYS_futex && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET) && arguments[3]) {
        timeout = *(struct timespec *)arguments[3];
        scale(&timeout, operation == FUTEX_WAIT ? 0 : slowdown->since_monotonic_ns, slowdown->factor, 1);
        arguments[3] = (long)&timeout;
    }
    return real(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
}
