#include "history/stateask.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "history/diff_values.h"
#include "history/forget.h"
#include "history/lineage_own.h"
#include "history/statecodes.h"
#include "history/timeline.h"
#include "history/version_names.h"
#include "mirror/mirror.h"
#include "state/tree.h"
#include "state/version.h"
#include "store/fallback.h"
#include "store/remote.h"

#define PEER_READERS_MAX 2 /* they wait for links, which need the thread pool themselves */
#define LOG_LIMIT 50
#define SUMMARY_MAX 200 /* bytes of a cell's first line */

struct ask {
    struct stateask_conf conf;
    struct store_fallback *peers; /* NULL: no other node is up */
    struct list waiting;          /* in peer_queue */
    char *lineage, *branch;
    uint64_t at;
    char *own_lineage; /* with own_at: of the caller, while `lineage` and `at` follow `key` */
    uint64_t own_at;
    const char *key;         /* of the version in the question whose history is being read */
    bool is_redirected;      /* its NOTEBOOK: has been looked up */
    struct version_ref from; /* of a diff between two histories; otherwise its number is 0 */
    json_t *question;
    json_t *names; /* {next, branches, tags} */
    struct version_ref *refs;
    size_t nrefs;
    json_t *answer;
    struct state_tree_filter pages; /* for names_at() */
    struct stateask_image image;
    struct err e;    /* code 0: none */
    bool no_version; /* is the cause of `e` */
    stateask_cb cb;
    void *arg;
};

static bool is_elsewhere(const struct ask *a)
{
    return strcmp(a->lineage, a->own_lineage) != 0;
}

static void ask_end(struct ask *a)
{
    int failed = a->e.code < 0;
    if (!failed && is_elsewhere(a))
        json_set_str(a->answer, "other_lineage", a->lineage);
    autojson json_t *cause =
        a->no_version ? json_pack("{s:s}", "code", STATECODE_NO_VERSION) : NULL;
    a->cb(a->arg, failed ? &a->e : NULL, failed ? cause : a->answer, &a->image);
    stateask_unmap(&a->image);
    json_decref(a->question);
    json_decref(a->names);
    json_decref(a->answer);
    free(a->lineage);
    free(a->own_lineage);
    free(a->branch);
    free(a->refs);
    free(a);
}

/* ---- which version is meant ---- */

static const struct version_ref *by_number(const struct ask *a, uint64_t number)
{
    return version_ref_find(a->refs, a->nrefs, number);
}

static uint64_t last_saved(const struct ask *a, uint64_t number)
{
    const struct version_ref *v = version_ref_find_saved(a->refs, a->nrefs, number);
    return v ? v->number : 0;
}

/* What `head` means without a kernel. */
static uint64_t newest_version(const struct ask *a)
{
    size_t n = a->nrefs;
    while (n && a->refs[n - 1].autosave)
        n--;
    return n ? a->refs[n - 1].number : 0;
}

/* Machines that share a mirror number a version differently, but agree on its time. */
static uint64_t by_time(const struct ask *a, int64_t time_us)
{
    for (size_t i = 0; i < a->nrefs; i++)
        if (a->refs[i].time_us == time_us)
            return a->refs[i].number;
    return 0;
}

static uint64_t named(const struct ask *a, const char *name)
{
    size_t digits = strspn(name, "0123456789");
    if (digits && !name[digits])
        return strtoull(name, NULL, 10);
    if (!strcmp(name, "head"))
        return last_saved(a, a->at ? a->at : newest_version(a));
    int64_t n = json_get_int(json_object_get(a->names, "tags"), name, 0);
    if (!n)
        n = json_get_int(json_object_get(a->names, "branches"), name, 0);
    if (!n && *name == '@')
        return by_time(a, strtoll(name + 1, NULL, 10));
    return last_saved(a, (uint64_t)n);
}

static const struct version_ref *resolve(struct ask *a, const char *text)
{
    const char *tilde = strchr(text, '~');
    autofree char *name = xstrndup(text, tilde ? (size_t)(tilde - text) : strlen(text));
    uint64_t up = tilde ? strtoull(tilde + 1, NULL, 10) : 0;
    const struct version_ref *v = by_number(a, named(a, name));
    while (v && up--)
        v = by_number(a, v->parent);
    a->no_version |= !v;
    if (!v)
        err_set(&a->e, ERR_NOT_FOUND, "no version %.60s; see: reitos log", text);
    return v;
}

