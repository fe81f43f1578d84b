#include "history/notebook_index.h"

#include <assert.h>
#include <errno.h>
#include <fnmatch.h>
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "history/lineage_own.h"

#define NS_PER_S 1000000000

static const char *const state_names[] = {[NOTEBOOK_PRESENT] = "present",
                                          [NOTEBOOK_ABSENT] = "absent",
                                          [NOTEBOOK_DELETED] = "deleted",
                                          [NOTEBOOK_EARLIER] = "earlier"};

/* ---- records ---- */

static struct notebook_entry *add_entry(struct notebook_index *x, const char *lineage,
                                        const char *path)
{
    struct notebook_entry *n = xcalloc(1, sizeof *n);
    n->lineage = xstrdup(lineage);
    n->file.path = xstrdup(path);
    n->dirty = true;
    ARRAY_APPEND(x->entries, x->count, n);
    return n;
}

/* A path that is not UTF-8 is stored as an array of bytes. */
static json_t *encode_path(const char *path)
{
    json_t *value = json_string(path);
    if (value || !path)
        return value;
    value = json_array();
    for (; *path; path++)
        json_array_append_new(value, json_integer((unsigned char)*path));
    return value;
}

static char *decode_path(const json_t *value)
{
    if (!json_is_array(value))
        return xstrdup(json_string_value(value));
    char *path = xcalloc(json_array_size(value) + 1, 1);
    for (size_t i = 0; i < json_array_size(value); i++)
        path[i] = (char)json_integer_value(json_array_get(value, i));
    return path;
}

static bool is_gone(const char *path)
{
    return access(path, F_OK) < 0 && (errno == ENOENT || errno == ENOTDIR);
}

/* Another machine may mount the same home under another path. A script continues only at its own
 * path, where its run must still be found. */
static void rebase_on_home(const struct notebook_index *x, struct notebook_file *f,
                           const char *home)
{
    if (!home || !x->home || !strcmp(home, x->home) || !fnmatch("*.resume", f->path, 0))
        return;
    autofree char *moved = path_moved(f->path, home, x->home);
    if (moved && is_gone(home)) {
        free(f->path);
        f->path = STEAL(moved);
    }
}

int notebook_index_load(struct notebook_index *x, const char *lineage, const char *text,
                        struct err *e)
{
    autojson json_t *v = NULL;
    int rc = json_parse(text, strlen(text), &v, e);
    autofree char *path = decode_path(json_object_get(v, "path"));
    autofree char *home = decode_path(json_object_get(v, "home"));
    if (rc < 0 || !path || *path != '/')
        return err_set(e, ERR_PARSE, "metadata record file/%s is malformed", lineage);
    struct notebook_entry *n = add_entry(x, lineage, NULL);
    n->dirty = false;
    n->file = (struct notebook_file){
        .path = STEAL(path),
        .inode = {json_get_int(v, "inode", 0), json_get_int(v, "birth", 0)},
        .folder = {json_get_int(v, "folder_inode", 0), json_get_int(v, "folder_birth", 0)},
        .size = json_get_int(v, "size", 0),
        .mtime_ns = json_get_int(v, "mtime", 0),
        .ids = json_incref(json_object_get(v, "ids")),
        .sources = json_incref(json_object_get(v, "sources"))};
    rebase_on_home(x, &n->file, home);
    n->legacy = decode_path(json_object_get(v, "legacy"));
    n->former = decode_path(json_object_get(v, "former"));
    n->shared = xstrdup(json_get_str(v, "shared", NULL));
    n->shared_us = json_get_int(v, "shared_time", 0);
    n->doubtful = json_get_bool(v, "doubtful", 0);
    n->seen_us = json_get_int(v, "seen", 0);
    for (size_t i = 0; i < COUNTOF(state_names); i++)
        if (!strcmp(json_get_str(v, "state", ""), state_names[i]))
            n->state = (enum notebook_state)i;
    n->was_deleted = n->state == NOTEBOOK_DELETED;
    return 0;
}

