/* Lets every fsync wait whose path contains HELD_PATH, as long as the file that HELD_WHILE names exists. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int descriptor) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    int matches = readlink(link, path, sizeof path - 1) > 0 && strstr(path, getenv("HELD_PATH"));
    while (matches && access(getenv("HELD_WHILE"), F_OK) == 0) {
        usleep(10000);
    }
    return syscall(SYS_fsync, descriptor);
}
