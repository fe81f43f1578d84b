/* Runs a module of this installation's Python package, in an interpreter where REITOS need not be
 * installed. The current folder is not on its sys.path. Blocking. */
#ifndef REITOS_CLI_PYTHON_MODULE_H
#define REITOS_CLI_PYTHON_MODULE_H

#include "base/process/child.h"

struct python_module {
    const char *python;
    const char *name;           /* such as "reitos.repro.command"; its main() is called */
    const char *const *args;    /* sys.argv[1:], terminated by NULL */
    const char *const *options; /* of the interpreter, terminated by NULL; optional */
    bool isolated;              /* also ignore PYTHONPATH and the user's site-packages */
    bool is_observed;           /* by libreitos-audit.so; only for python_module_exec() */
};

/* As child_run(), but child.argv is ignored. ERR_UNAVAILABLE if the package is missing. */
int python_module_run(const struct python_module *module, struct child child, int *ret_status,
                      struct err *e) WARN_UNUSED;

/* Replaces this process, so it returns only on failure: ERR_UNAVAILABLE. */
int python_module_exec(const struct python_module *module, struct err *e) WARN_UNUSED;

#endif
