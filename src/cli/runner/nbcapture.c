#include "cli/runner/nbcapture.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/list.h"
#include "wire/nb.h"

struct output_widget {
    struct list link;
    char *id;     /* of its comm */
    char *msg_id; /* the request that it captures; "": none */
    struct nb_cell *fold;
    int unput, untold;
};

struct nbcapture {
    struct nb_widgets *widgets;
    struct list all; /* the one that began to capture last comes last */
};

struct nbcapture *nbcapture_new(struct nb_widgets *w)
{
    struct nbcapture *c = xcalloc(1, sizeof *c);
    c->widgets = w;
    list_init(&c->all);
    return c;
}

static void drop(struct output_widget *o)
{
    list_remove(&o->link);
    nb_cell_free(o->fold);
    free(o->msg_id);
    free(o->id);
    free(o);
}

struct nbcapture *nbcapture_free(struct nbcapture *c)
{
    if (c) {
        list_foreach_entry(struct output_widget, widget, &c->all, link)
            drop(widget);
        free(c);
    }
    return NULL;
}

static struct output_widget *find(struct nbcapture *c, const char *id)
{
    list_foreach_entry(struct output_widget, o, &c->all, link)
        if (strcmp(o->id, id) == 0)
            return o;
    return NULL;
}

static struct output_widget *add(struct nbcapture *c, const char *id)
{
    struct output_widget *o = xcalloc(1, sizeof *o);
    o->id = xstrdup(id);
    o->msg_id = xstrdup("");
    o->fold = nb_cell_new();
    list_append(&c->all, &o->link);
    return o;
}

/* What the kernel sets: whose outputs are captured from now on, or the outputs themselves. */
static void set(struct nbcapture *c, struct output_widget *o, const json_t *state)
{
    const char *msg_id = json_get_str(state, "msg_id", NULL);
    const json_t *outputs = json_object_get(state, "outputs");
    if (outputs) {
        nb_cell_free(o->fold);
        o->fold = nb_cell_from(outputs);
        o->unput = o->untold = 0;
    }
    if (msg_id) {
        free(o->msg_id);
        o->msg_id = xstrdup(msg_id);
        list_remove(&o->link);
        list_append(&c->all, &o->link);
    }
}

static void feed_comm(struct nbcapture *c, struct jmsg *m)
{
    autojson json_t *content = jmsg_content(m);
    if (!content)
        return;
    const char *id = json_get_str(content, "comm_id", "");
    const json_t *data = json_object_get(content, "data"), *all = nb_widgets_state(c->widgets, id);
    struct output_widget *o = find(c, id);
    if (o && jmsg_is(m, "comm_close"))
        drop(o);
    else if (!o && all && strcmp(json_get_str(all, "_model_name", ""), "OutputModel") == 0)
        set(c, add(c, id), all);
    else if (o && strcmp(json_get_str(data, "method", ""), "update") == 0)
        set(c, o, json_object_get(data, "state"));
}

/* A display is updated wherever it is shown. */
static void update_displays(struct nbcapture *c, const struct jmsg *m)
{
    autojson json_t *content = jmsg_content(m);
    if (!content)
        return;
    const char *id = json_get_str(json_object_get(content, "transient"), "display_id", "");
    list_foreach_entry(struct output_widget, o, &c->all, link) {
        if (nb_cell_update_display(o->fold, id, json_object_get(content, "data"),
                                   json_object_get(content, "metadata")))
            o->unput = o->untold = 1;
    }
}

int nbcapture_feed(struct nbcapture *c, struct jmsg *m)
{
    const struct jhead *h;
    if (jmsg_head(m, &h, NULL) < 0)
        return 0;
    if (text_starts_with(h->msg_type, "comm_"))
        feed_comm(c, m);
    else if (strcmp(h->msg_type, "update_display_data") == 0)
        update_displays(c, m);
    else if (strcmp(h->msg_type, "execute_input") != 0 && strcmp(h->msg_type, "status") != 0)
        for (struct list *it = c->all.prev; it != &c->all; it = it->prev) {
            struct output_widget *o = container_of(it, struct output_widget, link);
            if (!*o->msg_id || strcmp(o->msg_id, h->parent_id) != 0)
                continue;
            if (nb_cell_feed(o->fold, m))
                o->unput = o->untold = 1;
            return 1;
        }
    return 0;
}

void nbcapture_put(struct nbcapture *c)
{
    list_foreach_entry(struct output_widget, o, &c->all, link) {
        json_t *state = nb_widgets_state(c->widgets, o->id);
        if (o->unput && state)
            json_object_set_new(state, "outputs", json_deep_copy(nb_cell_outputs(o->fold)));
        o->unput = 0;
    }
}

json_t *nbcapture_news(struct nbcapture *c)
{
    list_foreach_entry(struct output_widget, o, &c->all, link) {
        if (!o->untold)
            continue;
        o->untold = 0;
        return json_pack("{s:s,s:{s:s,s:{s:O},s:[]}}", "comm_id", o->id, "data", "method", "update",
                         "state", "outputs", nb_cell_outputs(o->fold), "buffer_paths");
    }
    return NULL;
}
