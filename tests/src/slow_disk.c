// Usage: slow-disk CONTROL PROGRAM [ARGUMENT..]
//
// Replaces itself by PROGRAM. The kernel holds each sync of PROGRAM until a supervisor lets it continue: see
// seccomp_unotify(2). Unlike a preloaded library, this also works for static programs and for Go.

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Maximum number of held syncs. Further ones wait in the kernel.
#define HELD_MAX 1024
// A held sync notices a change of the control file within this time.
#define RECHECK_MS 20

// The file CONTROL, which all programs on one disk share with slow_disk.rs.
struct control {
    _Atomic uint64_t delay_us, is_stalled, syncs;
};

static uint64_t now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * UINT64_C(1000000) + now.tv_nsec / 1000;
}

// Returns the descriptor that announces the syncs of this process, of its threads and of its children.
static int intercept_syncs(void) {
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {.len = sizeof steps / sizeof *steps, .filter = steps};
    // As on a real disk, a signal with a handler does not interrupt a sync.
    unsigned flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) err(1, "cannot give up new privileges");
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(1, "cannot intercept syncs, which needs seccomp of Linux 5.19 or newer");
    return listener;
}

static _Noreturn void supervise(int listener, struct control *control) {
    // A ring in the order of arrival. All syncs have the same delay, so the oldest one is due first.
    struct { uint64_t id, since_us; } held[HELD_MAX];
    for (uint64_t arrived = 0, released = 0;;) {
        int wait_ms = -1;
        for (; released < arrived; released++) {
            int64_t left_us = held[released % HELD_MAX].since_us + control->delay_us - now_us();
            int64_t left_ms = control->is_stalled ? RECHECK_MS : (left_us + 999) / 1000;
            if (left_ms > 0) {
                wait_ms = left_ms < RECHECK_MS ? left_ms : RECHECK_MS;
                break;
            }
            struct seccomp_notif_resp proceed = {
                .id = held[released % HELD_MAX].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            // This fails only if the caller was killed meanwhile.
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &proceed);
        }
        struct pollfd announced = {.fd = listener, .events = POLLIN};
        struct seccomp_notif sync = {0};
        if (poll(&announced, arrived - released < HELD_MAX, wait_ms) <= 0) continue;
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &sync)) continue;
        held[arrived % HELD_MAX].id = sync.id;
        held[arrived++ % HELD_MAX].since_us = now_us();
        control->syncs++;
    }
}

int main(int count, char **arguments) {
    if (count < 3) errx(2, "usage: slow-disk CONTROL PROGRAM [ARGUMENT..]");
    int file = open(arguments[1], O_RDWR | O_CLOEXEC);
    if (file < 0) err(1, "cannot open %s", arguments[1]);
    struct control *control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (control == MAP_FAILED) err(1, "cannot map %s", arguments[1]);
    int listener = intercept_syncs();
    pid_t program = getpid(), supervisor = fork();
    if (supervisor < 0) err(1, "cannot start the supervisor");
    if (supervisor == 0) {
        // The supervisor ends with the program, which may have been killed already.
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) || getppid() != program) return 1;
        supervise(listener, control);
    }
    execvp(arguments[2], arguments + 2);
    err(1, "cannot start %s", arguments[2]);
}
