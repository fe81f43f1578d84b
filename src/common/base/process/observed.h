/* Chooses the processes whose writes libreitos-audit.so observes: the user's programs and kernels,
 * but none of REITOS's services.
 *
 * A service that a run has started may have the library, but its REITOS_WRITES is empty. A script
 * without --resume and a kernel of another language do not get the library. A guest kernel loads it
 * late (python/reitos_state/open_hooks.c).
 */
#ifndef REITOS_BASE_OBSERVED_H
#define REITOS_BASE_OBSERVED_H

/* Returns `env` with the library, or NULL if that is missing or cannot enter `program`, which is
 * looked up as by execvp(). The result is one heap block, which borrows the entries of `env`. */
char **observed_environment(const char *program, char *const *env);

/* Empties the variable that names a run's journal in `env`, in place. With `environ`, this process
 * and its future children leave that journal. Async-signal-safe. */
void observed_clear(char *const *env);

#endif
