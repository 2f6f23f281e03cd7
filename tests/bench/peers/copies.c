/* Loaded before the C library: counts the bytes of memcpy and memmove in the file $COPIES_FILE. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>

static _Atomic uint64_t before_start;
static _Atomic uint64_t *copied = &before_start;

__attribute__((constructor)) static void start(void) {
    int file = open(getenv("COPIES_FILE"), O_RDWR);
    copied = mmap(NULL, sizeof *copied, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (copied == MAP_FAILED) abort();
}

void *memmove(void *to, const void *from, size_t bytes) {
    static void *(*real)(void *, const void *, size_t);
    if (!real) real = dlsym(RTLD_NEXT, "memmove");
    *copied += bytes;
    return real(to, from, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) { return memmove(to, from, bytes); }
