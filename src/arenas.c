/* glibc gives its threads up to eight arenas a core, and each arena keeps what is freed in it. Slices and packs are passed from
 * thread to thread here, so that most of what the process held was free. One arena a core is enough, and no slower.
 *
 * glibc also returns such buffers to the kernel as soon as two of them are free, and the next ones fault every page in again:
 * a tenth of the processor time of an initial sync. So each arena keeps 64 MiB, the size of one of its heaps. With more than
 * four arenas that would be too much memory, and such a machine has processor time to spare.
 *
 * The variables of glibc in the environment go before. */
#include <malloc.h>
#include <stdlib.h>
#include <unistd.h>

static void set_unless(const char *variable, int option, int value) {
    if (getenv(variable) == NULL) {
        mallopt(option, value);
    }
}

__attribute__((constructor)) static void bound_arenas(void) {
    long cores = sysconf(_SC_NPROCESSORS_ONLN);
    set_unless("MALLOC_ARENA_MAX", M_ARENA_MAX, cores > 2 ? (int)cores : 2);
    if (cores <= 4) {
        set_unless("MALLOC_MMAP_THRESHOLD_", M_MMAP_THRESHOLD, 32 << 20);
        set_unless("MALLOC_TRIM_THRESHOLD_", M_TRIM_THRESHOLD, 64 << 20);
        set_unless("MALLOC_TOP_PAD_", M_TOP_PAD, 64 << 20);
    }
}
