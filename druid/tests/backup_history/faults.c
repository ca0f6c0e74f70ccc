// Injects faults into one process through LD_PRELOAD. Environment variables select them.
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long variable(const char *name) {
    const char *value = getenv(name);
    return value ? atol(value) : 0;
}

// File modification times stay correct, like those of an object store.
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += variable("FAULT_SKEW_SECONDS");
    return result;
}

int fsync(int file) {
    static _Atomic long calls;
    if (++calls == variable("FAULT_KILL_AT_FSYNC")) raise(SIGKILL);
    return syscall(SYS_fsync, file);
}

int open64(const char *path, int flags, ...) {
    static _Atomic long deltas;
    if (strstr(path, "/Incr-") && ++deltas == variable("FAULT_PAUSE_AT_DELTA")) raise(SIGSTOP);
    va_list rest;
    va_start(rest, flags);
    int mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, int) : 0;
    va_end(rest);
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}
