/* What ipywidgets' Output widgets capture. While one has the id of a request in its `msg_id`, the
 * outputs of that request are its own and not the cell's. A page would do this; `reitos run` has
 * none. Fed with the kernel's iopub messages after nb_widgets_feed(), whose states it completes.
 */
#ifndef REITOS_CLI_NBCAPTURE_H
#define REITOS_CLI_NBCAPTURE_H

#include "wire/nb_widgets.h"

struct nbcapture;
struct nbcapture *nbcapture_new(struct nb_widgets *w); /* `w` is borrowed */
struct nbcapture *nbcapture_free(struct nbcapture *c); /* NULL-safe, returns NULL */
/* 1 for an output that a widget has taken: it is not for the cell. */
int nbcapture_feed(struct nbcapture *c, struct jmsg *m);
/* Puts what was captured into the states of the widgets. */
void nbcapture_put(struct nbcapture *c);
/* The content of a comm_msg by which the kernel's half of a widget learns what that shows; one for
 * each widget that has captured something since it was last told. NULL: there is none left. */
json_t *nbcapture_news(struct nbcapture *c);

#endif
