// A preloaded library: reads of page BAD_PAGE of the file BAD_INODE fail until that page is written.
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static _Atomic int is_written;

static int is_bad(int file, off64_t at, size_t length) {
    struct stat status;
    off64_t bad = 4096 * atoll(getenv("BAD_PAGE"));
    return !is_written && fstat(file, &status) == 0 && S_ISREG(status.st_mode) &&
           status.st_ino == strtoull(getenv("BAD_INODE"), NULL, 10) && at < bad + 4096 && bad < at + (off64_t)length;
}

ssize_t pread64(int file, void *bytes, size_t length, off64_t at) {
    return is_bad(file, at, length) ? (errno = EIO, -1) : syscall(SYS_pread64, file, bytes, length, at);
}

ssize_t read(int file, void *bytes, size_t length) {
    return is_bad(file, lseek(file, 0, SEEK_CUR), length) ? (errno = EIO, -1) : syscall(SYS_read, file, bytes, length);
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t at) {
    is_written |= length >= 4096 && is_bad(file, at, length);
    return syscall(SYS_pwrite64, file, bytes, length, at);
}
