#include "cli/runner/nbresume.h"

#include <string.h>

#include "base/alloc.h"
#include "cli/runner/nbprep.h"
#include "wire/nb.h"

int nbresume_cell(const json_t *cell, char **ret)
{
    if (strcmp(json_get_str(cell, "cell_type", ""), "code") != 0 ||
        nbprep_tagged(cell, "skip-execution"))
        return 0;
    autofree char *source = nb_source(cell);
    if (!source || !source[strspn(source, " \t\r\n")])
        return 0;
    if (ret)
        *ret = STEAL(source);
    return 1;
}

/* Code cells that a run counts; borrowed from the notebook. */
struct cells {
    json_t **list;
    size_t n;
};

static struct cells cells_of(const json_t *notebook)
{
    const json_t *all = json_object_get(notebook, "cells");
    struct cells c = {xcalloc(json_array_size(all) + 1, sizeof *c.list), 0};
    json_foreach_item(cell, all) {
        if (nbresume_cell(cell, NULL))
            c.list[c.n++] = cell;
    }
    return c;
}

size_t nbresume_count(const json_t *notebook)
{
    struct cells c = cells_of(notebook);
    free(c.list);
    return c.n;
}

static int has_source(const json_t *cell, const char *text)
{
    autofree char *source = nb_source(cell);
    return source && !strcmp(source, text);
}

size_t nbresume_same(const json_t *notebook, const json_t *old, int allow_errors)
{
    const json_t *own = json_object_get(json_object_get(old, "metadata"), "reitos");
    int64_t done = json_get_int(own, "done", 0);
    struct cells a = cells_of(notebook), b = cells_of(old);
    size_t n = 0;
    while (n < a.n && n < b.n && (int64_t)n < done) {
        autofree char *source = nb_source(b.list[n]);
        if (!source || !has_source(a.list[n], source))
            break;
        if (!allow_errors && !nbprep_tagged(a.list[n], "raises-exception") &&
            nbprep_shown_error(b.list[n]))
            break;
        n++;
    }
    free(a.list);
    free(b.list);
    return n;
}

/* An index is an object whose keys are the bytes of version numbers. */
static void add_to_index(json_t *index, json_t *v)
{
    int64_t number = json_get_int(v, "version", 0);
    json_object_setn_nocheck(index, (const char *)&number, sizeof number, v);
}

static const json_t *by_number(const json_t *index, int64_t number)
{
    return json_object_getn(index, (const char *)&number, sizeof number);
}

/* Whether a version and all before it were left by the notebook's cells in their order. Its number
 * is the count of the cell, since a run begins with a fresh kernel. */
static int is_line(const struct cells *c, const json_t *versions, const json_t *verified,
                   const json_t *v)
{
    int64_t count = json_get_int(v, "execution_count", 0);
    for (const json_t *last = v; v;) {
        int64_t n = json_get_int(v, "execution_count", 0), parent = json_get_int(v, "parent", 0);
        /* The cell may have been edited after it called savepoint(), and then continued. */
        bool is_inside =
            v != last && n == count && !strcmp(json_get_str(v, "kind", ""), "savepoint");
        if (n < 1 || n > count || (size_t)n > c->n)
            return 0;
        if (!is_inside && !has_source(c->list[n - 1], json_get_str(v, "source", "")))
            return 0;
        if (!parent || by_number(verified, json_get_int(v, "version", 0)))
            return 1;
        count = n;
        v = by_number(versions, parent);
    }
    return 0;
}

static int is_done(const struct cells *c, const json_t *versions, const json_t *v, int allow_errors)
{
    size_t n = (size_t)json_get_int(v, "execution_count", 0);
    if (json_get_bool(v, "coalesced", 0))
        return 0;                                             /* has no state of its own */
    while (v && !strcmp(json_get_str(v, "kind", ""), "idle")) /* what changed behind a cell */
        v = by_number(versions, json_get_int(v, "parent", 0));
    if (strcmp(json_get_str(v, "kind", ""), "cell") != 0)
        return 0; /* published in the middle of one */
    return !strcmp(json_get_str(v, "status", ""), "ok") || allow_errors ||
           nbprep_tagged(c->list[n - 1], "raises-exception");
}

