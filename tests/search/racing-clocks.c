/* For LD_PRELOAD: each reading of the date or the monotonic clock is 20 s later than the last. */
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    static _Atomic long readings[2];
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC) {
        time->tv_sec += 20 * ++readings[clock == CLOCK_REALTIME];
    }
    return result;
}
