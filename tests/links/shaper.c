// Slows down the links and the disks of unmodified programs. hosts.py starts and controls it.
//
//     shaper CONTROL links                  routes IP packets between the devices tun0, tun1, ...
//     shaper CONTROL disk HOST COMMAND...   runs COMMAND, and delays each of its syncs
//
// The router runs in user space, because not every kernel has netem. All times are nanoseconds.

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <linux/ip.h>
#include <linux/seccomp.h>
#include <linux/virtio_net.h>
#include <poll.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { HOSTS = 5, MILLION = 1000000, SEGMENT_BYTES = 1448, HEADER_BYTES = 52, HELD_MAX = 256 };
static const int64_t SECOND = 1000000000;
// A link drops packets while it has queued more than it sends in this time.
static const int64_t BUFFER_TIME = 100 * MILLION;

// The layout of the file CONTROL, which hosts.py repeats. A rate of 0 means no limit.
struct link { int64_t delay, bytes_per_second, loss_per_million, bytes; };
struct disk { int64_t delay, bytes_per_second, hangs, syncs, bytes; };
static volatile struct { struct link links[HOSTS][HOSTS]; struct disk disks[HOSTS]; } *control;

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

static void poll_until(struct pollfd *files, int count, int64_t deadline) {
    int64_t left = deadline - now();
    left = MAX(left, 0);
    ppoll(files, count, &(struct timespec){left / SECOND, left % SECOND}, NULL);
}

// When a device that is busy until `busy` will have transferred `bytes` more.
static int64_t transferred(int64_t busy, int64_t bytes, int64_t bytes_per_second) {
    return MAX(busy, now()) + (bytes_per_second ? bytes * SECOND / bytes_per_second : 0);
}

// ---- Links

struct packet { struct packet *next; int64_t due; int size; char data[]; };
static struct queue { struct packet *head, *tail; int64_t busy; } queues[HOSTS][HOSTS];
static struct pollfd devices[HOSTS];

static void enqueue(int from, const unsigned char *data, int size) {
    const unsigned char *ip = data + sizeof(struct virtio_net_hdr);
    int to = ip[offsetof(struct iphdr, daddr) + 3] - 1;
    if (ip[0] >> 4 != 4 || to < 0 || to >= HOSTS) return;
    volatile struct link *link = &control->links[from][to];
    struct queue *queue = &queues[from][to];
    if (random() % MILLION < link->loss_per_million || queue->busy > now() + BUFFER_TIME) return;

    // On a wire, each segment of a burst has its own headers.
    int64_t bytes = data + size - ip;
    bytes += (bytes - HEADER_BYTES - 1) / SEGMENT_BYTES * HEADER_BYTES;
    link->bytes += bytes;
    queue->busy = transferred(queue->busy, bytes, link->bytes_per_second);

    struct packet *packet = malloc(sizeof *packet + size);
    if (!packet) err(1, "malloc");
    *packet = (struct packet){.due = queue->busy + link->delay, .size = size};
    memcpy(packet->data, data, size);
    if (queue->head) queue->tail->next = packet;
    else queue->head = packet;
    queue->tail = packet;
}

// Delivers the packets that are due, and returns when the next one is.
static int64_t deliver(void) {
    int64_t next = now() + SECOND;
    for (int from = 0; from < HOSTS; from++) {
        for (int to = 0; to < HOSTS; to++) {
            struct queue *queue = &queues[from][to];
            for (struct packet *packet; (packet = queue->head) && packet->due <= now(); free(packet)) {
                queue->head = packet->next;
                if (write(devices[to].fd, packet->data, packet->size) < 0) warn("tun%d", to);
            }
            if (queue->head) next = MIN(next, queue->head->due);
        }
    }
    return next;
}

