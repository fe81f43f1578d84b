/* Takes libreitos-audit.so into the programs that a process starts, and hides it from the rest.
 *
 * The library removes itself from LD_PRELOAD when it is loaded, so that nothing that copies the
 * environment (sbatch, ssh, a container) takes it to a place where it does not load. Then
 * preload/children.c puts it back for each program that it can enter. Any other program starts
 * exactly as its parent has asked, and the journal and the log name it. */
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "audit/changes.h"
#include "audit/hook.h"
#include "audit/program_file.h"

extern struct hook_slot __start_hook_slots[], __stop_hook_slots[];

void *hook_scope = RTLD_NEXT;
static char *(*next_getenv)(const char *name);
static char *first_journal; /* its entry in the first environment, which outlasts clearenv() */

/* Allocators call this before dlsym is usable. */
HOOK_DECLARE(const char *, getenv, (const char *name));
const char *hook_getenv(const char *name)
{
    if (audit_is_active())
        audit_record_text(AUDIT_GETENV, name, -1);
    return next_getenv ? next_getenv(name) : audit_find_variable(environ, name);
}

/* AddressSanitizer ends a program in which another library precedes it. */
HOOK_DECLARE(const char *, __asan_default_options, (void));
const char *hook___asan_default_options(void)
{
    return "verify_asan_link_order=0";
}

/* Edits the entry in place, so that /proc/self/environ and main()'s third argument change too. */
static void leave_environment(const char *library)
{
    char *entry = child_environment_find(environ, PRELOAD_ENV);
    char *start = entry ? strstr(entry, library) : NULL;
    if (!start)
        return;
    char *rest = start + strlen(library), *end = strchr(rest, '\0');
    if (*rest) {
        rest++;
    } else if (start[-1] != '=') {
        start--;
    } else {
        start = entry;
        char **slot = environ;
        while (*slot != entry)
            slot++;
        for (; *slot; slot++)
            slot[0] = slot[1];
    }
    memmove(start, rest, (size_t)(end - rest));
    memset(start + (end - rest), 0, (size_t)(rest - start));
}

/* Looks up every hook's successor now, because dlsym() is not safe in a signal handler. */
__attribute__((constructor)) static void enter_process(void)
{
    int saved = errno;
    Dl_info self;
    for (struct hook_slot *slot = __start_hook_slots; slot < __stop_hook_slots; slot++)
        hook_find_next(&slot->next, slot->name);
    next_getenv = dlsym(RTLD_NEXT, "getenv");
    first_journal = child_environment_find(environ, AUDIT_ENV_WRITES);
    if (dladdr(&hook_scope, &self))
        leave_environment(self.dli_fname);
    errno = saved;
}

static void record_miss(const char *path)
{
    audit_record_path(AUDIT_STAT, AT_FDCWD, path);
}

/* For an environment that was built from scratch. */
static char *const *offer_journal(void)
{
    static __attribute__((tls_model("initial-exec"))) _Thread_local char *offered[2];
    char *entry = child_environment_find(environ, AUDIT_ENV_WRITES);
    offered[0] = entry ? entry : first_journal;
    return *child_environment_value(offered, AUDIT_ENV_WRITES) ? offered : NULL;
}

/* Such a program loads the library, but what it starts on another host does not. Git sets that
 * variable for its children, and its ssh only carries a repository. */
static bool starts_remotely(const char *path)
{
    const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
    return !strcmp(name, "srun") ||
           (!strcmp(name, "ssh") && !child_environment_find(environ, "GIT_EXEC_PATH"));
}

bool children_want_library(struct child_program program, struct child_environment *e)
{
    char path[PATH_MAX];
    if (!program.path || !program_file_find(program, path, record_miss))
        return false;
    audit_before_irreversible();
    bool can_load = program_file_can_load(path, e->library);
    audit_record_path(AUDIT_EXECUTE, AT_FDCWD, path);
    if (!can_load || !child_environment_find(e->given, AUDIT_ENV_LOG))
        audit_record_text(AUDIT_UNTRACEABLE, path, -1);
    /* An empty variable marks our own helpers, whose writes are not the run's. */
    bool is_exempt = child_environment_find(e->given, AUDIT_ENV_WRITES) &&
                     !*child_environment_value(e->given, AUDIT_ENV_WRITES);
    if (!is_exempt && (!can_load || starts_remotely(path)))
        audit_note_unobserved(path);
    e->offered = offer_journal();
    return can_load;
}
