#include "cli/core/python_module.h"

#include <errno.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/process/observed.h"

#define LAUNCHER "python/reitos/loader.py"
#define FIXED_ARGS_MAX 6

/* Valid in every Python version. The current folder goes first, before anything is imported: its
 * files could shadow the standard library. */
static const char bootstrap[] =
    "import sys; sys.path[:] = filter(None, sys.path)\n"
    "if sys.version_info < (3, 10): sys.exit('this command needs Python 3.10 or later')\n"
    "import importlib, runpy; runpy.run_path(sys.argv.pop(1))['load_package']()\n"
    "importlib.import_module(sys.argv.pop(1)).main()";

/* The array is on the heap; its strings are borrowed. */
static const char **make_argv(const struct python_module *module, const char *launcher)
{
    size_t count = 0, options = 0;
    while (module->args[count])
        count++;
    while (module->options && module->options[options])
        options++;
    const char **argv = xcalloc(FIXED_ARGS_MAX + options + count + 1, sizeof *argv);
    const char **end = argv;
    *end++ = module->python;
    if (module->isolated)
        *end++ = "-I";
    for (size_t i = 0; i < options; i++)
        *end++ = module->options[i];
    *end++ = "-c";
    *end++ = bootstrap;
    *end++ = launcher;
    *end++ = module->name;
    memcpy(end, module->args, count * sizeof *argv);
    return argv;
}

int python_module_run(const struct python_module *module, struct child child, int *ret_status,
                      struct err *e)
{
    autofree char *launcher = NULL;
    int rc = installed_find(LAUNCHER, &launcher, e);
    if (rc < 0)
        return rc;
    autofree const char **argv = make_argv(module, launcher);
    child.argv = argv;
    return child_run(&child, ret_status, e);
}

int python_module_exec(const struct python_module *module, struct err *e)
{
    autofree char *launcher = NULL;
    int rc = installed_find(LAUNCHER, &launcher, e);
    if (rc < 0)
        return rc;
    autofree const char **argv = make_argv(module, launcher);
    autofree char **env = module->is_observed ? observed_environment(argv[0], environ) : NULL;
    execvpe(module->python, (char *const *)argv, env ? env : environ);
    return err_set(e, ERR_UNAVAILABLE, "cannot start %s: %s", module->python, strerror(errno));
}