char *notebook_entry_text(const struct notebook_index *x, const struct notebook_entry *n)
{
    const struct notebook_file *f = &n->file;
    autojson json_t *v = json_pack(
        "{s:o,s:o*,s:o*,s:s,s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:O*,s:O*}", "path", encode_path(f->path),
        "home", encode_path(x->home), "legacy", encode_path(n->legacy), "state",
        state_names[n->state], "seen", (json_int_t)n->seen_us, "inode", (json_int_t)f->inode.number,
        "birth", (json_int_t)f->inode.birth_ns, "folder_inode", (json_int_t)f->folder.number,
        "folder_birth", (json_int_t)f->folder.birth_ns, "size", (json_int_t)f->size, "mtime",
        (json_int_t)f->mtime_ns, "ids", f->ids, "sources", f->sources);
    json_object_set_new(v, "former", encode_path(n->former));
    if (n->shared) {
        json_set_str(v, "shared", n->shared);
        json_set_int(v, "shared_time", n->shared_us);
    }
    if (n->doubtful)
        json_set_bool(v, "doubtful", true);
    return json_text(v);
}

struct notebook_entry *notebook_index_get(const struct notebook_index *x, const char *lineage)
{
    for (size_t i = 0; i < x->count; i++)
        if (!strcmp(x->entries[i]->lineage, lineage))
            return x->entries[i];
    return NULL;
}

void notebook_index_free(struct notebook_index *x)
{
    for (size_t i = 0; i < x->count; i++) {
        notebook_file_free(&x->entries[i]->file);
        free(x->entries[i]->lineage);
        free(x->entries[i]->legacy);
        free(x->entries[i]->former);
        free(x->entries[i]->shared);
        free(x->entries[i]);
    }
    free(x->entries);
    *x = (struct notebook_index){0};
}

/* ---- changes ---- */

static void set_state(struct notebook_entry *n, enum notebook_state state)
{
    n->dirty |= n->state != state;
    n->state = state;
}

static void set_path(struct notebook_index *x, struct notebook_entry *n, const char *path)
{
    for (size_t i = 0; i < x->count; i++) {
        struct notebook_entry *other = x->entries[i];
        if (other != n && other->state == NOTEBOOK_PRESENT && !strcmp(other->file.path, path))
            set_state(other, NOTEBOOK_ABSENT);
    }
    set_state(n, NOTEBOOK_PRESENT);
    if (!strcmp(n->file.path, path))
        return;
    free(n->file.path);
    n->file.path = xstrdup(path);
    n->dirty = true;
}

static bool is_unchanged(const struct notebook_file *a, const struct notebook_file *b)
{
    return notebook_file_is_same(a, b) && a->size == b->size && a->mtime_ns == b->mtime_ns &&
           a->folder.number == b->folder.number;
}

static bool shares_few_cells(const struct notebook_file *a, const struct notebook_file *b)
{
    size_t shared = notebook_hashes_shared(a->sources, b->sources);
    return json_array_size(a->sources) && !notebook_hashes_shared(a->ids, b->ids) &&
           2 * shared <= json_array_size(a->sources) && 2 * shared <= json_array_size(b->sources);
}

/* What cannot be read now, such as the cells during a merge conflict, keeps its recorded value. */
static struct notebook_entry *attach(struct notebook_index *x, struct notebook_entry *n,
                                     struct notebook_file *f)
{
    if (strcmp(n->file.path, f->path) != 0) {
        free(n->former);
        n->former = xstrdup(n->file.path);
    }
    set_path(x, n, f->path);
    if (!n->file.folder.number && f->folder.number) {
        n->file.folder = f->folder;
        n->dirty = true;
    }
    if (f->inode.number && !is_unchanged(&n->file, f)) {
        notebook_file_read(f);
        n->file.inode = f->inode;
        n->file.folder = f->folder;
        n->file.size = f->size;
        n->file.mtime_ns = f->mtime_ns;
        if (f->ids) {
            n->doubtful |= !x->is_edited && shares_few_cells(&n->file, f);
            json_decref(n->file.ids);
            json_decref(n->file.sources);
            n->file.ids = json_incref(f->ids);
            n->file.sources = json_incref(f->sources);
        }
        free(STEAL(n->legacy));
        n->dirty = true;
    }
    if (n->dirty)
        n->seen_us = sys.wall_us();
    return n;
}

