/* Observes the files that native libraries open, which raise no audit event.
 *
 * A library calls the C library through its global offset table. The entries for open(), fopen(),
 * opendir(), rename() and their variants are pointed at hooks, which make the same call and then
 * pass it to file_uses_report(). The result and errno stay as they were.
 *
 * The interpreter and our own libraries are left alone. Direct system calls, calls through dlsym()
 * and libraries whose table cannot be made writable are not observed. */
#ifndef REITOS_STATE_OPEN_HOOKS_H
#define REITOS_STATE_OPEN_HOOKS_H

/* Hooks the libraries that were loaded since the last call. GIL held. */
void open_hooks_refresh(void);
/* Leads the calls that change files through libreitos-audit.so from now on, in a process that has
 * started without it. `library` is its handle, which must stay open. GIL held. */
void open_hooks_lead_to(void *library);

#endif