/* The version that the question names under `key`; `def` when it names none. */
static const struct version_ref *asked(struct ask *a, const char *key, const char *def)
{
    if (a->from.number && !strcmp(key, "from"))
        return &a->from;
    const json_t *v = json_object_get(a->question, key);
    if (json_is_integer(v)) {
        char text[24];
        snprintf(text, sizeof text, "%lld", (long long)json_integer_value(v));
        return resolve(a, text);
    }
    return resolve(a, json_is_string(v) ? json_string_value(v) : def);
}

static int has_state(struct ask *a, const struct version_ref *v)
{
    if (v->coalesced)
        err_set(&a->e, ERR_INVALID,
                "version %llu has no saved state: its save was coalesced with that of a later "
                "cell. Use --save-every-cell to prevent this. For other versions, see: reitos log",
                (unsigned long long)v->number);
    return !v->coalesced;
}

/* ---- answers, on the thread pool ---- */

static json_t *names_of(const json_t *names, uint64_t number)
{
    json_t *found = json_array();
    const char *name;
    json_t *n;
    json_object_foreach((json_t *)names, name, n)
    {
        if ((uint64_t)json_integer_value(n) == number)
            json_array_append_new(found, json_string(name));
    }
    return found;
}

/* A cell's first line with something on it, cut between characters. */
static char *summary(const char *source)
{
    source += strspn(source, " \t\r\n");
    if (text_starts_with(source, "%%reitos") &&
        strchr(source, '\n')) { /* what it needs is not what it does */
        source = strchr(source, '\n');
        source += strspn(source, " \t\r\n");
    }
    size_t n = strcspn(source, "\r\n");
    if (n > SUMMARY_MAX) {
        n = SUMMARY_MAX;
        while (n && ((unsigned char)source[n] & 0xc0) == 0x80)
            n--;
    }
    return xstrndup(source, n);
}

static bool is_named_in(const json_t *names, uint64_t number)
{
    autojson json_t *found = names_of(names, number);
    return json_array_size(found) > 0;
}

static json_t *describe(struct ask *a, const struct version_ref *v, const json_t *record)
{
    const json_t *cell = json_object_get(record, "cell");
    int idle = !strcmp(json_get_str(record, "kind", ""),
                       "idle"); /* its cell is that of the version before */
    autofree char *line =
        idle ? xstrdup("(changes between cells)") : summary(json_get_str(cell, "source", ""));
    json_t *o = json_pack(
        "{s:I,s:o,s:s,s:s,s:O?,s:s,s:s,s:o,s:o}", "version", (json_int_t)v->number, "parent",
        v->parent ? json_integer((json_int_t)v->parent) : json_null(), "kind",
        json_get_str(record, "kind", ""), "started", json_get_str(record, "started", ""), "seconds",
        json_object_get(record, "seconds"), "status", json_get_str(cell, "status", ""), "summary",
        line, "tags", names_of(json_object_get(a->names, "tags"), v->number), "branches",
        names_of(json_object_get(a->names, "branches"), v->number));
    json_object_set(o, "execution_count", json_object_get(cell, "execution_count"));
    json_object_set(o, "error_code", json_object_get(cell, "error_code"));
    const char *error = json_get_str(cell, "error", NULL);
    if (error)
        json_object_set_new(o, "ename", json_stringn(error, strcspn(error, ":")));
    json_object_set(o, "execution", json_object_get(record, "execution"));
    json_object_set(o, "restore", json_object_get(record, "restore"));
    json_object_set(o, "kernel", json_object_get(record, "kernel"));
    if (v->coalesced)
        json_set_bool(o, "coalesced", true);
    json_object_set(o, "includes", json_object_get(record, "includes"));
    json_object_set(o, "autosave", json_object_get(record, "autosave"));
    if (v->autosave && !is_named_in(json_object_get(a->names, "autosaves"), v->number))
        json_set_bool(o, "superseded", true);
    return o;
}

/* What cannot be read is in the list all the same, with the reason. */
static json_t *describe_ref(struct ask *a, const struct version_ref *v)
{
    struct version body = {0};
    struct err e = {0};
    if (version_get(a->conf.store, &v->body, &body, &e) < 0)
        return json_pack("{s:I,s:o,s:s}", "version", (json_int_t)v->number, "parent",
                         v->parent ? json_integer((json_int_t)v->parent) : json_null(), "damaged",
                         e.msg);
    json_t *o = describe(a, v, body.record);
    version_free(&body);
    return o;
}

/* A superseded autosave only awaits pruning, unless it is in a timeline or was checked out. */
static int is_listed(const struct ask *a, const struct version_ref *v)
{
    if (!version_ref_is_superseded(v, a->names) || v->number == a->at)
        return 1;
    if (timeline_name_of(a->names, v->number))
        return 1;
    for (const struct version_ref *later = v + 1; later < a->refs + a->nrefs; later++)
        if (later->parent == v->number)
            return 1;
    return 0;
}

