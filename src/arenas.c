/* glibc gives its threads up to eight arenas a core, and each arena keeps what is freed in it. Slices and packs are passed from
 * thread to thread here, so that most of what the process held was free. One arena a core is enough, and no slower.
 *
 * glibc also returns such buffers to the kernel as soon as two of them are free, and the next ones fault every page in again:
 * a tenth of the processor time of an initial sync. So each arena keeps 64 MiB, the size of one of its heaps. Beyond eight arenas,
 * they share 512 MiB. There are at most sixteen, since each must still keep a few slices.
 *
 * A container sees all cores of its machine, but has little of its memory. There, each arena needs 512 MiB of the limit.
 *
 * The variables of glibc in the environment go before. */
#define _GNU_SOURCE
#include <malloc.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>

#define ARENAS_MAX 16

static void set_unless(const char *variable, int option, int value) {
    if (getenv(variable) == NULL) {
        mallopt(option, value);
    }
}

/* Lowers a number of arenas to what the memory limit in a file of the cgroup allows. */
static long within_limit(const char *path, long arenas) {
    FILE *file = fopen(path, "r");
    if (file == NULL) {
        return arenas;
    }

    char text[32];
    long long bytes = fgets(text, sizeof text, file) == NULL ? 0 : atoll(text);
    fclose(file);
    long long allowed = bytes / (512 << 20);
    return bytes > 0 && allowed < arenas ? (long)allowed : arenas;
}

/* The cores that the process may run on. The call fails on a machine with more cores than the set can hold. */
static long cores(void) {
    cpu_set_t allowed;
    return sched_getaffinity(0, sizeof allowed, &allowed) == 0 ? CPU_COUNT(&allowed) : ARENAS_MAX;
}

__attribute__((constructor)) static void bound_arenas(void) {
    long arenas = within_limit("/sys/fs/cgroup/memory.max", cores());
    arenas = within_limit("/sys/fs/cgroup/memory/memory.limit_in_bytes", arenas);
    arenas = arenas < 2 ? 2 : arenas > ARENAS_MAX ? ARENAS_MAX : arenas;
    set_unless("MALLOC_ARENA_MAX", M_ARENA_MAX, (int)arenas);

    int kept = arenas <= 8 ? 64 << 20 : (512 << 20) / (int)arenas;
    set_unless("MALLOC_MMAP_THRESHOLD_", M_MMAP_THRESHOLD, 32 << 20);
    set_unless("MALLOC_TRIM_THRESHOLD_", M_TRIM_THRESHOLD, kept);
    set_unless("MALLOC_TOP_PAD_", M_TOP_PAD, kept);
}
