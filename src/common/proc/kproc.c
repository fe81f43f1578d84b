#include "proc/kproc.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>

#include "base/alloc.h"
#include "base/close_fds.h"
#include "base/files/fs.h"
#include "base/list.h"
#include "base/process/cgroup.h"
#include "base/process/observed.h"
#include "base/sys.h"

#define RECENT 128 /* exits of processes that nobody watched yet */
#define PATH_LIMIT 4096

struct watch {
    struct list link;
    pid_t pid;
    kproc_exit_cb cb;
    void *arg;
    int told; /* it has ended, and stays a zombie for as long as this exists */
};

struct recent {
    pid_t pid;
    int status, oom;
};

static struct {
    uv_signal_t sigchld;
    uv_timer_t late; /* tells of exits that came before their kproc_watch() */
    struct list watches;
    struct recent recent[RECENT];
    size_t next_recent;
    char oom_path[PATH_LIMIT];
    int64_t oom_kills;
    struct rlimit files; /* as it was: children get it back */
} st;

int64_t kproc_parse_oom(const char *text)
{
    static const char word[] = "oom_kill ";
    for (const char *p = text; p; p = strchr(p, '\n')) {
        p += *p == '\n';
        if (strncmp(p, word, sizeof word - 1) != 0)
            continue;
        char *end;
        int64_t n = strtoll(p + sizeof word - 1, &end, 10);
        return *end == '\n' || !*end ? n : -1;
    }
    return -1;
}

static int64_t read_oom(const char *path)
{
    autobuf struct buf b = BUF_INIT(4096);
    if (!*path || fs_read_path(path, b.max, &b, NULL) < 0)
        return -1;
    return kproc_parse_oom(buf_str(&b));
}

static void try_oom_file(void *arg, const struct cgroup *group)
{
    (void)arg;
    if (*st.oom_path || group->is_ancestor)
        return;
    snprintf(st.oom_path, sizeof st.oom_path, "%s/%s", group->folder,
             group->is_v2 ? "memory.events" : "memory.oom_control");
    st.oom_kills = read_oom(st.oom_path);
    if (st.oom_kills < 0)
        st.oom_path[0] = '\0';
}

/* The memory controller's counter of this process's cgroup, version 2 or 1; none is no fault. */
static void find_oom_file(void)
{
    st.oom_path[0] = '\0';
    cgroup_visit("", 0, "memory", try_oom_file, NULL);
}

static int saw_oom(int status)
{
    int64_t now = read_oom(st.oom_path);
    int hit = now > st.oom_kills && WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL;
    if (now >= 0)
        st.oom_kills = now;
    return hit;
}

static struct watch *find_watch(pid_t pid)
{
    list_foreach_entry(struct watch, w, &st.watches, link)
        if (w->pid == pid)
            return w;
    return NULL;
}

/* Whether a child has ended, and how; it is not reaped. Negative: there is no such child. */
static int peek(idtype_t type, pid_t *pid, int *status)
{
    siginfo_t si = {0};
    if (waitid(type, (id_t)*pid, &si, WEXITED | WNOHANG | WNOWAIT) < 0)
        return -1;
    *pid = si.si_pid;
    *status = si.si_code == CLD_EXITED ? W_EXITCODE(si.si_status, 0) : si.si_status;
    return si.si_pid != 0;
}

/* It was reaped before it was watched. */
static void tell_late(const struct watch *w)
{
    struct recent r = {.status = KPROC_UNSEEN};
    for (size_t i = 1; i <= RECENT; i++) { /* the last one of that number */
        const struct recent *seen = &st.recent[(st.next_recent + RECENT - i) % RECENT];
        if (seen->pid == w->pid) {
            r = *seen;
            break;
        }
    }
    w->cb(w->arg, 0, r.status, r.oom);
}

/* Tells of one exit. 0: there is none. */
static int tell(void)
{
    list_foreach_entry(struct watch, w, &st.watches, link) {
        pid_t pid = w->pid;
        int status, rc = w->told ? 0 : peek(P_PID, &pid, &status);
        if (rc == 0)
            continue;
        if (rc > 0) {
            w->told = 1;
            w->cb(w->arg, pid, status, saw_oom(status));
            return 1;
        }
        list_remove(&w->link);
        tell_late(w);
        free(w);
        return 1;
    }
    return 0;
}

/* Orphans of kernels, and what nobody watches yet. A zombie that is kept hides those behind it:
 * they wait until it goes. */
static void reap_others(void)
{
    int status;
    for (pid_t pid = 0; peek(P_ALL, &pid, &status) > 0 && !find_watch(pid); pid = 0) {
        IGNORE_RESULT(waitpid(pid, NULL, WNOHANG)); /* a zombie */
        st.recent[st.next_recent] = (struct recent){pid, status, saw_oom(status)};
        st.next_recent = (st.next_recent + 1) % RECENT;
    }
}

static void look(void)
{
    while (tell())
        ;
    reap_others();
}

static void on_sigchld(uv_signal_t *h, int signum)
{
    (void)h;
    (void)signum;
    look();
}

static void on_late(uv_timer_t *t)
{
    (void)t;
    look();
}

/* A kernel costs us a dozen descriptors; a hundred of them are over the usual limit. */
static void raise_files(void)
{
    if (getrlimit(RLIMIT_NOFILE, &st.files) < 0)
        return;
    struct rlimit want = {st.files.rlim_max, st.files.rlim_max};
    IGNORE_RESULT(setrlimit(RLIMIT_NOFILE, &want)); /* then it stays as it is */
}