static void do_log(struct ask *a)
{
    int64_t limit = json_get_int(a->question, "limit", LOG_LIMIT);
    json_t *list = json_array();
    json_int_t count = 0;
    for (size_t i = a->nrefs; i-- > 0;)
        if (is_listed(a, &a->refs[i]) && count++ < limit)
            json_array_append_new(list, describe_ref(a, &a->refs[i]));
    a->answer = json_pack("{s:s,s:o,s:s?,s:O?,s:O?,s:I,s:o}", "lineage", a->lineage, "head",
                          a->at ? json_integer((json_int_t)a->at) : json_null(), "branch",
                          a->branch, "branches", json_object_get(a->names, "branches"), "tags",
                          json_object_get(a->names, "tags"), "count", count, "versions", list);
    json_object_set(a->answer, "autosaves", json_object_get(a->names, "autosaves"));
    json_object_set(a->answer, "timeline", json_object_get(a->names, "timeline"));
}

static const char *const kind_names[] = {"", "name", "ambient", "missing"};

/* A reason begins with the object's path, which for the name itself says nothing new. */
static const char *plain_reason(const struct state_tree_name *n)
{
    size_t len = n->name_len;
    int own = !strncmp(n->reason, n->name, len) && text_starts_with(n->reason + len, ": ");
    return n->reason + (own ? len + 2 : 0);
}

static json_t *name_json(const struct state_tree_name *n)
{
    json_t *o = json_pack("{s:s%,s:s,s:I,s:s}", "name", n->name, n->name_len, "type", n->type,
                          "bytes", (json_int_t)n->bytes, "kind", kind_names[n->kind]);
    if (o && *n->reason)
        json_set_str(o, "reason", plain_reason(n));
    if (o && version_variable_is_internal(n->name, n->name_len, n->kind == STATE_SEG_MISSING))
        json_set_bool(o, "internal", true);
    return o;
}

static int names_at(struct ask *a, const struct version_ref *v, struct state_tree_names *ret)
{
    struct version body = {0};
    int rc = version_get(a->conf.store, &v->body, &body, &a->e);
    if (rc < 0)
        return rc;
    rc = state_tree_names_filtered(a->conf.store, &body.tree, &a->pages, ret, &a->e);
    version_free(&body);
    return rc;
}

static void do_show(struct ask *a)
{
    const struct version_ref *v = asked(a, "version", "head");
    struct version body = {0};
    struct state_tree_names names = {0};
    if (!v || version_get(a->conf.store, &v->body, &body, &a->e) < 0)
        return;
    if (state_tree_names(a->conf.store, &body.tree, &names, &a->e) >= 0) {
        json_t *list = json_array();
        for (size_t i = 0; i < names.n && !v->coalesced; i++)
            json_array_append_new(list, name_json(&names.list[i]));
        a->answer = describe(a, v, body.record);
        json_object_set_new(a->answer, "names", list);
        json_object_set_new(a->answer, "id", json_sprintf("@%lld", (long long)v->time_us));
        json_set_str(a->answer, "tree", chunk_id_text(&body.tree, (char[CHUNK_ID_TEXT]){0}));
        json_object_set_new(a->answer, "key_folder", /* for reitos.load() */
                            json_sprintf("%s/../keys", store_path(a->conf.store)));
        json_object_set(a->answer, "cell", json_object_get(body.record, "cell"));
        json_object_set(a->answer, "notes", json_object_get(body.record, "notes"));
        json_object_set(a->answer, "cell_id", json_object_get(body.record, "cell_id"));
    }
    state_tree_names_free(&names);
    version_free(&body);
}

/* Versions made from what a kernel was sent have cells and no names. */
static int has_names(struct ask *a, const struct version_ref *v)
{
    struct version body = {0};
    if (!has_state(a, v) || version_get(a->conf.store, &v->body, &body, &a->e) < 0)
        return 0;
    if (!strcmp(json_get_str(body.record, "restore", ""), "replay"))
        err_set(&a->e, ERR_INVALID,
                "version %llu has no saved variables: its kernel (%s) does not keep its state; "
                "reitos replay runs its cells again",
                (unsigned long long)v->number, json_get_str(body.record, "kernel", "unknown"));
    version_free(&body);
    return !a->e.code;
}

