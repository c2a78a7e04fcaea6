// With LD_PRELOAD, the clock of a process is ahead by AHEAD seconds, which the compiler is given.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

// The allocator of mongod reads the clock, and dlsym allocates. So this asks the kernel.
int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) now->tv_sec += AHEAD;
    return result;
}

int gettimeofday(struct timeval *now, void *zone) {
    int result = syscall(SYS_gettimeofday, now, zone);
    now->tv_sec += AHEAD;
    return result;
}

// The kernel compares a deadline with the true time. One of the monotonic clock is far smaller, and stays as it is.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    static __typeof__(pthread_cond_timedwait) *genuine;
    if (!genuine) genuine = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");

    struct timespec by_true_time = *deadline;
    if (by_true_time.tv_sec > 1000000000) by_true_time.tv_sec -= AHEAD;
    return genuine(condition, mutex, &by_true_time);
}
