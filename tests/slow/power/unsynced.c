// This library is loaded into members with LD_PRELOAD. It records outside the simulated disk how to undo
// unsynced changes of files; `undo.rs` reads these records.
//
// A seccomp filter intercepts every system call that changes a file, from libc, from other libraries and from
// every thread. The handler records the replaced data and then executes the call through a single instruction
// that the filter allows. File descriptors are resolved on every call, so no state about them is kept. Calls
// that change files and are not supported abort the process with a message, so that no change remains
// unrecorded. The process must not execute another program, because the filter would stay active.
//
// POWER_DISK is the folder that represents the disk. POWER_UNDO is the folder for the records, on the same
// file system. POWER_SWITCH is a file with three numbers that all members share: the number of syncs so far,
// whether the power is cut, and the sync that fails. If a process restarts without a power cut, it
// continues the existing records.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <ucontext.h>
#include <unistd.h>

#ifndef __x86_64__
#error "only x86-64 is supported"
#endif

// A direct system call. Errors are negative numbers.
long gate(long number, long a, long b, long c, long d, long e, long f);
extern const char gate_returns[];
__asm__(".text\n.hidden gate, gate_returns\n.globl gate, gate_returns\n"
        "gate: mov %rdi, %rax\nmov %rsi, %rdi\nmov %rdx, %rsi\nmov %rcx, %rdx\nmov %r8, %r10\nmov %r9, %r8\nmov 8(%rsp), %r9\n"
        "syscall\ngate_returns: ret\n");
#define CALL(number, a, b, c, d) gate(number, (long)(a), (long)(b), (long)(c), (long)(d), 0, 0)

// A record, followed by `kept` bytes. Records are in the order of the changes. `undo.rs` uses the same
// layout.
enum { DATA = 1, LENGTH, NAMES, SYNC, FAILED_SYNC };
struct note {
    uint64_t kind, inode;
    // The previous length of the file, the changed range (or everything after the new length), and the number
    // of following bytes with the previous content. For a sync, `offset` is the position in the records
    // before which all changes of this inode are durable, or forgotten if the sync failed.
    uint64_t length, offset, count, kept;
};
// The inodes that a name referred to before and after the change, or 0.
struct change {
    uint64_t directory, before, after;
    char name[NAME_MAX + 1];
};

static char disk[PATH_MAX];
static int undo, notes;
static uint64_t noted;
static struct { uint64_t syncs, is_cut, fail_at; } *power;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static _Noreturn void fail(const char *what, long number) {
    char text[256];
    int length = snprintf(text, sizeof text, "unsynced.c: %s (%ld)\n", what, number);
    CALL(SYS_write, STDERR_FILENO, text, length, 0);
    abort();
}

static void begin(void) {
    pthread_mutex_lock(&lock);
    if (__atomic_load_n(&power->is_cut, __ATOMIC_SEQ_CST)) {
        kill(getpid(), SIGKILL);
        for (;;) pause();
    }
}

static void end(void) { pthread_mutex_unlock(&lock); }

static void put(const void *bytes, size_t length) {
    if (CALL(SYS_write, notes, bytes, length, 0) != (long)length) fail("the replaced data cannot be recorded", (long)length);
    noted += length;
}

// Whether a descriptor refers to a file or directory on the simulated disk, including deleted ones.
static bool is_ours(int file) {
    struct stat found;
    if (fstat(file, &found) || !(S_ISREG(found.st_mode) || S_ISDIR(found.st_mode))) return false;
    char link[32], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    size_t length = strlen(disk);
    ssize_t read = readlink(link, path, sizeof path - 1);
    if (read < (ssize_t)length) return false;
    path[read] = 0;
    return !strncmp(path, disk, length) && (path[length] == '/' || !path[length]);
}

// Records the change of a range with its previous content.
static void keep(uint64_t kind, int file, uint64_t offset, uint64_t count) {
    struct stat found;
    if (fstat(file, &found)) fail("the length of a file cannot be read", errno);
    uint64_t length = (uint64_t)found.st_size, last = offset + count < length ? offset + count : length;
    struct note note = {kind, found.st_ino, length, offset, count, last > offset ? last - offset : 0};
    put(&note, sizeof note);
    if (!note.kept) return;
    // The descriptor may be write-only.
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    int reader = open(link, O_RDONLY | O_CLOEXEC);
    off_t from = (off_t)offset;
    while (from < (off_t)last) {
        long copied = CALL(SYS_sendfile, notes, reader, &from, last - (uint64_t)from);
        if (copied <= 0) fail("the replaced data cannot be recorded", copied);
        noted += (uint64_t)copied;
    }
    close(reader);
}