static void do_diff(struct ask *a)
{
    const struct version_ref *to = asked(a, "to", "head"), *from = NULL;
    char parent[24];
    if (!to || !has_names(a, to))
        return;
    snprintf(parent, sizeof parent, "%llu~1", (unsigned long long)to->number);
    struct state_tree_names old = {0}, new = {0};
    if (to->parent || json_object_get(a->question, "from")) {
        from = asked(a, "from", parent);
        if (from && from->coalesced && !json_object_get(a->question, "from") &&
            last_saved(a, from->number))
            from = by_number(a, last_saved(a, from->number));
        if (!from || !has_state(a, from) || names_at(a, from, &old) < 0)
            return;
    }
    if (names_at(a, to, &new) >= 0) {
        json_t *added = json_array(), *removed = json_array(), *changed = json_array();
        for (size_t i = 0; i < new.n; i++) {
            const struct state_tree_name *before = state_tree_find(&old, &new.list[i], i);
            if (!before)
                json_array_append_new(added, name_json(&new.list[i]));
            else if (!state_tree_same(before, &new.list[i]))
                json_array_append_new(changed, name_json(&new.list[i]));
        }
        for (size_t i = 0; i < old.n; i++)
            if (!state_tree_find(&new, &old.list[i], i))
                json_array_append_new(removed, name_json(&old.list[i]));
        a->answer = json_pack("{s:o,s:I,s:o,s:o,s:o}", "from",
                              from ? json_integer((json_int_t)from->number) : json_null(), "to",
                              (json_int_t)to->number, "added", added, "removed", removed, "changed",
                              changed);
        diff_values_add(a->conf.store, from ? &from->body : NULL, &to->body, a->answer);
    }
    state_tree_names_free(&old);
    state_tree_names_free(&new);
}

/* The id of a name's content as of `v`: 1; 0 when there is no such name; or an error. */
static int content_at(struct ask *a, const struct version_ref *v, const char *name,
                      struct chunk_id *ret)
{
    struct state_tree_names l = {0};
    int rc = names_at(a, v, &l);
    struct state_tree_name wanted = {
        .kind = STATE_SEG_NAME, .name = name, .name_len = strlen(name)};
    const struct state_tree_name *found = rc < 0 ? NULL : state_tree_find(&l, &wanted, 0);
    if (found)
        *ret = found->content;
    state_tree_names_free(&l);
    return rc < 0 ? rc : found != NULL;
}

/* "*" stands for any name. */
static int lists(const json_t *names, const char *name)
{
    json_foreach_item(v, names) {
        const char *s = json_string_value(v);
        if (s && (!strcmp(s, name) || !strcmp(s, "*")))
            return 1;
    }
    return 0;
}

/* "version 2, which was erased": those that were between `v` and its parent. Heap. */
static char *erased(struct ask *a, const struct version_ref *v)
{
    uint64_t first = 0, last = 0;
    for (uint64_t n = v->parent + 1; n < v->number; n++) {
        if (by_number(a, n))
            continue;
        first = first ? first : n;
        last = n;
    }
    if (first == last)
        return xasprintf("version %llu, which was erased", (unsigned long long)last);
    return xasprintf("one of the versions from %llu to %llu that were erased",
                     (unsigned long long)first, (unsigned long long)last);
}

/* In words who changed the name last, and the cell of `v` unless that was an erased one. */
static void tell_why(struct ask *a, const struct version_ref *v, const json_t *record,
                     const char *name)
{
    const json_t *reads = json_object_get(record, "reads");
    int idle = !strcmp(json_get_str(record, "kind", ""), "idle");
    int gap = v->gap && !lists(json_object_get(record, "writes"), name);
    int own = !gap || !reads || lists(reads, name);
    autofree char *before = gap ? erased(a, v) : xstrdup("");
    autofree char *here =
        xasprintf("%s version %llu%s",
                  idle ? "found changed when the kernel was idle, in" : "changed last by",
                  (unsigned long long)v->number, gap ? ", or by " : "");
    int shared =
        json_object_get(record, "includes") && !lists(json_object_get(record, "writes"), name);
    autofree char *said = xasprintf("%s was %s%s%s", name, own ? here : "changed last by ", before,
                                    shared ? ", or by a coalesced cell before it" : "");
    json_set_str(a->answer, "said", said);
    if (own)
        json_object_set(a->answer, "cell", json_object_get(record, "cell"));
}

/* Whether `v` has the name in other words only because its process was restored. */
static int only_restored(struct ask *a, const struct version_ref *v, const char *name)
{
    struct version body = {0};
    int rc = version_get(a->conf.store, &v->body, &body, &a->e);
    if (rc >= 0)
        rc = lists(json_object_get(body.record, "restored"), name);
    version_free(&body);
    return rc;
}