int kproc_setup(uv_loop_t *loop, struct err *e)
{
    if (prctl(PR_SET_CHILD_SUBREAPER, 1) < 0)
        return err_errno(e, errno, "becoming a child subreaper");
    memset(&st, 0, sizeof st);
    list_init(&st.watches);
    find_oom_file();
    raise_files();
    uv_timer_init(loop, &st.late);
    uv_signal_init(loop, &st.sigchld);
    int rc = uv_signal_start(&st.sigchld, on_sigchld, SIGCHLD);
    if (rc < 0)
        return err_set(e, ERR_INTERNAL, "watching SIGCHLD: %s", uv_strerror(rc));
    return 0;
}

void kproc_teardown(void)
{
    list_foreach(it, &st.watches)
    {
        list_remove(it);
        free(container_of(it, struct watch, link));
    }
    uv_close((uv_handle_t *)&st.late, NULL);
    uv_close((uv_handle_t *)&st.sigchld, NULL);
}

void kproc_await(int ms)
{
    pid_t pid = 0;
    for (int64_t end = sys.mono_us() + ms * 1000L; pid >= 0 && sys.mono_us() < end;) {
        pid = waitpid(-1, NULL, WNOHANG);
        if (pid == 0)
            uv_sleep(1);
    }
}

void kproc_watch(pid_t pid, kproc_exit_cb cb, void *arg)
{
    struct watch *w = xcalloc(1, sizeof *w);
    *w = (struct watch){.pid = pid, .cb = cb, .arg = arg};
    list_append(&st.watches, &w->link);
    int status;
    if (peek(P_PID, &pid, &status) != 0)
        uv_timer_start(&st.late, on_late, 0, 0);
}

void kproc_unwatch(pid_t pid)
{
    struct watch *w = find_watch(pid);
    if (!w)
        return;
    int told = w->told;
    list_remove(&w->link);
    free(w);
    if (told)
        reap_others();
}

/* ---- spawn ---- */

static void die(const char *what, const char *name, int errnum)
{
    char line[512];
    int n = snprintf(line, sizeof line, "reitos: %s %s: %s\n", what, name, strerror(errnum));
    if (n > 0)
        IGNORE_RESULT(write(2, line, (size_t)n)); /* nothing else to tell it to */
    _exit(KPROC_NOEXEC);
}

static void child_setup(const struct kproc_spec *s, pid_t parent)
{
    setsid();
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 || getppid() != parent)
        _exit(KPROC_NOEXEC);
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    for (int sig = 1; sig < 32; sig++)
        signal(sig, SIG_DFL);
    if (st.files.rlim_max)
        IGNORE_RESULT(setrlimit(RLIMIT_NOFILE, &st.files)); /* the child works either way */
    int log = open(s->log, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (log < 0)
        log = null;
    if (dup2(null, 0) < 0 || dup2(log, 1) < 0 || dup2(log, 2) < 0)
        _exit(KPROC_NOEXEC);
    int first = 3;
    if (s->keep_fd >= 0) {
        if (s->keep_fd == 3 ? fcntl(3, F_SETFD, 0) < 0 : dup2(s->keep_fd, 3) < 0)
            die("keeping", "descriptor 3", errno);
        first = 4;
    }
    /* Some libraries open descriptors without close-on-exec. */
    close_fds_from(first);
    if (s->attributes)
        proc_attributes_apply(s->attributes);
    if (s->cwd && chdir(s->cwd) < 0)
        die("folder", s->cwd, errno);
}

int kproc_spawn(const struct kproc_spec *s, pid_t *ret, struct err *e)
{
    if (!s->argv || !s->argv[0])
        return err_set(e, ERR_INVALID, "empty argv");
    autofree char **observed = s->is_observed ? observed_environment(s->argv[0], s->envp) : NULL;
    pid_t parent = getpid();
    pid_t pid = fork();
    if (pid < 0)
        return err_errno(e, errno, "starting %s", s->argv[0]);
    if (pid == 0) {
        child_setup(s, parent);
        execvpe(s->argv[0], s->argv, observed ? observed : s->envp);
        die("cannot run", s->argv[0], errno);
    }
    *ret = pid;
    return 0;
}

void kproc_signal(pid_t pid, int sig)
{
    int status;
    pid_t child = pid;
    if (pid <= 1 || peek(P_PID, &child, &status) < 0)
        return; /* reaped: the number may be another's */
    if (kill(-pid, sig) < 0 && errno == ESRCH)
        IGNORE_RESULT(kill(pid, sig)); /* before its setsid(); it may have ended by itself */
}

/* Returns NULL for a real-time signal. sigabbrev_np() would need glibc 2.32. */
static const char *signal_name(int number)
{
#define X(name) [SIG##name] = #name
    static const char *const names[] = {X(HUP),  X(INT),    X(QUIT), X(ILL),    X(TRAP), X(ABRT),
                                        X(BUS),  X(FPE),    X(KILL), X(USR1),   X(SEGV), X(USR2),
                                        X(PIPE), X(ALRM),   X(TERM), X(STKFLT), X(XCPU), X(XFSZ),
                                        X(PROF), X(VTALRM), X(POLL), X(PWR),    X(SYS)};
#undef X
    return (size_t)number < COUNTOF(names) ? names[number] : NULL;
}

const char *kproc_cause(int status, int oom, char out[KPROC_CAUSE_MAX])
{
    if (oom)
        snprintf(out, KPROC_CAUSE_MAX, "out of memory");
    else if (status == KPROC_UNSEEN)
        snprintf(out, KPROC_CAUSE_MAX, "unknown cause");
    else if (WIFSIGNALED(status)) {
        const char *name = signal_name(WTERMSIG(status));
        snprintf(out, KPROC_CAUSE_MAX, name ? "killed by signal %d (SIG%s)" : "killed by signal %d",
                 WTERMSIG(status), name);
    } else
        snprintf(out, KPROC_CAUSE_MAX, "exit code %d", WEXITSTATUS(status));
    return out;
}
