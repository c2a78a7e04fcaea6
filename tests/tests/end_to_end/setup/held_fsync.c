/* Lets every fsync wait whose path contains HELD_PATH, as long as the file that HELD_WHILE names exists, and at most for HELD_MS. */
#define _GNU_SOURCE
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static void hold(int descriptor) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    int matches = readlink(link, path, sizeof path - 1) > 0 && strstr(path, getenv("HELD_PATH"));

    long left_ms = getenv("HELD_MS") ? atol(getenv("HELD_MS")) : LONG_MAX;
    for (; matches && left_ms > 0 && access(getenv("HELD_WHILE"), F_OK) == 0; left_ms -= 50) {
        usleep(50000);
    }
}

int fsync(int descriptor) {
    hold(descriptor);
    return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
    hold(descriptor);
    return syscall(SYS_fdatasync, descriptor);
}