static void do_why(struct ask *a)
{
    const char *name = json_get_str(a->question, "name", "");
    const struct version_ref *v = asked(a, "version", "head");
    struct chunk_id now, before;
    if (!v || !has_names(a, v))
        return;
    int rc = content_at(a, v, name, &now);
    if (rc == 0)
        err_set(&a->e, ERR_NOT_FOUND, "version %llu has no variable %.60s",
                (unsigned long long)v->number, name);
    if (rc <= 0)
        return;
    for (const struct version_ref *p; (p = by_number(a, v->parent)); v = p) {
        rc = content_at(a, p, name, &before);
        int same = rc > 0 && chunk_id_equal(&now, &before);
        if (rc > 0 && !same)
            rc = same = only_restored(a, v, name);
        if (rc < 0)
            return;
        if (!same)
            break;
        now = before;
    }
    a->answer = describe_ref(a, v);
    json_set_str(a->answer, "name", name);
    struct version body = {0};
    if (version_get(a->conf.store, &v->body, &body, &a->e) >= 0)
        tell_why(a, v, body.record, name);
    version_free(&body);
}

static void add_name(json_t *list, const struct state_tree_name *n)
{
    json_array_append_new(list, json_stringn(n->name, n->name_len));
}

/* One version of a history: what it was, and what became of the names. */
static json_t *describe_cell(struct ask *a, const struct version_ref *v,
                             const struct state_tree_names *before,
                             const struct state_tree_names *now)
{
    static const char *const copied[] = {"cell",    "reads", "writes",         "rebound",
                                         "effects", "notes", "restored",       "settings",
                                         "cell_id", "files", "earlier_seconds"};
    struct version body = {0};
    if (version_get(a->conf.store, &v->body, &body, &a->e) < 0)
        return NULL;
    json_t *o = describe(a, v, body.record);
    json_t *changed = json_array(), *removed = json_array(), *missing = json_array();
    autofree unsigned char *marks = xcalloc(now->n + 1, 1);
    state_tree_changes(before, now, marks);
    for (size_t i = 0; i < now->n; i++) {
        if (now->list[i].kind == STATE_SEG_MISSING)
            add_name(missing, &now->list[i]);
        if (now->list[i].kind != STATE_SEG_AMBIENT && marks[i])
            add_name(changed, &now->list[i]);
    }
    for (size_t i = 0; i < before->n; i++)
        if (!state_tree_find(now, &before->list[i], i))
            add_name(removed, &before->list[i]);
    for (size_t i = 0; i < COUNTOF(copied); i++)
        json_object_set(o, copied[i], json_object_get(body.record, copied[i]));
    if (v->gap)
        json_set_bool(o, "gap", true);
    json_object_set_new(o, "changed", changed);
    json_object_set_new(o, "removed", removed);
    json_object_set_new(o, "missing", missing);
    version_free(&body);
    return o;
}

/* A version and its ancestors. The first that cannot be read ends the list, and is told. */
static void do_history(struct ask *a)
{
    const struct version_ref *v = asked(a, "version", "head");
    struct state_tree_names now = {0}, before = {0};
    int64_t limit = json_get_int(a->question, "limit", LOG_LIMIT);
    json_t *list = json_array();
    int rc = v ? names_at(a, v, &now) : -1;
    while (v && rc >= 0 && limit-- > 0) {
        const struct version_ref *p = by_number(a, v->parent);
        rc = p ? names_at(a, p, &before) : 0;
        json_t *o = rc < 0 ? NULL : describe_cell(a, v, &before, &now);
        if (!o)
            break;
        json_array_append_new(list, o);
        state_tree_names_free(&now);
        now = before;
        before = (struct state_tree_names){0};
        v = p;
    }
    state_tree_names_free(&now);
    state_tree_names_free(&before);
    if (json_array_size(list)) {
        a->answer =
            json_pack("{s:O,s:s?}", "versions", list, "unread", a->e.code ? a->e.msg : NULL);
        a->e.code = 0;
    }
    json_decref(list);
}

/* All versions, with their cells and no names. */
static void do_cells(struct ask *a)
{
    json_t *list = json_array();
    json_int_t damaged = 0;
    for (size_t i = 0; i < a->nrefs; i++) {
        struct version body = {0};
        struct err e = {0};
        if (!is_listed(a, &a->refs[i]))
            continue; /* and so is no line that leads over it */
        if (version_get(a->conf.store, &a->refs[i].body, &body, &e) < 0) {
            damaged++;
            continue;
        }
        json_t *o = describe(a, &a->refs[i], body.record);
        json_object_set(o, "source",
                        json_object_get(json_object_get(body.record, "cell"), "source"));
        json_object_set(o, "cell_id", json_object_get(body.record, "cell_id"));
        if (a->refs[i].gap)
            json_set_bool(o, "gap", true);
        json_array_append_new(list, o);
        version_free(&body);
    }
    a->answer =
        json_pack("{s:s,s:o,s:I}", "lineage", a->lineage, "versions", list, "damaged", damaged);
}

