/* Recovers a notebook whose Jupyter Server died while it was saving the file.
 *
 * Jupyter Server copies NAME to .~NAME, rewrites NAME in place, and then removes the copy. After an
 * interrupted save, NAME stays empty or incomplete until a server next opens it, and no output can
 * be stored there. The file names are those of jupyter_server.services.contents.fileio.
 *
 * Blocks on file I/O. Any thread. */
#ifndef REITOS_CLI_INTERRUPTED_SAVE_H
#define REITOS_CLI_INTERRUPTED_SAVE_H

#include "base/err.h"

/* Moves the copy back if the copy is valid JSON and the notebook is not. What the notebook held is
 * kept as NAME.invalid, with a number if that exists. Does nothing if either file is missing, and
 * leaves both as they were after an error, which is ERR_CONFLICT if the notebook changes meanwhile.
 * Call it only when the server has gone, because a save in progress looks the same. */
int interrupted_save_recover(const char *notebook, struct err *e) WARN_UNUSED;

#endif