uint64_t nbresume_version(const json_t *notebook, const json_t *versions, size_t most,
                          int allow_errors, size_t *ret)
{
    struct cells c = cells_of(notebook);
    int64_t best = 0;
    *ret = 0;
    autojson json_t *index = json_object(), *verified = json_object();
    json_foreach_item(v, versions)
        add_to_index(index, v);
    json_foreach_item(v, versions) {
        size_t n = (size_t)json_get_int(v, "execution_count", 0);
        if (n < 1 || n > most || n > c.n || n < *ret || !is_line(&c, index, verified, v) ||
            !is_done(&c, index, v, allow_errors))
            continue;
        add_to_index(verified, v);
        if (n > *ret || json_get_int(v, "version", 0) > best)
            best = json_get_int(v, "version", 0);
        *ret = n;
    }
    free(c.list);
    return (uint64_t)best;
}

/* The version of the cell whose state `number` holds, apart from changes found while idle. */
static int64_t skip_idle_versions(const json_t *index, int64_t number)
{
    const json_t *v;
    while ((v = by_number(index, number)) && !strcmp(json_get_str(v, "kind", ""), "idle"))
        number = json_get_int(v, "parent", 0);
    return number;
}

/* Skips the versions that the cell `count` itself published, with savepoint(). */
static int64_t version_before_cell(const json_t *index, const json_t *v, int64_t count)
{
    int64_t parent = json_get_int(v, "parent", 0);
    while ((v = by_number(index, parent)) && json_get_int(v, "execution_count", 0) == count)
        parent = json_get_int(v, "parent", 0);
    return parent;
}

/* A cell that has only moved, because another was inserted before it, was not edited. */
static bool is_in_cells(const struct cells *c, size_t first, const char *source)
{
    for (size_t i = first; i < c->n; i++)
        if (has_source(c->list[i], source))
            return true;
    return false;
}

uint64_t nbresume_autosave(const json_t *notebook, const json_t *versions, size_t done,
                           uint64_t version, bool takes_edits)
{
    struct cells c = cells_of(notebook);
    autojson json_t *index = json_object();
    int64_t best = 0, edited = 0, count = (int64_t)done + 1;
    json_foreach_item(v, versions)
        add_to_index(index, v);
    int64_t start = skip_idle_versions(index, (int64_t)version);
    json_foreach_item(v, versions) {
        int resumable = json_get_bool(json_object_get(v, "autosave"), "resumable", 0) &&
                        !json_get_bool(v, "superseded", 0);
        if (done >= c.n || json_get_int(v, "execution_count", 0) != count ||
            skip_idle_versions(index, version_before_cell(index, v, count)) != start)
            continue;
        const char *source = json_get_str(v, "source", "");
        if (resumable && has_source(c.list[done], source)) {
            best = json_get_int(v, "version", 0);
            edited = 0;
        } else if (resumable && takes_edits && !is_in_cells(&c, done, source)) {
            edited = json_get_int(v, "version", 0);
        } else if (!strcmp(json_get_str(v, "kind", ""), "cell") &&
                   !strcmp(json_get_str(v, "status", ""), "ok")) {
            edited = 0; /* that run of the cell has finished */
        }
    }
    free(c.list);
    return (uint64_t)(edited ? edited : best);
}

json_t *nbresume_lost_output(const json_t *notebook, const json_t *versions, const json_t *last,
                             int allow_errors)
{
    size_t count = (size_t)json_get_int(last, "execution_count", 0), done;
    size_t most = json_object_get(last, "autosave") && count ? count - 1 : count;
    uint64_t version = nbresume_version(notebook, versions, most, allow_errors, &done);
    if (done + 1 < count || done >= nbresume_count(notebook))
        return NULL;
    if (!done && !nbresume_autosave(notebook, versions, done, version, false))
        return NULL;
    json_t *output = json_deep_copy(notebook);
    struct cells c = cells_of(output);
    for (size_t i = 0; i < c.n; i++) {
        json_object_set_new(c.list[i], "outputs", json_array());
        json_set_int(c.list[i], "execution_count", (json_int_t)i + 1);
    }
    free(c.list);
    json_object_set_new(output, "metadata", json_object());
    nbresume_mark(output, done);
    return output;
}