// Bursts of TCP segments stay whole, which saves CPU, unless single segments are to be lost.
static void choose_offload(int from) {
    static bool is_on[HOSTS];
    bool wanted = true;
    for (int to = 0; to < HOSTS; to++) wanted &= control->links[from][to].loss_per_million % MILLION == 0;
    if (wanted != is_on[from]) ioctl(devices[from].fd, TUNSETOFFLOAD, wanted ? TUN_F_CSUM | TUN_F_TSO4 : 0);
    is_on[from] = wanted;
}

static void route(void) {
    static unsigned char buffer[70000];
    prctl(PR_SET_TIMERSLACK, 1000);
    for (int host = 0; host < HOSTS; host++) {
        struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
        snprintf(request.ifr_name, IFNAMSIZ, "tun%d", host);
        devices[host] = (struct pollfd){.fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK), .events = POLLIN};
        if (devices[host].fd < 0 || ioctl(devices[host].fd, TUNSETIFF, &request))
            err(1, "needs root, or access to /dev/net/tun");
    }
    fputs("ready\n", stderr);
    for (;;) {
        poll_until(devices, HOSTS, deliver());
        for (int from = 0; from < HOSTS; from++) {
            if (devices[from].revents & POLLERR) devices[from].fd = -1;
            if (!(devices[from].revents & POLLIN)) continue;
            choose_offload(from);
            // The limit keeps one busy host from delaying the others.
            for (int size, n = 0; n < 64 && (size = read(devices[from].fd, buffer, sizeof buffer)) > 0; n++)
                enqueue(from, buffer, size);
        }
    }
}

// ---- Disks

// From now on, each sync of this process waits for an answer on the returned descriptor.
static int intercept_syncs(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
    if (listener < 0) err(1, "seccomp (needs Linux 5.19)");
    return listener;
}

// The bytes that a process has written to block devices since the last call.
static int64_t newly_written(pid_t process) {
    static long long total;
    long long before = total;
    char text[64];
    snprintf(text, sizeof text, "/proc/%d/io", process);
    FILE *file = fopen(text, "r");
    if (!file) return 0;
    while (fgets(text, sizeof text, file)) sscanf(text, "write_bytes: %lld", &total);
    fclose(file);
    return total - before;
}

static void delay_syncs(volatile struct disk *disk, char **command) {
    struct pollfd listener = {.fd = intercept_syncs(), .events = POLLIN};
    // The parent becomes the node, so that the caller's signals reach it.
    pid_t node = getpid(), child = fork();
    if (child > 0) execv(command[0], command);
    if (child) err(1, "%s", command[0]);

    struct sync { uint64_t id; int64_t due; } held[HELD_MAX];
    int count = 0;
    int64_t busy = 0;
    while (getppid() == node) {
        int64_t next = now() + SECOND / 5;
        for (int i = count - 1; i >= 0 && !disk->hangs; i--) {
            if (held[i].due > now()) {
                next = MIN(next, held[i].due);
                continue;
            }
            struct seccomp_notif_resp answer = {.id = held[i].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            ioctl(listener.fd, SECCOMP_IOCTL_NOTIF_SEND, &answer);
            held[i] = held[--count];
        }
        poll_until(&listener, 1, next);
        struct seccomp_notif call = {0};
        if (!(listener.revents & POLLIN) || ioctl(listener.fd, SECCOMP_IOCTL_NOTIF_RECV, &call)) continue;
        if (count == HELD_MAX) errx(1, "too many syncs at once");
        int64_t bytes = newly_written(node);
        disk->syncs++;
        disk->bytes += bytes;
        busy = transferred(busy, bytes, disk->bytes_per_second);
        held[count++] = (struct sync){call.id, busy + disk->delay};
    }
}

int main(int count, char **words) {
    if (count != 3 && count < 5) errx(2, "usage: shaper CONTROL (links | disk HOST COMMAND...)");
    control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, open(words[1], O_RDWR | O_CLOEXEC), 0);
    if (control == MAP_FAILED) err(1, "%s", words[1]);
    if (count == 3) route();
    else delay_syncs(&control->disks[atoi(words[3])], words + 4);
}
