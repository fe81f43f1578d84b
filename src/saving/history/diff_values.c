#include "history/diff_values.h"

#include <string.h>

#include "base/log.h"
#include "state/version.h"
#include "values/summary.h"

#define VARIABLES_MAX 200
#define RECORD_BYTES_MAX ((uint64_t)32 << 20)

static void annotate(struct graph *g, json_t *variables, const char *key, bool changed)
{
    for (size_t i = 0; i < json_array_size(variables) && i < VARIABLES_MAX; i++) {
        json_t *variable = json_array_get(variables, i);
        const char *name = json_get_str(variable, "name", "");
        struct state_tree_name wanted = {
            .kind = STATE_SEG_NAME, .name = name, .name_len = strlen(name)};
        const struct state_tree_name *found = state_tree_find(&g->names, &wanted, 0);
        if (!found || !strcmp(json_get_str(variable, "kind", ""), "ambient"))
            continue;
        struct label label = summary_of_variable(g, (uint32_t)(found - g->names.list), changed);
        if (*label.text)
            json_set_str(variable, key, label.text);
    }
}

/* `own` is the list of variables that only this version has. */
static void annotate_from(struct store *store, const struct chunk_id *body, json_t *answer,
                          const char *own, const char *changed_key)
{
    struct version version = {0};
    struct graph g = {0};
    struct err e = {0};
    if (version_get(store, body, &version, &e) < 0 ||
        graph_open(store, &version.tree, &g, &e) < 0) {
        log_warn("cannot read values for a diff", "reason", e.msg, NULL);
    } else {
        g.budget = RECORD_BYTES_MAX;
        annotate(&g, json_object_get(answer, "changed"), changed_key, true);
        annotate(&g, json_object_get(answer, own), "value", false);
    }
    graph_close(&g);
    version_free(&version);
}

void diff_values_add(struct store *store, const struct chunk_id *from, const struct chunk_id *to,
                     json_t *answer)
{
    annotate_from(store, to, answer, "added", "value");
    if (from)
        annotate_from(store, from, answer, "removed", "before");
}
