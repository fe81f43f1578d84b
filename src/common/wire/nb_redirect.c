#include "wire/nb_redirect.h"

#include <string.h>

#define WIDGETS_MAX 256 /* that capture at the same time */

/* `widgets` maps comm IDs to the requests that they capture. */
static void on_comm(json_t **widgets, struct jmsg *m)
{
    autojson json_t *content = jmsg_content(m);
    if (!content)
        return;
    const json_t *state = json_object_get(json_object_get(content, "data"), "state");
    const char *id = json_get_str(content, "comm_id", "");
    const char *request = jmsg_is(m, "comm_close") ? "" : json_get_str(state, "msg_id", NULL);
    if (!request)
        return;
    if (!*widgets)
        *widgets = json_object();
    json_object_del(*widgets, id);
    if (*request && json_object_size(*widgets) < WIDGETS_MAX)
        json_set_str(*widgets, id, request);
}

bool nb_is_redirected(json_t **widgets, struct jmsg *m)
{
    const struct jhead *h;
    if (m->channel != JCHAN_IOPUB || jmsg_head(m, &h, NULL) < 0)
        return false;
    if (jmsg_is(m, "comm_msg") || jmsg_is(m, "comm_close"))
        on_comm(widgets, m);
    else if (jmsg_is(m, "execute_input") && *widgets)
        json_object_clear(*widgets); /* a process that crashed has not ended its captures */
    if (!jmsg_is(m, "stream") && !jmsg_is(m, "display_data") && !jmsg_is(m, "clear_output"))
        return false;
    const char *id;
    json_t *request;
    json_object_foreach(*widgets, id, request)
    {
        if (strcmp(json_string_value(request), h->parent_id) == 0)
            return true;
    }
    return false;
}