static void do_sharing(struct ask *a)
{
    const struct version_ref *v = asked(a, "version", "head");
    struct state_tree_names l = {0};
    if (!v || names_at(a, v, &l) < 0)
        return;
    autofree unsigned char *marks = xcalloc(l.n + 1, 1);
    json_t *list = json_array();
    json_foreach_item(name, json_object_get(a->question, "names")) {
        struct state_tree_name wanted = {.name = json_string_value(name),
                                         .name_len = json_string_length(name)};
        const struct state_tree_name *n = wanted.name ? state_tree_find(&l, &wanted, 0) : NULL;
        if (n)
            marks[n - l.list] = 1;
    }
    state_tree_sharing(&l, marks);
    for (size_t i = 0; i < l.n; i++)
        if (marks[i])
            add_name(list, &l.list[i]);
    a->answer = json_pack("{s:I,s:o}", "version", (json_int_t)v->number, "names", list);
    state_tree_names_free(&l);
}

/* Names that a kernel with the state of `here` need not take from `there`. */
static json_t *common(struct ask *a, const struct version_ref *here,
                      const struct version_ref *there)
{
    struct state_tree_names has = {0}, wants = {0};
    json_t *list = json_array();
    if (names_at(a, here, &has) >= 0 && names_at(a, there, &wants) >= 0) {
        autofree unsigned char *marks = xcalloc(wants.n + 1, 1);
        state_tree_common(&has, &wants, marks);
        for (size_t i = 0; i < wants.n; i++)
            if (marks[i])
                add_name(list, &wants.list[i]);
    }
    state_tree_names_free(&has);
    state_tree_names_free(&wants);
    return list;
}

static void do_checkout(struct ask *a)
{
    const struct version_ref *v = asked(a, "version", "head"), *here = NULL;
    if (!v || !has_names(a, v))
        return;
    if (!is_elsewhere(a) && json_is_integer(json_object_get(a->question, "here")) &&
        !(here = asked(a, "here", "")))
        return;
    autojson json_t *same = here ? common(a, here, v) : json_array();
    if (!a->e.code && stateask_map(a->conf.store, &v->body, &a->image, &a->e) == 0) {
        a->answer = describe_ref(a, v);
        json_object_set(a->answer, "same", same);
    }
}

static int list_missing(struct ask *a, int fd, json_t *missing)
{
    struct stat st;
    struct state_image *img = NULL;
    if (fstat(fd, &st) < 0)
        return err_errno(&a->e, errno, "state of a kernel");
    /* Before 6.7, Linux refuses even a read-only MAP_SHARED of a write-sealed file. */
    void *p = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (p == MAP_FAILED)
        return err_errno(&a->e, errno, "mapping the state of a kernel");
    int rc = state_image_open(p, (size_t)st.st_size, &img, &a->e);
    for (uint32_t i = 0; rc == 0 && i < state_image_segs(img); i++) {
        const struct state_seg *s = state_image_seg(img, i);
        if (s->kind == STATE_SEG_MISSING)
            json_array_append_new(missing,
                                  json_pack("{s:s%,s:s%}", "name", s->name.data, s->name.len,
                                            "reason", s->reason.data, s->reason.len));
    }
    int n = rc < 0 ? rc : (int)state_image_segs(img);
    state_image_close(img);
    munmap(p, (size_t)st.st_size);
    return n;
}

static void do_verify(struct ask *a)
{
    const struct version_ref *v = asked(a, "version", "head");
    if (!v || !has_state(a, v))
        return;
    autofd int fd = stateask_write_image(a->conf.store, &v->body, &a->e);
    autojson json_t *missing = json_array();
    int n = fd < 0 ? fd : list_missing(a, fd, missing);
    if (n >= 0)
        a->answer = json_pack("{s:I,s:i,s:O}", "version", (json_int_t)v->number, "names", n,
                              "missing", missing);
}

static void do_whole(struct ask *a)
{
    const struct version_ref *v = asked(a, "version", "head");
    if (!v)
        return;
    int rc = remote_is_needed(a->conf.store, &v->body, &a->e);
    if (rc == ERR_NOT_FOUND)
        a->e = (struct err){0};
    a->answer = json_pack("{s:b}", "whole", rc >= 0);
}

