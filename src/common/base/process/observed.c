#include "base/process/observed.h"

#include "audit/changes.h"
#include "audit/program_file.h"
#include "base/alloc.h"
#include "base/config/installed.h"

char **observed_environment(const char *program, char *const *env)
{
    char path[PATH_MAX];
    autofree char *library = NULL;
    if (installed_find("libreitos-audit.so", &library, NULL) < 0 ||
        !program_file_find((struct child_program){program, true}, path, NULL) ||
        !program_file_can_load(path, library))
        return NULL;
    struct child_environment e = {.given = env, .library = library};
    char **built = xmalloc(child_environment_size(&e));
    child_environment_build(&e, built);
    return built;
}

void observed_clear(char *const *env)
{
    *child_environment_value(env, AUDIT_ENV_WRITES) = '\0';
}
