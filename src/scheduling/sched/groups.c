#include "sched/groups.h"

#include <assert.h>
#include <grp.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/json.h"
#include "base/formats/text.h"
#include "base/log.h"

#define IDS_MAX 1024 /* groups of one user */

struct groups {
    char *text;
    struct group_limit *items;
    size_t n;
    json_t *known; /* users: numbers of their groups, -1 for none */
};

static json_t *declared; /* {user: [group]} */

static int take(struct groups *g, const char *text, struct err *e)
{
    autofree char *entry = text_normalize_spaces(text, strlen(text));
    if (!*entry)
        return 0;
    char *limit = strchr(entry, ':');
    if (!limit || limit == entry)
        return err_set(e, ERR_INVALID, "%.60s: expected GROUP: LIMIT, for example students: gpu=4",
                       entry);
    if (limit[-1] == ' ')
        limit[-1] = '\0';
    *limit++ = '\0';
    for (size_t i = 0; i < g->n; i++)
        if (!strcmp(g->items[i].name, entry))
            log_warn("group-limit lists a group twice; only its first entry applies", "group",
                     entry, NULL);
    struct group_limit found = {0};
    int rc = sched_limit_parse(limit, &found.limit, e);
    if (rc < 0)
        return err_wrap(e, "%s", entry);
    found.name = xstrdup(entry);
    g->items = xrealloc(g->items, (g->n + 1) * sizeof *g->items);
    g->items[g->n++] = found;
    return 0;
}

int groups_parse(const char *text, struct groups **ret, struct err *e)
{
    struct groups *g = xcalloc(1, sizeof *g);
    autofree char *copy = xstrdup(text);
    char *rest = copy, *entry;
    int rc = 0;
    g->text = xstrdup(text);
    g->known = json_object();
    while (rc == 0 && (entry = strsep(&rest, ";\n")))
        rc = take(g, entry, e);
    if (rc < 0)
        groups_free(g);
    else
        *ret = g;
    return rc;
}

struct groups *groups_free(struct groups *g)
{
    if (!g)
        return NULL;
    for (size_t i = 0; i < g->n; i++)
        free(g->items[i].name);
    free(g->items);
    free(g->text);
    json_decref(g->known);
    free(g);
    return NULL;
}

const struct group_limit *groups_at(const struct groups *g, size_t i)
{
    return i < g->n ? &g->items[i] : NULL;
}

const char *groups_text(const struct groups *g)
{
    return g->text;
}

void groups_begin(struct groups *g, int64_t begin_us)
{
    for (size_t i = 0; i < g->n; i++)
        g->items[i].limit.begin_us = begin_us;
}

bool groups_exists(const char *name)
{
    return declared || getgrnam(name) != NULL;
}

static int has(const gid_t *ids, int n, const char *name)
{
    const struct group *it = getgrnam(name);
    for (int i = 0; it && i < n; i++)
        if (ids[i] == it->gr_gid)
            return 1;
    return 0;
}

void groups_start_declaring(void)
{
    assert(!declared);
    declared = json_object();
}

void groups_declare(const char *user, json_t *names)
{
    assert(declared);
    json_object_set(declared, user, names);
}

void groups_stop_declaring(void)
{
    json_decref(STEAL(declared));
}

static bool lists_group(const json_t *names, const char *group)
{
    json_foreach_item(item, names) {
        const char *name = json_string_value(item);
        if (name && !strcmp(name, group))
            return true;
    }
    return false;
}

bool groups_has(const char *user, const char *group)
{
    if (json_object_get(declared, user))
        return lists_group(json_object_get(declared, user), group);
    gid_t ids[IDS_MAX];
    int n = IDS_MAX;
    const struct passwd *pw = getpwnam(user);
    return pw && getgrouplist(user, pw->pw_gid, ids, &n) >= 0 && has(ids, n, group);
}

static json_int_t look_up(const struct groups *g, const char *user)
{
    gid_t ids[IDS_MAX];
    int n = IDS_MAX;
    const struct passwd *pw = getpwnam(user);
    if (!pw || getgrouplist(user, pw->pw_gid, ids, &n) < 0)
        return -1;
    for (size_t i = 0; i < g->n; i++)
        if (has(ids, n, g->items[i].name))
            return (json_int_t)i;
    return -1;
}

const struct group_limit *groups_of(struct groups *g, const char *user)
{
    const json_t *names = json_object_get(declared, user);
    for (size_t i = 0; names && i < g->n; i++)
        if (lists_group(names, g->items[i].name))
            return &g->items[i];
    if (names || !g->n)
        return NULL;
    json_t *number = json_object_get(g->known, user);
    if (!number)
        json_object_set_new(g->known, user, number = json_integer(look_up(g, user)));
    json_int_t i = json_integer_value(number);
    return i < 0 ? NULL : &g->items[i];
}