/* The daemon has waited for pending saves before it asks. */
static void do_flush(struct ask *a)
{
    a->answer = json_object();
}

/* ---- from question to answer ---- */

static const struct {
    const char *what;
    void (*fn)(struct ask *a);
} questions[] = {{"log", do_log},         {"show", do_show},     {"diff", do_diff},
                 {"why", do_why},         {"verify", do_verify}, {"checkout", do_checkout},
                 {"tag", NULL},           {"branch", NULL},      {"history", do_history},
                 {"sharing", do_sharing}, {"cells", do_cells},   {"forget", NULL},
                 {"flush", do_flush},     {"autosave", NULL},    {"whole", do_whole}};

static void work(void *arg)
{
    struct ask *a = arg;
    const char *what = json_get_str(a->question, "what", "");
    store_use_fallback(a->peers);
    a->pages.parsed = json_object();
    for (size_t i = 0; i < COUNTOF(questions); i++)
        if (!strcmp(what, questions[i].what))
            questions[i].fn(a);
    json_decref(STEAL(a->pages.parsed));
    store_use_fallback(NULL);
}

static struct list peer_queue = {&peer_queue, &peer_queue}; /* a process has one thread pool */
static int peer_readers;

static void worked(void *arg);

static void start_peer_reader(void)
{
    if (peer_readers == PEER_READERS_MAX || list_empty(&peer_queue))
        return;
    struct ask *a = container_of(peer_queue.next, struct ask, waiting);
    list_remove(&a->waiting);
    peer_readers++;
    loop_work(a->conf.loop, work, worked, a);
}

static void worked(void *arg)
{
    struct ask *a = arg;
    if (a->peers) {
        a->peers->close(a->peers);
        peer_readers--;
        start_peer_reader();
    }
    ask_end(a);
}

static void start_work(void *arg, const struct err *e)
{
    struct ask *a = arg;
    const struct lineages *ls = a->conf.lineages;
    if (e) {
        a->e = *e;
        ask_end(a);
        return;
    }
    if (ls->ops && ls->ops->open_reader)
        a->peers = ls->ops->open_reader(ls->arg);
    if (!a->peers) {
        loop_work(a->conf.loop, work, worked, a);
        return;
    }
    list_append(&peer_queue, &a->waiting);
    start_peer_reader();
}

/* A version that becomes a kernel's state is mapped, and is the base of its next save. */
static void fetch_version(struct ask *a)
{
    const struct lineages *ls = a->conf.lineages;
    const struct version_ref *v = asked(a, "version", "head");
    if (!v)
        ask_end(a);
    else if (ls->ops && ls->ops->fetch)
        ls->ops->fetch(ls->arg, &v->body, start_work, a);
    else
        start_work(a, NULL);
}

static void on_named(void *arg, const struct err *e, const json_t *record)
{
    struct ask *a = arg;
    if (e)
        a->e = *e;
    else
        a->answer = json_deep_copy(record);
    ask_end(a);
}

static void name_version(struct ask *a, const char *kind)
{
    const struct version_ref *v = NULL;
    if (json_object_get(a->question, "version")) {
        v = asked(a, "version", "");
        if (!v || !has_state(a, v)) {
            ask_end(a);
            return;
        }
    }
    lineage_name(a->conf.lineages, a->lineage, kind, json_get_str(a->question, "name", ""),
                 v ? v->number : 0, on_named, a);
}

static void forget(struct ask *a)
{
    const struct version_ref *v = NULL;
    const char *name = json_get_str(a->question, "name", "");
    if (json_object_get(a->question, "version"))
        v = asked(a, "version", "");
    else if (!*name)
        err_set(&a->e, ERR_INVALID, "specify a variable or a version to forget");
    if (a->e.code) {
        ask_end(a);
        return;
    }
    struct forget_conf c = {.loop = a->conf.loop,
                            .data = a->conf.data,
                            .store = a->conf.store,
                            .lineages = a->conf.lineages,
                            .lineage = a->lineage,
                            .version = v ? v->number : 0,
                            .name = name,
                            .sources = json_get_bool(a->question, "sources", 0),
                            .force = json_get_bool(a->question, "force", 0)};
    forget_run(&c, on_named, a);
}

static void on_names(void *arg, const struct err *e, const json_t *record);

static void read_history(struct ask *a, const char *lineage)
{
    free(a->lineage);
    a->lineage = xstrdup(lineage);
    a->at = is_elsewhere(a) ? 0 : a->own_at;
    lineage_get(a->conf.lineages, a->lineage, on_names, a);
}

