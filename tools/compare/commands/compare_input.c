#include "compare/commands/compare_input.h"

#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "cli/runner/nbprep.h"
#include "cli/runner/run_io.h"
#include "compare/commands/recorder.h"
#include "history/lineage.h"
#include "mirror/mirror.h"
#include "state/version.h"
#include "wire/nb.h"

/* A notebook's text is a string or a list of them. */
static void add_text(struct buf *out, const json_t *text)
{
    buf_add(out, "%s", json_is_string(text) ? json_string_value(text) : "");
    json_foreach_item(line, text)
        buf_add(out, "%s", json_is_string(line) ? json_string_value(line) : "");
}

/* Standard output and the text of display(), without the notices of REITOS itself. */
static char *collect_printed(const json_t *cell)
{
    struct buf text = BUF_INIT(JSON_TEXT_MAX); /* no larger than the notebook */
    json_foreach_item(output, json_object_get(cell, "outputs")) {
        const json_t *data = json_object_get(output, "data"),
                     *shown = json_object_get(data, "text/plain");
        if (json_object_get(data, "application/vnd.jupyter.widget-view+json"))
            continue; /* its text is a snapshot from when it was created */
        bool is_display = !strcmp(json_get_str(output, "output_type", ""), "display_data");
        if (!strcmp(json_get_str(output, "name", ""), "stdout")) {
            add_text(&text, json_object_get(output, "text"));
        } else if (is_display && shown &&
                   !json_object_get(json_object_get(output, "metadata"), "reitos")) {
            add_text(&text, shown);
            buf_add(&text, "\n");
        }
    }
    return buf_steal(&text);
}

static void read_cells(struct compare_input *in)
{
    autojson json_t *by_id = json_object();
    const json_t *entries = json_object_get(in->run.record, "cells");
    json_t *item;
    size_t i;
    json_array_foreach(json_object_get(in->notebook, "cells"), i, item)
    {
        json_object_set(by_id, json_get_str(item, "id", ""), item);
    }
    in->run.ncells = json_array_size(entries);
    in->run.cells = xcalloc(in->run.ncells + 1, sizeof *in->run.cells);
    json_array_foreach(entries, i, item)
    {
        const char *id = json_get_str(item, "id", "");
        const json_t *cell = json_object_get(by_id, id);
        char *source = cell ? nb_source(cell) : NULL;
        in->run.cells[i] = (struct recorded_cell){
            .entry = item, /* each run gives the cell with its parameters a new id */
            .id = xstrdup(nbprep_tagged(cell, "injected-parameters") ? "injected parameters" : id),
            .source = source ? source : xstrdup(""),
            .printed = collect_printed(cell)};
    }
}

int compare_input_read(struct compare_input *in, const char *path, struct err *e)
{
    in->run.path = path;
    int rc = run_io_read_notebook(path, &in->notebook, e);
    if (rc < 0 || (rc = recorder_find(in->notebook, path, &in->run.record, e)) < 0)
        return rc;
    read_cells(in);
    if (!in->run.ncells)
        return err_set(e, ERR_INVALID, "%s: the recorded run finished no cell", path);
    return 0;
}

struct lookup {
    struct recorded_run *run;
    size_t found;
    struct err error;
};

/* The version's source is preferred, because the notebook may have been edited since the run. */
static const char *resolve_cell(struct recorded_run *run, size_t index,
                                const struct version_ref *ref)
{
    struct recorded_cell *cell = &run->cells[index];
    struct version version = {0};
    if (!ref)
        return "its version was pruned or erased";
    if (version_get(run->store, &ref->body, &version, NULL) < 0)
        return "its version is damaged; see reitos store verify";
    const json_t *stored = json_object_get(version.record, "cell");
    const char *source = json_get_str(stored, "source", "");
    if (*source && json_get_int(stored, "execution_count", 0) == (int64_t)index + 1) {
        free(cell->source);
        cell->source = xstrdup(source);
    }
    cell->tree = version.tree;
    version_free(&version);
    return NULL;
}

static void on_versions(void *arg, const struct err *e, const struct version_ref *refs,
                        size_t count)
{
    struct lookup *l = arg;
    if (e)
        l->error = *e;
    l->found = e ? 0 : count;
    for (size_t i = 0; l->found && i < l->run->ncells; i++) {
        int64_t number = json_get_int(l->run->cells[i].entry, "version", -1);
        if (number < 0)
            l->run->cells[i].unusable = "its state was not saved";
        else if (number > 0) /* 0: only magics have run so far */
            l->run->cells[i].unusable =
                resolve_cell(l->run, i, version_ref_find(refs, count, (uint64_t)number));
    }
}

static int look_up_versions(struct lookup *l, const char *database, struct err *e)
{
    autofree char *url = xasprintf("sqlite:%s", database);
    struct meta *meta = NULL;
    uv_loop_t loop;
    uv_loop_init(&loop);
    int rc = meta_open(&loop, url, &meta, e);
    if (rc >= 0) {
        struct lineages *lineages = lineages_new(meta);
        lineage_versions(lineages, json_get_str(l->run->record, "lineage", "none"), on_versions, l);
        uv_run(&loop, UV_RUN_DEFAULT);
        meta_close(meta);
        lineages_free(lineages);
    }
    loop_fini(&loop);
    return rc >= 0 && l->error.code ? err_set(e, l->error.code, "%s", l->error.msg) : rc;
}

int compare_input_resolve(struct compare_input *in, const char *data, struct store *store,
                          struct err *e)
{
    autofree char *database = xasprintf("%s/meta.db", data);
    struct store_options o = {.read_only = 1};
    struct lookup lookup = {.run = &in->run};
    if (access(database, F_OK) == 0) {
        int rc = store ? 0 : mirror_store_open(data, NULL, &o, &in->own_store, e);
        in->run.store = store ? store : in->own_store;
        if (rc < 0 || (rc = look_up_versions(&lookup, database, e)) < 0)
            return rc;
    }
    if (!lookup.found)
        return err_set(
            e, ERR_NOT_FOUND,
            "%s: its versions are not in %s; name the data folder of the run with --data, "
            "or with --data-b for the second notebook",
            in->run.path, data);
    return 0;
}

void compare_input_free(struct compare_input *in)
{
    for (size_t i = 0; i < in->run.ncells; i++) {
        free(in->run.cells[i].id);
        free(in->run.cells[i].source);
        free(in->run.cells[i].printed);
    }
    free(in->run.cells);
    json_decref(in->notebook);
    store_close(in->own_store);
}
