/* With pages larger than the host's, qemu maps a file only up to its present end, so LMDB would not
 * see what it appends. This preloaded library extends the file while it is being mapped. */
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

void *mmap(void *address, size_t bytes, int protection, int flags, int file, off_t at) {
    struct stat before;
    off_t end = at + bytes;
    int is_extended = file >= 0 && !fstat(file, &before) && before.st_size < end && !ftruncate(file, end);
    void *map = (void *)syscall(SYS_mmap, address, bytes, protection, flags, file, at);
    if (is_extended && ftruncate(file, before.st_size)) _exit(1);
    return map;
}