static void resolve_from(struct ask *a)
{
    const struct version_ref *v = asked(a, "from", "head");
    if (!v) {
        ask_end(a);
        return;
    }
    a->from = *v;
    a->key = "to";
    a->is_redirected = false;
    free(STEAL(a->refs));
    json_decref(STEAL(a->names));
    read_history(a, a->own_lineage);
}

static void on_versions(void *arg, const struct err *e, const struct version_ref *v, size_t n)
{
    struct ask *a = arg;
    if (e) {
        a->e = *e;
        ask_end(a);
        return;
    }
    a->refs = xcalloc(n + 1, sizeof *v);
    if (n)
        memcpy(a->refs, v, n * sizeof *v);
    a->nrefs = n;
    if (is_elsewhere(a) && !by_number(a, a->at))
        a->at = 0;
    const char *what = json_get_str(a->question, "what", "");
    if (!strcmp(a->key, "from"))
        resolve_from(a);
    else if (!strcmp(what, "tag") || !strcmp(what, "branch"))
        name_version(a, *what == 't' ? "tags" : "branches");
    else if (!strcmp(what, "autosave"))
        name_version(a, "autosaves");
    else if (!strcmp(what, "forget"))
        forget(a);
    else if (!strcmp(what, "checkout") || !strcmp(what, "verify"))
        fetch_version(a);
    else
        start_work(a, NULL);
}

static void on_other_lineage(void *arg, const struct err *e, const char *lineage, uint64_t at)
{
    (void)at;
    if (e)
        on_names(arg, e, NULL);
    else
        read_history(arg, lineage);
}

/* Follows NOTEBOOK:VERSION, unless the caller's lineage `record` has a tag or branch like it. */
static bool redirect(struct ask *a, const json_t *record)
{
    const char *text = json_get_str(a->question, a->key, "");
    size_t length = version_notebook_length(text);
    autofree char *name = xstrndup(text, strcspn(text, "~"));
    if (!length || json_object_get(json_object_get(record, "tags"), name) ||
        json_object_get(json_object_get(record, "branches"), name))
        return false;
    bool is_path = memchr(text, '.', length) != NULL;
    const char *beside = json_get_str(a->question, "beside", ""), *slash = strrchr(beside, '/');
    int folder = is_path && *text != '/' && slash ? (int)(slash - beside) + 1 : 0;
    autofree char *notebook = xasprintf("%.*s%.*s", folder, beside, (int)length, text);
    json_set_str(a->question, a->key, text + length + 1);
    a->is_redirected = true;
    if (is_path)
        lineage_of_notebook(a->conf.lineages, notebook, on_other_lineage, a);
    else
        lineage_by_id(a->conf.lineages, notebook, on_other_lineage, a);
    return true;
}

static const char *first_key(const json_t *question)
{
    if (strcmp(json_get_str(question, "what", ""), "diff") != 0)
        return "version";
    bool spans = version_notebook_length(json_get_str(question, "from", "")) ||
                 version_notebook_length(json_get_str(question, "to", ""));
    return spans && json_object_get(question, "from") ? "from" : "to";
}

static void on_names(void *arg, const struct err *e, const json_t *record)
{
    struct ask *a = arg;
    if (!a->is_redirected && redirect(a, e ? NULL : record))
        return;
    if (e) {
        a->e = *e;
        a->no_version = e->code == ERR_NOT_FOUND; /* nothing has been saved */
        ask_end(a);
        return;
    }
    a->names = json_deep_copy(record);
    if (is_elsewhere(a)) /* what that notebook would resume, which an undo has moved */
        a->at = (uint64_t)json_get_int(json_object_get(record, "last_run"), "version", 0);
    lineage_versions(a->conf.lineages, a->lineage, on_versions, a);
}

void stateask(const struct stateask_conf *c, const char *lineage, uint64_t at, const char *branch,
              json_t *question, stateask_cb cb, void *arg)
{
    struct ask *a = xcalloc(1, sizeof *a);
    const char *what = json_get_str(question, "what", "");
    *a = (struct ask){.conf = *c,
                      .lineage = xstrdup(lineage),
                      .branch = xstrdup(branch),
                      .at = at,
                      .own_lineage = xstrdup(lineage),
                      .own_at = at,
                      .key = first_key(question),
                      .question = json_deep_copy(question),
                      .image = {.fd = -1},
                      .cb = cb,
                      .arg = arg};
    for (size_t i = 0; i < COUNTOF(questions); i++) {
        if (!strcmp(what, questions[i].what)) {
            lineage_get(c->lineages, lineage, on_names, a);
            return;
        }
    }
    err_set(&a->e, ERR_INVALID, "unknown query: %.40s", what);
    loop_work(c->loop, NULL, worked, a);
}
