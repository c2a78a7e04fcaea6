/* glibc gives its threads up to eight arenas a core, and each arena keeps what is freed in it. Slices and packs are passed from
 * thread to thread here, so that most of what the process held was free. One arena a core is enough, and no slower.
 *
 * glibc also returns such buffers to the kernel as soon as two of them are free, and the next ones fault every page in again:
 * a tenth of the processor time of an initial sync. So each arena keeps 64 MiB, the size of one of its heaps. With more than
 * four arenas that would be too much memory, and such a machine has processor time to spare.
 *
 * A container sees all cores of its machine, but has little of its memory. There, each arena needs 512 MiB of the limit.
 *
 * The variables of glibc in the environment go before. */
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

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

__attribute__((constructor)) static void bound_arenas(void) {
    long cores = sysconf(_SC_NPROCESSORS_ONLN);
    long arenas = within_limit("/sys/fs/cgroup/memory.max", cores);
    arenas = within_limit("/sys/fs/cgroup/memory/memory.limit_in_bytes", arenas);
    set_unless("MALLOC_ARENA_MAX", M_ARENA_MAX, arenas > 2 ? (int)arenas : 2);
    if (cores <= 4) {
        set_unless("MALLOC_MMAP_THRESHOLD_", M_MMAP_THRESHOLD, 32 << 20);
        set_unless("MALLOC_TRIM_THRESHOLD_", M_TRIM_THRESHOLD, 64 << 20);
        set_unless("MALLOC_TOP_PAD_", M_TOP_PAD, 64 << 20);
    }
}