static long sync_file(long number, int file) {
    struct stat found;
    if (!is_ours(file) || fstat(file, &found)) return CALL(number, file, 0, 0, 0);
    begin();
    uint64_t place = __atomic_add_fetch(&power->syncs, 1, __ATOMIC_SEQ_CST);
    struct note note = {.kind = place == power->fail_at ? FAILED_SYNC : SYNC, .inode = found.st_ino, .offset = noted};
    if (note.kind == FAILED_SYNC) put(&note, sizeof note);
    end();
    if (note.kind == FAILED_SYNC) return -EIO;
    long failed = CALL(number, file, 0, 0, 0);
    if (failed) return failed;
    begin();
    put(&note, sizeof note);
    end();
    return 0;
}

// A negative `offset` means the current position of the descriptor.
static long write_file(long number, const long *a, off_t offset, uint64_t count) {
    int file = (int)a[0];
    if (!is_ours(file)) return gate(number, a[0], a[1], a[2], a[3], a[4], a[5]);
    begin();
    int flags = fcntl(file, F_GETFL);
    struct stat found;
    if (flags & O_APPEND && !fstat(file, &found)) offset = found.st_size;
    if (offset < 0) offset = lseek(file, 0, SEEK_CUR);
    keep(DATA, file, (uint64_t)offset, count);
    long written = gate(number, a[0], a[1], a[2], a[3], a[4], a[5]);
    end();
    long failed = flags & O_DSYNC && written > 0 ? sync_file(SYS_fdatasync, file) : 0;
    return failed ? failed : written;
}

static uint64_t bytes_of(const struct iovec *parts, long count) {
    uint64_t bytes = 0;
    for (long part = 0; part < count; part++) bytes += parts[part].iov_len;
    return bytes;
}

static long set_length(int file, uint64_t length) {
    if (!is_ours(file)) return CALL(SYS_ftruncate, file, length, 0, 0);
    begin();
    keep(LENGTH, file, length, UINT64_MAX - length);
    long failed = CALL(SYS_ftruncate, file, length, 0, 0);
    end();
    return failed;
}

// The last component of a path, and its opened directory.
struct place {
    int directory;
    const char *name;
};

// Whether a path is on the simulated disk. `let_go` closes the directory.
static bool find(int at, const char *path, struct place *place) {
    const char *slash = strrchr(path, '/');
    char parent[PATH_MAX] = ".";
    if (slash) snprintf(parent, sizeof parent, "%.*s", (int)(slash - path + 1), path);
    *place = (struct place){openat(at, parent, O_PATH | O_DIRECTORY | O_CLOEXEC), slash ? slash + 1 : path};
    if (place->directory < 0 || !is_ours(place->directory)) {
        if (place->directory >= 0) close(place->directory);
        return false;
    }
    if (!*place->name) fail("a path that ends in a slash is not supported", 0);
    return true;
}

static void let_go(const struct place *place) { close(place->directory); }

static uint64_t inode_of(const struct place *place) {
    struct stat found;
    return fstatat(place->directory, place->name, &found, AT_SYMLINK_NOFOLLOW) ? 0 : found.st_ino;
}

static struct change change(const struct place *place, uint64_t before, uint64_t after) {
    struct stat found;
    if (fstat(place->directory, &found)) fail("the inode of a directory cannot be read", errno);
    struct change change = {.directory = found.st_ino, .before = before, .after = after};
    strncpy(change.name, place->name, NAME_MAX);
    return change;
}

// One or two names that change atomically.
static void note_names(struct change first, struct change second) {
    struct note note = {.kind = NAMES, .kept = 2 * sizeof first};
    struct { struct note note; struct change changes[2]; } whole = {note, {first, second}};
    put(&whole, sizeof whole);
}

// Creates a hard link outside the disk for a file that loses a name. This preserves its content and prevents
// reuse of its inode number.
static void save(const struct place *place, uint64_t inode) {
    char name[32];
    snprintf(name, sizeof name, "%lu", inode);
    long failed = gate(SYS_linkat, place->directory, (long)place->name, undo, (long)name, 0, 0);
    if (failed && failed != -EEXIST) fail("the deleted file cannot be preserved", failed);
}

static long open_file(int at, const char *path, int flags, long mode) {
    struct place place;
    if (!(flags & (O_CREAT | O_TRUNC)) || !find(at, path, &place)) return CALL(SYS_openat, at, path, flags, mode);
    begin();
    bool is_there = inode_of(&place) != 0;
    long file = CALL(SYS_openat, place.directory, place.name, flags & ~O_TRUNC, mode);
    if (file >= 0 && !is_there) note_names(change(&place, 0, inode_of(&place)), (struct change){0});
    end();
    let_go(&place);
    if (file >= 0 && is_there && flags & O_TRUNC && set_length((int)file, 0)) fail("a file cannot be truncated", file);
    return file;
}

