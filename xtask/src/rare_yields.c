// With LD_PRELOAD, only one of 256 calls of sched_yield gives up the processor. A loop that waits for another thread still does.
#include <sys/syscall.h>
#include <unistd.h>

int sched_yield(void) {
    // The allocator of mongod yields too, and any other model of thread-local storage may allocate.
    static __thread __attribute__((tls_model("initial-exec"))) unsigned char calls;
    return ++calls ? 0 : syscall(SYS_sched_yield);
}
