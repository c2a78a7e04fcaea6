/* Lets one fsync fail whose path contains FAILING_PATH: the first after the file that FAILING_FSYNC names was created. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int descriptor) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    int matches = readlink(link, path, sizeof path - 1) > 0 && strstr(path, getenv("FAILING_PATH"));
    if (matches && unlink(getenv("FAILING_FSYNC")) == 0) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_fsync, descriptor);
}