static long make_directory(int at, const char *path, long mode) {
    struct place place;
    if (!find(at, path, &place)) return CALL(SYS_mkdirat, at, path, mode, 0);
    begin();
    long failed = CALL(SYS_mkdirat, place.directory, place.name, mode, 0);
    if (!failed) note_names(change(&place, 0, inode_of(&place)), (struct change){0});
    end();
    let_go(&place);
    return failed;
}

static long delete(int at, const char *path, int flags) {
    struct place place;
    if (!find(at, path, &place)) return CALL(SYS_unlinkat, at, path, flags, 0);
    begin();
    uint64_t inode = inode_of(&place);
    // Keeps the directory open for the lifetime of this process, so that its inode number is not reused.
    int held = flags & AT_REMOVEDIR ? openat(place.directory, place.name, O_PATH | O_CLOEXEC) : -1;
    if (inode && !(flags & AT_REMOVEDIR)) save(&place, inode);
    long failed = CALL(SYS_unlinkat, place.directory, place.name, flags, 0);
    if (!failed) note_names(change(&place, inode, 0), (struct change){0});
    if (failed && held >= 0) close(held);
    end();
    let_go(&place);
    return failed;
}

static long move(int from_at, const char *from, int to_at, const char *to, long flags) {
    struct place old, new;
    bool is_from = find(from_at, from, &old), is_to = find(to_at, to, &new);
    if (!is_from && !is_to) return gate(SYS_renameat2, from_at, (long)from, to_at, (long)to, flags, 0);
    if (!is_from || !is_to || flags & ~RENAME_NOREPLACE) fail("this rename is not supported", flags);
    begin();
    uint64_t moved = inode_of(&old), replaced = inode_of(&new);
    if (replaced) save(&new, replaced);
    long failed = gate(SYS_renameat2, old.directory, (long)old.name, new.directory, (long)new.name, flags, 0);
    if (!failed) note_names(change(&old, moved, 0), change(&new, replaced, moved));
    end();
    let_go(&old);
    let_go(&new);
    return failed;
}

// Calls that are always intercepted. `carry_out` rejects those that it does not support.
static const unsigned caught[] = {
    SYS_write, SYS_writev, SYS_pwrite64, SYS_pwritev, SYS_pwritev2, SYS_ftruncate, SYS_fsync, SYS_fdatasync, SYS_open, SYS_mkdir,
    SYS_mkdirat, SYS_unlink, SYS_unlinkat, SYS_rmdir, SYS_rename, SYS_renameat, SYS_renameat2,
    SYS_creat, SYS_openat2, SYS_truncate, SYS_fallocate, SYS_copy_file_range, SYS_sendfile, SYS_splice, SYS_link, SYS_linkat,
    SYS_symlink, SYS_symlinkat, SYS_mknod, SYS_mknodat, SYS_sync, SYS_syncfs, SYS_io_setup, SYS_io_uring_setup,
};

static long carry_out(long number, const long *a) {
    switch (number) {
    case SYS_write: return write_file(number, a, -1, (uint64_t)a[2]);
    case SYS_writev: return write_file(number, a, -1, bytes_of((const struct iovec *)a[1], a[2]));
    case SYS_pwrite64: return write_file(number, a, a[3], (uint64_t)a[2]);
    case SYS_pwritev: return write_file(number, a, a[3], bytes_of((const struct iovec *)a[1], a[2]));
    case SYS_pwritev2:
        if (a[5]) fail("flags of pwritev2 are not supported", a[5]);
        return write_file(number, a, a[3], bytes_of((const struct iovec *)a[1], a[2]));
    case SYS_ftruncate: return set_length((int)a[0], (uint64_t)a[1]);
    case SYS_fsync: case SYS_fdatasync: return sync_file(number, (int)a[0]);
    case SYS_open: return open_file(AT_FDCWD, (const char *)a[0], (int)a[1], a[2]);
    case SYS_openat:
        if ((a[2] & O_TMPFILE) == O_TMPFILE) fail("files without a name are not supported", a[2]);
        return open_file((int)a[0], (const char *)a[1], (int)a[2], a[3]);
    case SYS_mkdir: return make_directory(AT_FDCWD, (const char *)a[0], a[1]);
    case SYS_mkdirat: return make_directory((int)a[0], (const char *)a[1], a[2]);
    case SYS_unlink: return delete(AT_FDCWD, (const char *)a[0], 0);
    case SYS_rmdir: return delete(AT_FDCWD, (const char *)a[0], AT_REMOVEDIR);
    case SYS_unlinkat: return delete((int)a[0], (const char *)a[1], (int)a[2]);
    case SYS_rename: return move(AT_FDCWD, (const char *)a[0], AT_FDCWD, (const char *)a[1], 0);
    case SYS_renameat: return move((int)a[0], (const char *)a[1], (int)a[2], (const char *)a[3], 0);
    case SYS_renameat2: return move((int)a[0], (const char *)a[1], (int)a[2], (const char *)a[3], a[4]);
    case SYS_mmap: fail("shared file mappings are not supported", a[4]);
    default: fail("this system call changes files and is not supported", number);
    }
}

