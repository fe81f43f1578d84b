#include "cli/runner/resume_plan.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "cli/runner/nbresume.h"
#include "wire/nb.h"

#define SEPARATORS ", \t\n"

static bool has_word(const char *words, const char *word)
{
    while (*words) {
        size_t length = strcspn(words, SEPARATORS);
        if (length == strlen(word) && !strncmp(words, word, length))
            return true;
        words += length + (words[length] != '\0');
    }
    return false;
}

struct resume_rules resume_rules_parse(const char *words)
{
    words = words ? words : "";
    bool is_as_saved = has_word(words, "as-saved");
    return (struct resume_rules){.accepts_any_edit = is_as_saved || has_word(words, "apply"),
                                 .is_as_saved = is_as_saved,
                                 .demands_savepoint = has_word(words, "kept"),
                                 .accepts_changed_code = has_word(words, "changed-code"),
                                 .starts_edited_again = has_word(words, "start-again")};
}

static bool is_part_of_definition(const char *line, size_t length)
{
    static const char *const starts[] = {"def ",    "async def ", "class ", "@",
                                         "import ", "from ",      ")"};
    if (length == 0 || strchr(" \t\r#", line[0]))
        return true;
    if (memchr(line, ';', strcspn(line, "#\n")))
        return false;
    for (size_t i = 0; i < COUNTOF(starts); i++)
        if (text_starts_with(line, starts[i]))
            return true;
    return false;
}

bool resume_plan_only_defines(const char *source)
{
    size_t blank = strspn(source, " \t\r\n");
    if (blank > 0 && source[blank - 1] != '\n') /* IPython unindents a whole cell */
        return false;
    while (*source) {
        size_t length = strcspn(source, "\n");
        if (!is_part_of_definition(source, length))
            return false;
        source += length + (source[length] != '\0');
    }
    return true;
}

/* The cells that a run counts; cell n is at index n - 1. */
static json_t *counted_cells(const json_t *notebook)
{
    json_t *cells = json_array();
    json_foreach_item(cell, json_object_get(notebook, "cells")) {
        if (nbresume_cell(cell, NULL))
            json_array_append(cells, cell);
    }
    return cells;
}

static const json_t *recorded_for(const json_t *recorded, size_t cell)
{
    json_foreach_item(entry, recorded) {
        if (json_get_int(entry, "cell", 0) == (int64_t)cell &&
            json_is_array(json_object_get(entry, "was")))
            return entry;
    }
    return NULL;
}

/* Those of earlier runs that still hold, and the new edits that could become corrections. */
static json_t *find_corrections(const json_t *cells, const json_t *old, struct resume_rules rules)
{
    const json_t *own = json_object_get(json_object_get(old, "metadata"), "reitos");
    autojson json_t *before = counted_cells(old);
    json_t *found = json_array();
    int64_t done = json_get_int(own, "done", 0);
    for (size_t i = 0;
         (int64_t)i < done && i < json_array_size(cells) && i < json_array_size(before); i++) {
        autofree char *source = nb_source(json_array_get(cells, i));
        autofree char *was = nb_source(json_array_get(before, i));
        const json_t *recorded = recorded_for(json_object_get(own, "corrections"), i + 1);
        if (!strcmp(source, was)) {
            if (recorded)
                json_array_append_new(found, json_deep_copy(recorded));
            continue;
        }
        bool only_defines = resume_plan_only_defines(source) && resume_plan_only_defines(was);
        if (!rules.accepts_any_edit && !(rules.accepts_changed_code && only_defines))
            break;
        json_t *sources = recorded ? json_copy(json_object_get(recorded, "was")) : json_array();
        json_array_append_new(sources, json_string(was));
        json_array_append_new(found, json_pack("{s:I,s:o,s:I}", "cell", (json_int_t)i + 1, "was",
                                               sources, "before", (json_int_t)done + 1));
    }
    return found;
}

static bool contains(const json_t *array, const json_t *value)
{
    json_foreach_item(item, array)
        if (json_equal(item, value))
            return true;
    return false;
}