static bool follow_move(struct notebook_index *x, struct notebook_entry *n)
{
    autofree char *path = notebook_file_locate(&n->file, x->home);
    struct notebook_file f;
    if (!path)
        return false;
    notebook_file_stat(path, &f);
    attach(x, n, &f);
    notebook_file_free(&f);
    return true;
}

/* ---- evidence ---- */

static bool shares_cells(const struct notebook_file *a, const struct notebook_file *b)
{
    return notebook_hashes_shared(a->ids, b->ids) || notebook_hashes_shared(a->sources, b->sources);
}

static bool has_other_cells(const struct notebook_file *known, const struct notebook_file *f)
{
    bool comparable =
        json_array_size(known->sources) || (json_array_size(known->ids) && json_array_size(f->ids));
    return f->ids && comparable && !shares_cells(known, f);
}

static bool shares_most(const json_t *a, const json_t *b)
{
    size_t shared = notebook_hashes_shared(a, b);
    return 2 * shared > json_array_size(a) && 2 * shared > json_array_size(b);
}

/* The file has a new inode and a new path: it was moved to another file system, or replaced by an
 * editor and then renamed. A copy has the same cells, but its times give it away. */
static bool has_moved_content(const struct notebook_entry *n, const struct notebook_file *f)
{
    const struct notebook_file *known = &n->file;
    bool coexisted = f->inode.birth_ns && f->inode.birth_ns / 1000 < n->seen_us;
    bool is_older = f->mtime_ns / NS_PER_S < known->mtime_ns / NS_PER_S;
    bool never_renamed = f->ctime_ns == f->mtime_ns;
    if (!known->inode.number || coexisted || is_older || never_renamed)
        return false;
    if (json_array_size(known->ids) && json_array_size(f->ids))
        return shares_most(known->ids, f->ids) &&
               notebook_hashes_shared(known->sources, f->sources);
    return shares_most(known->sources, f->sources);
}

static bool may_be_equal(const struct inode_id *a, const struct inode_id *b)
{
    return a->number && a->number == b->number && (!a->birth_ns || !b->birth_ns);
}

static bool has_moved_inode(const struct notebook_entry *n, const struct notebook_file *f)
{
    const struct notebook_file *known = &n->file;
    bool same_name =
        n->state == NOTEBOOK_PRESENT && !strcmp(strrchr(known->path, '/'), strrchr(f->path, '/'));
    if (same_name && inode_id_equal(&known->folder, &f->folder))
        return !has_other_cells(known, f);
    bool same_number = may_be_equal(&known->inode, &f->inode) ||
                       (same_name && may_be_equal(&known->folder, &f->folder));
    return same_number && shares_cells(known, f);
}

/* An earlier release did not record the root folder, so only the cells can tell. */
static bool matches_legacy(const struct notebook_entry *n, const struct notebook_file *f)
{
    size_t length = strlen(f->path), tail = n->legacy ? strlen(n->legacy) : length;
    if (tail >= length || f->path[length - tail - 1] != '/' ||
        strcmp(f->path + length - tail, n->legacy) != 0)
        return false;
    size_t shared = notebook_hashes_shared(f->sources, n->file.sources);
    return 2 * shared > json_array_size(f->sources) ||
           2 * shared > json_array_size(n->file.sources);
}

static bool has_returned(const struct notebook_entry *n, const struct notebook_file *f)
{
    return !strcmp(n->file.path, f->path) && shares_cells(&n->file, f);
}

/* ---- lookup ---- */

static struct notebook_entry *newer(struct notebook_entry *a, struct notebook_entry *b)
{
    assert(b);
    return a && a->seen_us >= b->seen_us ? a : b;
}

static struct notebook_entry *by_inode(const struct notebook_index *x,
                                       const struct notebook_file *f)
{
    struct notebook_entry *found = NULL;
    for (size_t i = 0; i < x->count; i++)
        if (notebook_file_is_same(&x->entries[i]->file, f))
            found = newer(found, x->entries[i]);
    return found;
}

