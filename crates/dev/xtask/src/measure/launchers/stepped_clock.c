// Usage: stepped_clock FILE PROGRAM [ARGUMENT...]
//
// Runs PROGRAM and its descendants on a clock that the caller advances. FILE holds a 64-bit count of
// nanoseconds. While it is zero, the clock runs START_SLOWDOWN times slower than real time. From then on it
// advances as the count does, and between two steps it runs SLOWDOWN times slower, so that a program which waits
// for a timer still makes progress. A step does not end a wait: the program sees it when it next wakes up.
//
// PROGRAM must read the clock with system calls, as it does under valgrind, which hides the vDSO.
// All processes are killed when this one ends.

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/futex.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL
#define SLOWDOWN 200
// At full speed, elections time out again and again while valgrind translates their code.
#define START_SLOWDOWN 4
// Below the 128 bytes under the stack pointer that a function may use.
#define SCRATCH_OFFSET 256

static volatile int64_t *steps;
// At the last step: the count, the real time and the program's time, both by CLOCK_MONOTONIC.
static int64_t last_count, last_real, last_stepped;

static int64_t real(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

static int64_t slowdown(void) { return *steps ? SLOWDOWN : START_SLOWDOWN; }

static int64_t stepped(clockid_t clock) {
    int64_t count = *steps, now = real(CLOCK_MONOTONIC);
    if (last_real == 0) last_real = last_stepped = now;
    int64_t drift = (now - last_real) / (last_count ? SLOWDOWN : START_SLOWDOWN);
    if (count != last_count) {
        last_stepped += count - last_count > drift ? count - last_count : drift;
        last_count = count, last_real = now, drift = 0;
    }
    // Constant, so that the wall clock never goes back.
    static int64_t epoch;
    if (epoch == 0) epoch = real(CLOCK_REALTIME) - now;
    return last_stepped + drift + (clock == CLOCK_REALTIME ? epoch : 0);
}

static void write_time(pid_t thread, uint64_t address, int64_t time) {
    ptrace(PTRACE_POKEDATA, thread, address, time / SECOND);
    ptrace(PTRACE_POKEDATA, thread, address + 8, time % SECOND);
}

// Returns the address of a timeout in real time. The program's own stays intact, because it may be used again.
static uint64_t real_timeout(pid_t thread, uint64_t stack, uint64_t address, clockid_t clock, int is_absolute) {
    int64_t seconds = ptrace(PTRACE_PEEKDATA, thread, address, 0);
    // Such a timeout means "never", and would overflow.
    if (seconds - (is_absolute ? stepped(clock) / SECOND : 0) > 1000000) return address;
    int64_t left = seconds * SECOND + ptrace(PTRACE_PEEKDATA, thread, address + 8, 0);
    if (is_absolute) left -= stepped(clock);
    uint64_t scratch = (stack - SCRATCH_OFFSET) & ~15ULL;
    write_time(thread, scratch, (left > 0 ? left * slowdown() : 0) + (is_absolute ? real(clock) : 0));
    return scratch;
}

static void rewrite_call(pid_t thread) {
    struct user_regs_struct r;
    if (ptrace(PTRACE_GETREGS, thread, 0, &r) < 0) return;
    int operation = r.rsi & FUTEX_CMD_MASK;
    switch (r.orig_rax) {
    case SYS_clock_gettime:
        if (r.rdi != CLOCK_MONOTONIC && r.rdi != CLOCK_REALTIME) return;
        write_time(thread, r.rsi, stepped(r.rdi));
        // Skips the call, which then returns 0.
        r.orig_rax = -1, r.rax = 0;
        break;
    case SYS_epoll_wait:
    case SYS_epoll_pwait:
        if ((int)r.r10 <= 0) return;
        r.r10 = (int)r.r10 < INT_MAX / SLOWDOWN ? (int)r.r10 * slowdown() : INT_MAX;
        break;
    case SYS_futex:
        if (r.r10 == 0 || (operation != FUTEX_WAIT && operation != FUTEX_WAIT_BITSET)) return;
        clockid_t clock = r.rsi & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC;
        r.r10 = real_timeout(thread, r.rsp, r.r10, clock, operation == FUTEX_WAIT_BITSET);
        break;
    case SYS_clock_nanosleep:
        r.rdx = real_timeout(thread, r.rsp, r.rdx, r.rdi, r.rsi & TIMER_ABSTIME);
        break;
    }
    ptrace(PTRACE_SETREGS, thread, 0, &r);
}

#define TRACE(call) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRACE)

static void start_traced(char **arguments) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        TRACE(SYS_clock_gettime), TRACE(SYS_epoll_wait), TRACE(SYS_epoll_pwait),
        TRACE(SYS_futex), TRACE(SYS_clock_nanosleep),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    if (ptrace(PTRACE_TRACEME, 0, 0, 0) < 0) err(1, "ptrace is not permitted");
    raise(SIGSTOP);
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    if (prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter) < 0) err(1, "cannot install a seccomp filter");
    execvp(arguments[0], arguments);
    err(127, "cannot start %s", arguments[0]);
}

int main(int count, char **arguments) {
    if (count < 3) errx(2, "usage: stepped_clock FILE PROGRAM [ARGUMENT...]");
    steps = mmap(NULL, sizeof *steps, PROT_READ, MAP_SHARED, open(arguments[1], O_RDONLY | O_CLOEXEC), 0);
    if (steps == MAP_FAILED) err(1, "cannot map %s", arguments[1]);
    pid_t program = fork();
    if (program < 0) err(1, "fork");
    if (program == 0) start_traced(arguments + 2);
    int status;
    if (waitpid(program, &status, 0) < 0 || !WIFSTOPPED(status)) return 1;
    ptrace(PTRACE_SETOPTIONS, program, 0,
           PTRACE_O_TRACESECCOMP | PTRACE_O_TRACECLONE | PTRACE_O_TRACEFORK | PTRACE_O_TRACEVFORK |
               PTRACE_O_TRACEEXEC | PTRACE_O_EXITKILL);
    ptrace(PTRACE_CONT, program, 0, 0);
    for (pid_t thread; (thread = waitpid(-1, &status, __WALL)) > 0;) {
        if (!WIFSTOPPED(status)) {
            if (thread == program) return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
            continue;
        }
        int event = status >> 16;
        if (event == PTRACE_EVENT_SECCOMP) rewrite_call(thread);
        // Each new thread reports a SIGSTOP that nobody sent.
        ptrace(PTRACE_CONT, thread, 0, event || WSTOPSIG(status) == SIGSTOP ? 0 : WSTOPSIG(status));
    }
    err(1, "waitpid");
}
