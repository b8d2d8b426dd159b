// Usage: slow_disk MICROSECONDS KB_PER_SECOND PROGRAM [ARGUMENT...]
//
// Becomes PROGRAM, with a delay before each fsync and fdatasync of it and its descendants. A child process
// receives those calls from a seccomp filter, and lets each continue when it is due: see seccomp_unotify(2).
// Other system calls run at full speed, which they would not under strace.
//
// Unless KB_PER_SECOND is 0, a sync of a node's log also takes as long as a disk of that speed needs for the bytes
// that the log's thread has written since its last sync.

#define _GNU_SOURCE
#include <err.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL
// A thread has at most one call waiting.
#define WAITING_MAX 4096
#define LOGS_MAX 256

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

// Reads a file of a thread in /proc.
static int scan(pid_t thread, const char *name, const char *format, void *value) {
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/task/%d/%s", thread, thread, name);
    FILE *file = fopen(path, "r");
    if (!file) return 0;
    int found = fscanf(file, format, value);
    fclose(file);
    return found == 1;
}

// 0 unless the thread writes a log.
static int64_t bytes_since_last_sync(pid_t thread) {
    static struct { pid_t thread; long long written; } logs[LOGS_MAX];
    char name[16];
    long long written;
    if (!scan(thread, "comm", "%15s", name) || strcmp(name, "raft-log-writer") != 0) return 0;
    if (!scan(thread, "io", "rchar: %*d wchar: %lld", &written)) return 0;
    for (int at = 0; at < LOGS_MAX; at++) {
        if (logs[at].thread != 0 && logs[at].thread != thread) continue;
        int64_t bytes = written - logs[at].written;
        logs[at].thread = thread;
        logs[at].written = written;
        return bytes;
    }
    errx(1, "more than %d logs", LOGS_MAX);
}

static void delay_calls(int listener, int64_t delay, int64_t bytes_per_second) {
    static struct { uint64_t id; int64_t due; } waiting[WAITING_MAX];
    int count = 0;
    // By default, the kernel may wake a sleeper 50 microseconds late.
    prctl(PR_SET_TIMERSLACK, 1);
    // A disk does not wait for a CPU. Without the permission for this, delays are longer on a busy machine.
    sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1});
    for (;;) {
        int next = 0;
        for (int at = 1; at < count; at++) {
            if (waiting[at].due < waiting[next].due) next = at;
        }
        int64_t left = count == 0 ? SECOND : waiting[next].due - now();
        if (left <= 0) {
            struct seccomp_notif_resp response = {.id = waiting[next].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            waiting[next] = waiting[--count];
            // This fails only if the caller has been interrupted or killed.
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
            continue;
        }
        struct pollfd calls = {.fd = listener, .events = count < WAITING_MAX ? POLLIN : 0};
        struct timespec timeout = {left / SECOND, left % SECOND};
        struct seccomp_notif call = {0};
        if (ppoll(&calls, 1, &timeout, NULL) > 0 && ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) == 0) {
            int64_t transfer = bytes_per_second ? bytes_since_last_sync(call.pid) * SECOND / bytes_per_second : 0;
            waiting[count].id = call.id;
            waiting[count++].due = now() + delay + transfer;
        }
    }
}

int main(int count, char **arguments) {
    if (count < 4) errx(2, "usage: slow_disk MICROSECONDS KB_PER_SECOND PROGRAM [ARGUMENT...]");
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    // Without SPEC_ALLOW, some kernels turn on mitigations that slow the program down.
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(1, "cannot install the seccomp filter that delays syncs");
    pid_t child = fork();
    if (child < 0) err(1, "fork");
    if (child == 0) {
        // The program still syncs while it shuts down after Ctrl-C.
        signal(SIGINT, SIG_IGN);
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        close(STDOUT_FILENO);
        delay_calls(listener, atoll(arguments[1]) * 1000, atoll(arguments[2]) * 1000);
    }
    execvp(arguments[3], arguments + 3);
    err(127, "cannot start %s", arguments[3]);
}