static struct notebook_entry *by_path(const struct notebook_index *x, const char *path)
{
    struct notebook_entry *found = NULL;
    for (size_t i = 0; i < x->count; i++)
        if (x->entries[i]->state == NOTEBOOK_PRESENT && !strcmp(x->entries[i]->file.path, path))
            found = newer(found, x->entries[i]);
    return found;
}

/* The one entry without a file that `matches`; none if there are several. */
static struct notebook_entry *by_evidence(struct notebook_index *x, const struct notebook_file *f,
                                          bool (*matches)(const struct notebook_entry *n,
                                                          const struct notebook_file *f))
{
    struct notebook_entry *found = NULL;
    for (size_t i = 0; i < x->count; i++) {
        struct notebook_entry *n = x->entries[i];
        bool open = n->state == NOTEBOOK_PRESENT || n->state == NOTEBOOK_ABSENT;
        if (!open || !matches(n, f) || (n->state == NOTEBOOK_PRESENT && !is_gone(n->file.path)))
            continue;
        autofree char *elsewhere = notebook_file_locate(&n->file, x->home);
        if (elsewhere && strcmp(elsewhere, f->path) != 0)
            continue;
        if (found)
            return NULL;
        found = n;
    }
    return found;
}

/* A hard link or a bind mount gives one file two paths, of which the first stays. */
static bool is_still_there(const struct notebook_entry *n)
{
    struct notebook_file f;
    notebook_file_stat(n->file.path, &f);
    bool there = notebook_file_is_same(&f, &n->file) && !strcmp(f.path, n->file.path);
    notebook_file_free(&f);
    return there;
}

static struct notebook_entry *find(struct notebook_index *x, struct notebook_file *f, int flags)
{
    struct notebook_entry *n = by_inode(x, f);
    if (n && n->state == NOTEBOOK_PRESENT && strcmp(n->file.path, f->path) != 0 &&
        is_still_there(n))
        return n;
    if (n)
        return attach(x, n, f);
    notebook_file_read(f);
    n = by_path(x, f->path);
    if (n && ((flags & FIND_IN_PLACE) || !follow_move(x, n))) {
        if ((flags & FIND_ANY_CELLS) || !has_other_cells(&n->file, f))
            return attach(x, n, f);
        set_state(n, NOTEBOOK_ABSENT);
    }
    static bool (*const rules[])(const struct notebook_entry *, const struct notebook_file *) = {
        has_returned, has_moved_inode, has_moved_content, matches_legacy};
    for (size_t i = 0; f->inode.number && i < COUNTOF(rules); i++)
        if ((n = by_evidence(x, f, rules[i])))
            return attach(x, n, f);
    char id[SYS_UUID_MAX];
    bool create = (flags & FIND_CREATE) && (f->inode.number || (flags & FIND_FUTURE));
    return create ? attach(x, add_entry(x, sys_uuid(id), f->path), f) : NULL;
}

struct notebook_entry *notebook_index_find(struct notebook_index *x, const char *path, int flags)
{
    struct notebook_file f;
    notebook_file_stat(path, &f);
    x->is_edited = flags & FIND_ANY_CELLS;
    struct notebook_entry *n = find(x, &f, flags);
    x->is_edited = false;
    notebook_file_free(&f);
    return n;
}

void notebook_index_track(struct notebook_index *x, const char *lineage, const char *path,
                          bool revive)
{
    struct notebook_entry *n = notebook_index_get(x, lineage);
    struct notebook_file f;
    if (n && n->doubtful && revive) {
        n->doubtful = false;
        n->dirty = true;
    }
    if (n && n->state == NOTEBOOK_PRESENT) {
        autofree char *recorded = xstrdup(n->file.path);
        notebook_index_find(x, recorded, FIND_ANY_CELLS);
        if (is_gone(n->file.path))
            notebook_index_find(x, path, 0);
        return;
    }
    notebook_file_stat(path, &f);
    bool unplaced = !n || (revive && n->state == NOTEBOOK_DELETED) ||
                    (n->legacy && n->state == NOTEBOOK_ABSENT && !strcmp(n->file.path, f.path));
    if (unplaced && !find(x, &f, 0))
        attach(x, n ? n : add_entry(x, lineage, f.path), &f);
    notebook_file_free(&f);
}

