#include "wire/jsession.h"

#include <string.h>

void jsession_follow(struct jsession *s, struct jmsg *m)
{
    const struct jhead *h;
    if (jmsg_head(m, &h, NULL) < 0)
        return;
    size_t length = strlen(h->session);
    if (length > 0 && length < sizeof s->id)
        memcpy(s->id, h->session, length + 1);
}

const char *jsession_id(const struct jsession *s)
{
    return *s->id ? s->id : "reitos"; /* to JupyterLab, an empty one means "not yet started" */
}
