/* Tells a cell's output from that of an ipywidgets Output widget, which takes a request's output
 * while its `msg_id` names that request. Rich redraws its progress bars in such a widget. */
#ifndef REITOS_WIRE_NB_REDIRECT_H
#define REITOS_WIRE_NB_REDIRECT_H

#include <stdbool.h>

#include "wire/jmsg.h"

/* Takes a kernel's messages in order, and returns whether a widget shows this one. Errors are
 * always the cell's, because the kernel may have died. A malformed message changes nothing.
 * `*widgets` starts as NULL, belongs to one thread at a time, and is freed with json_decref(). */
bool nb_is_redirected(json_t **widgets, struct jmsg *m);

#endif