void notebook_index_share(struct notebook_index *x, const char *lineage, const char *path)
{
    struct notebook_entry *n = notebook_index_find(x, path, FIND_CREATE | FIND_ANY_CELLS);
    if (!n || !strcmp(n->lineage, lineage))
        return;
    free(n->shared);
    n->shared = xstrdup(lineage);
    n->shared_us = sys.wall_us();
    n->dirty = true;
}

bool notebook_index_follow(struct notebook_index *x, struct notebook_entry *n)
{
    if (n->state == NOTEBOOK_PRESENT) {
        autofree char *recorded = xstrdup(n->file.path);
        notebook_index_find(x, recorded, 0);
    } else if (n->state == NOTEBOOK_ABSENT) {
        follow_move(x, n);
    }
    return n->state == NOTEBOOK_PRESENT && !is_gone(n->file.path);
}

void notebook_index_rename(struct notebook_index *x, const char *from, const char *to)
{
    autofree char *source = notebook_real_parent(from), *target = notebook_real_parent(to);
    for (size_t i = 0; i < x->count; i++) {
        struct notebook_entry *n = x->entries[i];
        autofree char *path = path_moved(n->file.path, source, target);
        /* Another server's report can arrive after a new notebook has taken the old name. */
        if (path && n->state == NOTEBOOK_PRESENT && !is_still_there(n)) {
            set_path(x, n, path);
            n->seen_us += 1; /* a mirror keeps the later record */
        }
    }
}

void notebook_index_delete(struct notebook_index *x, const char *path)
{
    autofree char *deleted = notebook_real_parent(path);
    for (size_t i = 0; i < x->count; i++) {
        struct notebook_entry *n = x->entries[i];
        autofree char *below = path_moved(n->file.path, deleted, deleted);
        if (below && n->state == NOTEBOOK_PRESENT && !is_still_there(n) && !follow_move(x, n)) {
            set_state(n, NOTEBOOK_DELETED);
            n->seen_us = sys.wall_us();
        }
    }
}

int notebook_index_attach(struct notebook_index *x, const char *lineage, const char *path,
                          struct err *e)
{
    struct notebook_file f;
    notebook_file_stat(path, &f);
    if (!f.inode.number) {
        notebook_file_free(&f);
        return err_set(e, ERR_NOT_FOUND, "%s: no such notebook", path);
    }
    struct notebook_entry *own = find(x, &f, 0), *n = notebook_index_get(x, lineage);
    if (own && own != n) {
        set_state(own, NOTEBOOK_EARLIER);
        own->file.inode = (struct inode_id){0};
        own->seen_us = sys.wall_us();
    }
    if (!n)
        n = add_entry(x, lineage, f.path);
    n->dirty = true;
    attach(x, n, &f);
    n->doubtful = false;
    notebook_file_free(&f);
    return 0;
}

void notebook_index_import(struct notebook_index *x, const char *lineage, const char *path,
                           const char *relative, json_t *sources)
{
    assert(!notebook_index_get(x, lineage));
    struct notebook_file f;
    notebook_file_stat(path, &f);
    notebook_file_read(&f);
    bool taken = by_inode(x, &f) || by_path(x, f.path);
    bool foreign = json_array_size(f.sources) && json_array_size(sources) &&
                   !notebook_hashes_shared(f.sources, sources);
    struct notebook_entry *n = add_entry(x, lineage, f.path);
    n->file.sources = json_incref(sources);
    n->legacy = xstrdup(relative);
    if (foreign)
        n->state = NOTEBOOK_ABSENT;
    else if (taken)
        n->state = NOTEBOOK_EARLIER;
    else
        attach(x, n, &f);
    notebook_file_free(&f);
}
