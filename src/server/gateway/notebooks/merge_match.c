/* Matches executions with the cells of a notebook that stores no cell IDs (before nbformat 4.5).
 *
 * Each tab invents IDs for such cells, so only the source identifies them. Cells with equal sources
 * are told apart by the code cell above them, which ran just before in a Run All. An execution that
 * remains ambiguous matches no cell. python/reitos/missed_output/cells.py applies the same rule. */
#include <string.h>

#include "base/alloc.h"
#include "gateway/notebooks/merge_int.h"

struct candidate {
    json_t *cell;
    char source[SHA256_HEX];
};

static json_t *find_cell(const struct candidate *all, size_t count, const struct exec *x)
{
    json_t *equal = NULL, *in_sequence = NULL;
    size_t equal_count = 0, in_sequence_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (strcmp(all[i].source, x->source) != 0)
            continue;
        equal = all[i].cell;
        equal_count++;
        if (strcmp(i ? all[i - 1].source : "", x->previous) == 0) {
            in_sequence = equal;
            in_sequence_count++;
        }
    }
    if (equal_count == 1)
        return equal;
    return in_sequence_count == 1 ? in_sequence : NULL;
}

json_t *merge_add_ids(json_t *nb, struct track *const *tracks, size_t n)
{
    json_t *cells = json_object_get(nb, "cells"), *changed = json_array(), *cell;
    autofree struct candidate *all = xcalloc(json_array_size(cells) + 1, sizeof *all);
    size_t count = 0, i;
    json_array_foreach(cells, i, cell)
    {
        const char *source = json_get_str(cell, "source", "");
        if (json_object_get(cell, "id") || !source[strspn(source, " \t\r\n")] ||
            strcmp(json_get_str(cell, "cell_type", ""), "code") != 0)
            continue;
        all[count].cell = cell;
        sha256_hex(source, strlen(source), all[count++].source);
    }
    for (i = 0; count && i < n; i++) {
        list_foreach_entry(const struct exec, x, &tracks[i]->execs, link) {
            cell = find_cell(all, count, x);
            if (!cell)
                continue;
            json_set_str(cell, "id", x->cell_id); /* the latest run wins */
            json_array_append(changed, cell);
        }
    }
    return changed;
}

void merge_remove_ids(json_t *changed)
{
    json_foreach_item(item, changed)
        json_object_del(item, "id");
    json_decref(changed);
}