/* Changes `old` and `versions`, as if the cell had had its present source all along. */
static void backdate(const json_t *correction, const json_t *cells, json_t *old, json_t *versions)
{
    int64_t cell = json_get_int(correction, "cell", 0);
    assert(cell >= 1 && (size_t)cell <= json_array_size(cells));
    autofree char *source = nb_source(json_array_get(cells, (size_t)cell - 1));
    autojson json_t *before = counted_cells(old);
    json_set_str(json_array_get(before, (size_t)cell - 1), "source", source);
    json_foreach_item(v, versions) {
        if (json_get_int(v, "execution_count", 0) == cell &&
            contains(json_object_get(correction, "was"), json_object_get(v, "source")))
            json_set_str(v, "source", source);
    }
}

static void find_place(struct resume_plan *plan, const json_t *notebook, const json_t *old,
                       const json_t *versions, struct resume_rules rules)
{
    autojson json_t *cells = counted_cells(notebook);
    autojson json_t *output = json_deep_copy(old), *history = json_deep_copy(versions);
    json_foreach_item(correction, plan->corrections)
        backdate(correction, cells, output, history);
    size_t same = nbresume_same(notebook, output, rules.allow_errors);
    plan->version = nbresume_version(notebook, history, same, rules.allow_errors, &plan->done);
    const json_t *own = json_object_get(json_object_get(old, "metadata"), "reitos");
    bool is_unfinished = json_get_int(own, "done", -1) == (int64_t)plan->done;
    if (rules.skips_savepoint)
        return;
    plan->autosave = nbresume_autosave(notebook, history, plan->done, plan->version,
                                       is_unfinished && !rules.starts_edited_again);
}

static bool is_applied(const json_t *correction, const struct resume_plan *plan)
{
    return json_get_int(correction, "before", INT64_MAX) <= (int64_t)plan->done;
}

/* Returns whether it has dropped any. */
static bool drop_unusable(struct resume_plan *plan, struct resume_rules rules)
{
    size_t count = json_array_size(plan->corrections);
    for (size_t i = count; i-- > 0;) {
        const json_t *correction = json_array_get(plan->corrections, i);
        bool is_next = json_get_int(correction, "before", 0) == (int64_t)plan->done + 1;
        bool can_apply = is_next && plan->autosave && !rules.starts_edited_again;
        if (!is_applied(correction, plan) && !can_apply)
            json_array_remove(plan->corrections, i);
    }
    return json_array_size(plan->corrections) < count;
}

struct resume_plan resume_plan_make(const json_t *notebook, const json_t *old,
                                    const json_t *versions, struct resume_rules rules)
{
    autojson json_t *cells = counted_cells(notebook);
    struct resume_plan plan = {.corrections = find_corrections(cells, old, rules),
                               .pending = json_array()};
    do
        find_place(&plan, notebook, old, versions, rules);
    while (drop_unusable(&plan, rules));
    json_foreach_item(correction, plan.corrections) {
        if (is_applied(correction, &plan))
            continue;
        json_int_t cell = json_get_int(correction, "cell", 0);
        autofree char *source = nb_source(json_array_get(cells, (size_t)cell - 1));
        json_array_append_new(
            plan.pending, json_pack("[I,O,s]", cell, json_object_get(correction, "was"), source));
    }
    return plan;
}

void resume_plan_drop_edits(struct resume_plan *plan, json_t *notebook, const json_t *versions)
{
    autojson json_t *cells = counted_cells(notebook);
    assert(plan->autosave);
    for (size_t i = json_array_size(plan->corrections); i-- > 0;) {
        const json_t *correction = json_array_get(plan->corrections, i);
        if (is_applied(correction, plan))
            continue;
        json_t *cell = json_array_get(cells, (size_t)json_get_int(correction, "cell", 0) - 1);
        json_object_set(cell, "source", json_array_get(json_object_get(correction, "was"), 0));
        json_array_remove(plan->corrections, i);
    }
    json_array_clear(plan->pending);
    json_foreach_item(version, versions) {
        if (json_get_int(version, "version", 0) == (int64_t)plan->autosave)
            json_object_set(json_array_get(cells, plan->done), "source",
                            json_object_get(version, "source"));
    }
}

char *resume_plan_next_source(const struct resume_plan *plan, const json_t *notebook)
{
    autojson json_t *cells = counted_cells(notebook);
    assert(plan->autosave && plan->done < json_array_size(cells));
    return nb_source(json_array_get(cells, plan->done));
}

void resume_plan_free(struct resume_plan *plan)
{
    json_decref(plan->corrections);
    json_decref(plan->pending);
}
