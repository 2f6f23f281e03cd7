/* Loaded before the C library: changes the clock and delays the disk of one process. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static long number(const char *name) {
    const char *text = getenv(name);
    return text ? atol(text) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    if (clock == CLOCK_REALTIME && result == 0) now->tv_sec += number("TEST_CLOCK_OFFSET_S");
    static _Atomic long skipped_s;
    if (clock == CLOCK_MONOTONIC && result == 0) now->tv_sec += skipped_s += number("TEST_CLOCK_STEP_S");
    return result;
}

static void hang(void) {
    const char *file = getenv("TEST_HANG_FILE");
    while (file && access(file, F_OK) == 0) usleep(20000);
}

int fsync(int file) {
    static int (*real)(int);
    if (!real) real = dlsym(RTLD_NEXT, "fsync");
    hang();
    return real(file);
}

int fdatasync(int file) {
    static int (*real)(int);
    if (!real) real = dlsym(RTLD_NEXT, "fdatasync");
    hang();
    usleep(1000 * number("TEST_SYNC_DELAY_MS"));
    return real(file);
}
