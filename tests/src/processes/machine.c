/* Loaded before the C library: changes the clock, the disk and the threads of one process. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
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

/* Whether the control file exists, and its text is a part of the path of the open file. */
static int selects(const char *control_file, int file) {
    char part[256] = "", link[64], path[4096] = "";
    FILE *text = fopen(control_file, "r");
    if (!text) return 0;
    size_t length = fread(part, 1, sizeof part - 1, text);
    fclose(text);
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return length == 0 || (readlink(link, path, sizeof path - 1) > 0 && strstr(path, part));
}

static void hang(int synced) {
    const char *file = getenv("TEST_HANG_FILE");
    while (file && selects(file, synced)) usleep(20000);
}

static long sync_delay_ms(void) {
    long delay = number("TEST_SYNC_DELAY_MS");
    const char *slow_file = getenv("TEST_SLOW_FILE");
    FILE *text = slow_file ? fopen(slow_file, "r") : NULL;
    if (!text) return delay;
    if (fscanf(text, "%ld", &delay) != 1) delay = 0;
    fclose(text);
    return delay;
}

int ftruncate64(int file, off64_t length) {
    static int (*real)(int, off64_t);
    if (!real) real = dlsym(RTLD_NEXT, "ftruncate64");
    const char *full_file = getenv("TEST_FULL_FILE");
    if (!full_file || !selects(full_file, file)) return real(file, length);
    errno = ENOSPC;
    return -1;
}

int fsync(int file) {
    static int (*real)(int);
    if (!real) real = dlsym(RTLD_NEXT, "fsync");
    hang(file);
    return real(file);
}

int fdatasync(int file) {
    static int (*real)(int);
    if (!real) real = dlsym(RTLD_NEXT, "fdatasync");
    hang(file);
    usleep(1000 * sync_delay_ms());
    return real(file);
}

static _Atomic long threads;

struct work {
    void *(*run)(void *);
    void *argument;
};

static void *run_counted(void *boxed) {
    struct work work = *(struct work *)boxed;
    free(boxed);
    void *result = work.run(work.argument);
    threads--;
    return result;
}

int pthread_create(pthread_t *id, const pthread_attr_t *options, void *(*run)(void *), void *argument) {
    static int (*real)(pthread_t *, const pthread_attr_t *, void *(*)(void *), void *);
    if (!real) real = dlsym(RTLD_NEXT, "pthread_create");
    long limit = number("TEST_THREADS_MAX");
    if (!limit) return real(id, options, run, argument);
    if (++threads > limit) {
        threads--;
        return EAGAIN;
    }
    struct work *work = malloc(sizeof *work);
    *work = (struct work){run, argument};
    return real(id, options, run_counted, work);
}