json_t *nbresume_partial_outputs(const json_t *old, size_t done)
{
    struct cells c = cells_of(old);
    json_t *kept = json_array();
    json_foreach_item(output, done < c.n ? json_object_get(c.list[done], "outputs") : NULL) {
        if (strcmp(json_get_str(output, "output_type", ""), "error") != 0)
            json_array_append(kept, output);
    }
    free(c.list);
    return kept;
}

/* Adds names that are not there yet; of those that `only` lists, if it is not NULL. */
static void add_names(json_t *to, const json_t *names, const json_t *only, const json_t *version)
{
    json_foreach_item(name, names) {
        int listed = !only;
        json_foreach_item(v, only)
            listed = listed || json_equal(name, v);
        if (listed && !json_object_get(to, json_string_value(name)))
            json_object_set(to, json_string_value(name), (json_t *)version);
    }
}

json_t *nbresume_lost(const json_t *history)
{
    const json_t *list = json_object_get(history, "versions");
    json_t *lost = json_object(), *v;
    autojson json_t *made = json_object(); /* or removed, by this cell or a later one */
    size_t i;
    json_array_foreach(list, i, v)
    {
        const json_t *before = json_array_get(list, i + 1);
        autojson json_t *gone = json_object();
        if (!i)
            add_names(lost, json_object_get(v, "missing"), NULL, json_object_get(v, "version"));
        add_names(made, json_object_get(v, "changed"), NULL, json_true());
        add_names(made, json_object_get(v, "writes"), NULL, json_true());
        if (before)
            add_names(gone, json_object_get(v, "removed"), json_object_get(before, "missing"),
                      json_object_get(before, "version"));
        const char *name;
        json_t *number;
        json_object_foreach(gone, name, number)
        {
            if (!json_object_get(made, name))
                json_object_set(lost, name, number);
        }
    }
    return lost;
}

void nbresume_take(json_t *notebook, const json_t *old, size_t n)
{
    struct cells a = cells_of(notebook), b = cells_of(old);
    for (size_t i = 0; i < n && i < a.n && i < b.n; i++) {
        json_object_set(a.list[i], "outputs", json_object_get(b.list[i], "outputs"));
        json_object_set(a.list[i], "execution_count",
                        json_object_get(b.list[i], "execution_count"));
    }
    json_t *widgets = json_object_get(json_object_get(old, "metadata"), "widgets");
    if (n && widgets)
        json_object_set(json_object_get(notebook, "metadata"), "widgets", widgets);
    free(a.list);
    free(b.list);
}

void nbresume_mark(json_t *notebook, size_t done)
{
    json_t *metadata = json_object_get(notebook, "metadata");
    const json_t *own = json_object_get(metadata, "reitos");
    json_object_set_new(metadata, "reitos",
                        json_pack("{s:I,s:O*,s:O*}", "done", (json_int_t)done, "record",
                                  json_object_get(own, "record"), "corrections",
                                  json_object_get(own, "corrections")));
}

void nbresume_mark_corrections(json_t *notebook, json_t *corrections)
{
    nbresume_mark(notebook, 0);
    json_t *own = json_object_get(json_object_get(notebook, "metadata"), "reitos");
    if (json_array_size(corrections))
        json_object_set(own, "corrections", corrections);
    else
        json_object_del(own, "corrections");
}

void nbresume_widgets(json_t *notebook, const json_t *before)
{
    static const char type[] = "application/vnd.jupyter.widget-state+json";
    json_t *now = json_object_get(json_object_get(notebook, "metadata"), "widgets");
    json_t *models = json_object_get(json_object_get(now, type), "state");
    json_t *known = json_object_get(json_object_get(before, type), "state");
    if (now != before && models && known)
        json_object_update_missing(models, known);
}