// Handles the filter's signal, in the thread and at the position of the system call.
static void on_caught(int signal, siginfo_t *info, void *context) {
    (void)signal;
    greg_t *registers = ((ucontext_t *)context)->uc_mcontext.gregs;
    const long arguments[] = {registers[REG_RDI], registers[REG_RSI], registers[REG_RDX],
                              registers[REG_R10], registers[REG_R8],  registers[REG_R9]};
    int saved = errno;
    registers[REG_RAX] = carry_out(info->si_syscall, arguments);
    errno = saved;
}

static void install_filter(void) {
    struct sock_filter filter[24 + 2 * sizeof caught / sizeof *caught];
    unsigned short length = 0;
    uint64_t passes = (uint64_t)gate_returns;
#define ADD(...) filter[length++] = (struct sock_filter)__VA_ARGS__
#define LOAD(field) ADD(BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field)))
#define LOAD_HIGH(field) ADD(BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field) + 4))
// Executes the next `count` statements only if the condition holds.
#define IF(condition, value, count) ADD(BPF_JUMP(BPF_JMP | condition | BPF_K, (uint32_t)(value), 0, count))
#define RETURN(what) ADD(BPF_STMT(BPF_RET | BPF_K, what))
    LOAD(instruction_pointer);
    IF(BPF_JEQ, passes, 3);
    LOAD_HIGH(instruction_pointer);
    IF(BPF_JEQ, passes >> 32, 1);
    RETURN(SECCOMP_RET_ALLOW);
    LOAD(nr);
    for (size_t call = 0; call < sizeof caught / sizeof *caught; call++) {
        IF(BPF_JEQ, caught[call], 1);
        RETURN(SECCOMP_RET_TRAP);
    }
    IF(BPF_JEQ, SYS_openat, 4);
    LOAD(args[2]);
    IF(BPF_JSET, O_CREAT | O_TRUNC | (O_TMPFILE & ~O_DIRECTORY), 1);
    RETURN(SECCOMP_RET_TRAP);
    RETURN(SECCOMP_RET_ALLOW);
    IF(BPF_JEQ, SYS_mmap, 5);
    LOAD(args[3]);
    IF(BPF_JSET, MAP_ANONYMOUS, 1);
    RETURN(SECCOMP_RET_ALLOW);
    IF(BPF_JSET, MAP_SHARED, 1);
    RETURN(SECCOMP_RET_TRAP);
    RETURN(SECCOMP_RET_ALLOW);
    struct sock_fprog program = {length, filter};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) fail("the seccomp filter cannot be installed", errno);
}

static const char *setting(const char *name) {
    const char *value = getenv(name);
    if (!value) fail(name, 0);
    return value;
}

__attribute__((constructor)) static void start(void) {
    if (!realpath(setting("POWER_DISK"), disk)) fail("POWER_DISK", errno);
    undo = open(setting("POWER_UNDO"), O_PATH | O_DIRECTORY | O_CLOEXEC);
    notes = openat(undo, "notes", O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    off_t end = lseek(notes, 0, SEEK_END);
    if (end > 0) noted = (uint64_t)end;
    int shared = open(setting("POWER_SWITCH"), O_RDWR | O_CLOEXEC);
    power = mmap(NULL, sizeof *power, PROT_READ | PROT_WRITE, MAP_SHARED, shared, 0);
    if (undo < 0 || notes < 0 || power == MAP_FAILED) fail("POWER_UNDO or POWER_SWITCH", errno);
    struct sigaction action = {.sa_sigaction = on_caught, .sa_flags = SA_SIGINFO};
    // Blocks all other signals: their handlers could make an intercepted call and wait for a lock that the
    // same thread holds.
    sigfillset(&action.sa_mask);
    if (sigaction(SIGSYS, &action, NULL)) fail("the signal handler cannot be installed", errno);
    install_filter();
}
