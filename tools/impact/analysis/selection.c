#include "impact/analysis/selection.h"

#include <string.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/formats/text.h"

#define SUGGESTIONS_MAX 5

struct suggestions {
    char *items[SUGGESTIONS_MAX];
    size_t count;
};

static bool ends_with_components(const char *text, const char *tail, char separator)
{
    size_t len = strlen(text), tail_len = strlen(tail);
    return len >= tail_len && !memcmp(text + len - tail_len, tail, tail_len) &&
           (len == tail_len || text[len - tail_len - 1] == separator);
}

static const char *last_component(const char *text, char separator)
{
    const char *found = strrchr(text, separator);
    return found ? found + 1 : text;
}

static bool matches_file(const struct recorded_function *f, const char *file, bool from_source)
{
    bool is_python = ends_with_components(file, "py", '.') || text_starts_with(file, "In[");
    if (is_python && !strcmp(f->file, "<dynamic-code>")) /* cloudpickle dropped the file name */
        return true;
    if (f->in_binary && from_source)
        return !is_python;
    /* A symbol table has only the base name of a source file. */
    return ends_with_components(f->file, file, '/') || ends_with_components(file, f->file, '/');
}

size_t selection_add(struct recordings *all, const char *pattern, bool from_source,
                     const struct recorded_function **changed)
{
    const char *name = last_component(pattern, ':');
    const char *path = text_starts_with(pattern, "./") ? pattern + 2 : pattern;
    autofree char *file = name == pattern ? NULL : xstrndup(path, (size_t)(name - 1 - path));
    bool any_name = !strcmp(name, "*");
    size_t found = 0;
    for (size_t p = 0; p < all->count; p++) {
        struct recording *r = &all->items[p];
        for (struct recorded_function *f = r->functions; f < r->functions + r->function_count;
             f++) {
            /* Python 3.10 records unqualified names. */
            if (!any_name && !ends_with_components(f->name, name, '.') &&
                !(from_source && ends_with_components(name, f->name, '.')))
                continue;
            if (file && !matches_file(f, file, from_source))
                continue;
            found++;
            f->selected = true;
            if (!changed[p] || f->first < changed[p]->first)
                changed[p] = f;
        }
    }
    return found;
}

static void add_suggestion(struct suggestions *s, const struct recorded_function *f)
{
    autofree char *text = xasprintf("%.80s:%.80s", last_component(f->file, '/'), f->name);
    for (size_t i = 0; i < s->count; i++)
        if (!strcmp(s->items[i], text))
            return;
    s->items[s->count++] = STEAL(text);
}

/* The passes go from the best kind of match to the worst. */
static bool is_near(const char *wanted, const char *name, int pass)
{
    if (pass == 0)
        return !strcasecmp(wanted, name);
    return pass == 1 ? conf_nearest(wanted, &name, 1) != NULL : strcasestr(name, wanted) != NULL;
}

static bool names_recorded_file(const struct recordings *all, const char *text)
{
    for (const struct recording *r = all->items; r < all->items + all->count; r++)
        for (size_t i = 0; i < r->function_count; i++)
            if (ends_with_components(r->functions[i].file, text, '/'))
                return true;
    return false;
}

int selection_explain(const struct recordings *all, const char *pattern, struct err *e)
{
    if (names_recorded_file(all, text_starts_with(pattern, "./") ? pattern + 2 : pattern))
        return err_set(e, ERR_INVALID, "%.80s is a file; to select its functions, write '%.80s:*'",
                       pattern, pattern);
    const char *wanted = last_component(last_component(pattern, ':'), '.');
    struct suggestions s = {0};
    size_t total = 0;
    for (int pass = 0; pass < 3; pass++)
        for (const struct recording *r = all->items; r < all->items + all->count; r++)
            for (size_t i = 0; i < r->function_count && s.count < SUGGESTIONS_MAX; i++, total++)
                if (is_near(wanted, last_component(r->functions[i].name, '.'), pass))
                    add_suggestion(&s, &r->functions[i]);
    if (!total)
        return err_set(e, ERR_INVALID,
                       "the trace has no functions; compile C with -finstrument-functions, run "
                       "Python without -I, -E and -S, and name installed packages with --include");
    autobuf struct buf near = BUF_INIT(BUF_DEFAULT_MAX);
    for (size_t i = 0; i < s.count; i++) {
        buf_add(&near, "%s%s", i ? ", " : "; near matches: ", s.items[i]);
        free(s.items[i]);
    }
    return err_set(e, ERR_INVALID, "function %.80s did not run in this trace%s", pattern,
                   s.count ? buf_str(&near) : "; `reitos impact '*'` lists those that did");
}
