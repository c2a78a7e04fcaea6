/* Emulates many slow cores on a few fast ones, for the part `cores` of the benchmark. It is loaded with LD_PRELOAD.
 *
 * The program sees CORES cores. A timer interrupts each thread after every millisecond of its processor time, and the thread then
 * rests until it has run at 1/CORES of its speed. So all emulated cores together take one real core. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define REST_SIGNAL (SIGRTMAX - 1)
#define BILLION 1000000000

typedef struct {
    void *(*body)(void *);
    void *input;
} Launch;

/* The processor time of this thread for which it has rested already. A signal handler must not allocate its storage. */
static __thread int64_t rested_for __attribute__((tls_model("initial-exec")));

static int64_t thread_time(void) {
    struct timespec spent;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &spent);
    return (int64_t)spent.tv_sec * BILLION + spent.tv_nsec;
}

static void rest(int unused) {
    int interrupted_errno = errno;
    int64_t due = (thread_time() - rested_for) * (CORES - 1);
    struct timespec left = {.tv_sec = due / BILLION, .tv_nsec = due % BILLION};
    while (clock_nanosleep(CLOCK_MONOTONIC, 0, &left, &left) == EINTR) {
    }

    rested_for = thread_time();
    errno = interrupted_errno;
}

static timer_t start_timer(void) {
    struct sigevent to_this_thread = {.sigev_notify = SIGEV_THREAD_ID, .sigev_signo = REST_SIGNAL};
    to_this_thread._sigev_un._tid = gettid();
    struct timespec millisecond = {.tv_nsec = BILLION / 1000};
    struct itimerspec period = {.it_value = millisecond, .it_interval = millisecond};

    timer_t timer;
    if (timer_create(CLOCK_THREAD_CPUTIME_ID, &to_this_thread, &timer) != 0 || timer_settime(timer, 0, &period, NULL) != 0) {
        abort();
    }
    return timer;
}

__attribute__((constructor)) static void slow_down_main_thread(void) {
    struct sigaction on_timer = {.sa_handler = rest, .sa_flags = SA_RESTART};
    sigaction(REST_SIGNAL, &on_timer, NULL);
    start_timer();
}

static void *slowed_thread(void *allocated) {
    Launch launch = *(Launch *)allocated;
    free(allocated);

    timer_t timer = start_timer();
    void *output = launch.body(launch.input);
    timer_delete(timer);
    return output;
}

int pthread_create(pthread_t *id, const pthread_attr_t *options, void *(*body)(void *), void *input) {
    int (*of_libc)(pthread_t *, const pthread_attr_t *, void *(*)(void *), void *) = dlsym(RTLD_NEXT, "pthread_create");
    Launch *launch = malloc(sizeof(Launch));
    if (launch == NULL) {
        return EAGAIN;
    }

    launch->body = body;
    launch->input = input;
    return of_libc(id, options, slowed_thread, launch);
}

int sched_getaffinity(pid_t unused, size_t bytes, cpu_set_t *allowed) {
    CPU_ZERO_S(bytes, allowed);
    for (int core = 0; core < CORES; core++) {
        CPU_SET_S(core, bytes, allowed);
    }
    return 0;
}
