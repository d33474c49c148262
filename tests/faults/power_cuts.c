/* Loaded into a node by power_cuts.py. Logs each write and sync of `journal` and `data.mdb`, and at a
 * chosen one kills the node or returns an error. The script builds the disk's image from the log. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { OTHER = -1, JOURNAL, DATA };
/* `POINTS` in the script has the same order. */
enum { NEVER, JOURNAL_WRITE, JOURNAL_SYNC, DATA_WRITE, DATA_SYNC, META_WRITE, GROWTH, WRAP };

/* The fault comes at the `count`th call of this kind, `repeat` times. Without `error` it kills. */
static volatile struct plan {
    int point, count, error, slow_us, fired, repeat;
} none, *plan = &none;
static int out = -1;

static void __attribute__((constructor)) begin(void) {
    out = open(getenv("SHIM_LOG"), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    plan = mmap(0, sizeof none, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("SHIM_PLAN"), O_RDWR | O_CLOEXEC), 0);
}

static int which(int fd) {
    char link[40], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    const char *name = readlink(link, path, sizeof path - 1) > 0 ? strrchr(path, '/') : 0;
    return !name ? OTHER : !strcmp(name, "/journal") ? JOURNAL : !strcmp(name, "/data.mdb") ? DATA : OTHER;
}

/* `kind` is W for a write, T for a truncation, S for a sync, and F for a sync that fails. */
static void note(int kind, int file, int64_t at, const void *bytes, int64_t count) {
    int64_t head[4] = {kind, file, at, count};
    struct iovec parts[2] = {{head, sizeof head}, {(void *)bytes, count}};
    syscall(SYS_writev, out, parts, 2);
}

static int fault(int point) {
    if (plan->point != point || --plan->count > 0) return 0;
    plan->fired = 1;
    if (--plan->repeat <= 0) plan->point = NEVER;
    if (!plan->error) kill(getpid(), SIGKILL), pause();
    errno = plan->error;
    return 1;
}

static int synced(int file, int point) {
    int fails = fault(point);
    note(fails ? 'F' : 'S', file, 0, 0, 0);
    return -fails;
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t at) {
    int file = which(fd);
    if (file == OTHER) return syscall(SYS_pwrite64, fd, bytes, count, at);
    /* LMDB syncs its meta pages as it writes them. */
    int is_meta = fcntl(fd, F_GETFL) & O_DSYNC;
    int point = file == DATA ? DATA_WRITE : at >= lseek(fd, 0, SEEK_END) ? GROWTH : at ? JOURNAL_WRITE : WRAP;
    if (plan->error && !is_meta && fault(point)) return -1;
    note('W', file, at, bytes, count);
    ssize_t done = syscall(SYS_pwrite64, fd, bytes, count, at);
    if (is_meta) return synced(file, META_WRITE) ? -1 : done;
    return !plan->error && fault(point) ? -1 : done;
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t at) { return pwrite64(fd, bytes, count, at); }

ssize_t writev(int fd, const struct iovec *parts, int count) {
    off_t at = lseek(fd, 0, SEEK_CUR);
    if (at < 0 || which(fd) == OTHER) return syscall(SYS_writev, fd, parts, count);
    ssize_t all = 0;
    for (int i = 0; i < count; all += parts[i++].iov_len)
        if (pwrite64(fd, parts[i].iov_base, parts[i].iov_len, at + all) < 0) return -1;
    return all;
}

int ftruncate64(int fd, off64_t length) {
    if (which(fd) != OTHER) note('T', which(fd), length, 0, 0);
    return syscall(SYS_ftruncate, fd, length);
}

int fsync(int fd) {
    int file = which(fd);
    if (file == OTHER) return syscall(SYS_fsync, fd);
    /* As if the node had not called it. */
    if (file == JOURNAL && getenv("SHIM_WITHOUT_SYNC")) return 0;
    usleep(file == DATA ? plan->slow_us : 300);
    return synced(file, file == DATA ? DATA_SYNC : JOURNAL_SYNC);
}

int fdatasync(int fd) { return fsync(fd); }
