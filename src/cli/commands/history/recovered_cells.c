/* A version belongs to the cell of an earlier one if it continues that cell's execution, or has
 * its ID. A version without an ID belongs to a cell that has had the same code. Any other version
 * starts a cell, because a duplicate is harmless and a wrong match would drop code. */
#include "cli/commands/history/recovered_cells.h"

#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/formats/text.h"

#define CELL_ID_MAX 64
#define CELL_ID_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
#define MAGIC "%reitos "
/* These go back to a saved state, which a recovered notebook must not do when it runs. */
#define RETURNING_VERBS "continue|open|undo|checkout|restore|recompute|resume|restart|drill"

struct recovery {
    json_t *cells;
    json_t *by_execution, *by_id, *by_code; /* each maps to members of `cells` */
};

/* Returns NULL for VS Code's IDs too. They are URIs that mean other cells after a reopening. */
static const char *notebook_cell_id(const json_t *version)
{
    const char *id = json_get_str(version, "cell_id", "");
    size_t length = strspn(id, CELL_ID_CHARACTERS);
    if (length == 0 || length > CELL_ID_MAX || id[length])
        return NULL;
    return id;
}

static bool starts_with_return(const char *source)
{
    if (!text_starts_with(source, MAGIC))
        return false;
    const char *rest = source + strlen(MAGIC);
    autofree char *verb = xstrndup(rest, strcspn(rest, " \r\n"));
    return conf_word(RETURNING_VERBS, verb);
}

/* Returns the user's code in a version, or NULL if it has none. */
static const char *code_of(const json_t *version)
{
    const char *kind = json_get_str(version, "kind", "");
    const char *source = json_get_str(version, "source", "");
    if (!strcmp(kind, "idle")) /* it repeats the cell before it */
        return NULL;
    if (starts_with_return(source)) {
        if (!strcmp(kind, "savepoint")) /* a marker: python/reitos/autosave/records/markers.py */
            return NULL;
        source += strcspn(source, "\n");
        source += *source == '\n';
    }
    return source[strspn(source, " \t\r\n")] ? source : NULL;
}

static json_t *find_cell(const struct recovery *r, const json_t *version, const char *code)
{
    json_t *continued = json_object_get(r->by_execution, json_get_str(version, "execution", ""));
    if (continued)
        return continued;
    const char *id = notebook_cell_id(version);
    return id ? json_object_get(r->by_id, id) : json_object_get(r->by_code, code);
}

static json_t *append_cell(struct recovery *r, const char *id)
{
    json_t *cell = json_pack("{s:s,s:n,s:{},s:[]}", "cell_type", "code", "execution_count",
                             "metadata", "outputs");
    json_array_append_new(r->cells, cell);
    if (id) {
        json_set_str(cell, "id", id);
        json_object_set(r->by_id, id, cell);
    }
    return cell;
}

static void add_version(struct recovery *r, const json_t *version)
{
    const char *code = code_of(version), *execution = json_get_str(version, "execution", "");
    if (!code)
        return;
    json_t *cell = find_cell(r, version, code);
    if (!cell)
        cell = append_cell(r, notebook_cell_id(version));
    json_set_str(cell, "source", code);
    json_object_set(r->by_code, code, cell);
    if (*execution)
        json_object_set(r->by_execution, execution, cell);
}

/* A notebook that was recovered before already has IDs of this form. */
static void add_missing_ids(const struct recovery *r)
{
    size_t number = 0;
    json_foreach_item(cell, r->cells) {
        while (!json_object_get(cell, "id")) {
            autofree char *id = xasprintf("recovered-%zu", ++number);
            if (!json_object_get(r->by_id, id))
                json_set_str(cell, "id", id);
        }
    }
}

json_t *recovered_cells_build(const json_t *versions)
{
    autojson json_t *by_execution = json_object(), *by_id = json_object(), *by_code = json_object();
    struct recovery r = {json_array(), by_execution, by_id, by_code};
    json_foreach_item(version, versions)
        add_version(&r, version);
    add_missing_ids(&r);
    return r.cells;
}
