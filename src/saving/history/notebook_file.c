#include "history/notebook_file.h"

#include <assert.h>
#include <ctype.h>
#include <dirent.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/files/fs.h"
#include "base/formats/text.h"

#define READ_MAX ((size_t)16 << 20)
#define HASH_DIGITS 12
#define SERIAL_DIGITS_MAX 4
#define SEARCH_FOLDERS 128
#define SEARCH_ENTRIES 2048 /* per folder: a data set must not use up the search */
#define NS_PER_S 1000000000

static char *parent_of(const char *path)
{
    const char *slash = strrchr(path, '/');
    assert(slash);
    return xstrndup(path, slash == path ? 1 : (size_t)(slash - path));
}

static char *join(const char *folder, const char *name)
{
    return xasprintf("%s/%s", strcmp(folder, "/") ? folder : "", name);
}

char *notebook_real_parent(const char *path)
{
    if (!strcmp(path, "/"))
        return xstrdup(path);
    autofree char *parent = parent_of(path), *real = notebook_real_path(parent);
    return join(real, strrchr(path, '/') + 1);
}

char *notebook_real_path(const char *path)
{
    char *real = realpath(path, NULL);
    return real ? real : notebook_real_parent(path);
}

static int64_t nanoseconds(int64_t seconds, int64_t ns)
{
    /* A file may carry any time, so the product wraps instead of overflowing. */
    return (int64_t)((uint64_t)seconds * NS_PER_S + (uint64_t)ns);
}

static struct inode_id stat_inode(const char *path, mode_t type, struct stat *st)
{
    struct statx extended;
    if (stat(path, st) < 0 || (st->st_mode & S_IFMT) != type)
        return (struct inode_id){0};
    struct inode_id id = {.number = (int64_t)st->st_ino};
    if (statx(AT_FDCWD, path, 0, STATX_BTIME | STATX_INO, &extended) == 0 &&
        (extended.stx_mask & STATX_BTIME) && extended.stx_ino == st->st_ino)
        id.birth_ns = nanoseconds(extended.stx_btime.tv_sec, extended.stx_btime.tv_nsec);
    return id;
}

void notebook_file_stat(const char *path, struct notebook_file *ret)
{
    struct stat st;
    *ret = (struct notebook_file){.path = notebook_real_path(path)};
    autofree char *folder = parent_of(ret->path);
    ret->folder = stat_inode(folder, S_IFDIR, &st);
    ret->inode = stat_inode(ret->path, S_IFREG, &st);
    if (!ret->inode.number)
        return;
    ret->size = st.st_size;
    ret->mtime_ns = nanoseconds(st.st_mtim.tv_sec, st.st_mtim.tv_nsec);
    ret->ctime_ns = nanoseconds(st.st_ctim.tv_sec, st.st_ctim.tv_nsec);
}

void notebook_file_free(struct notebook_file *f)
{
    free(f->path);
    json_decref(f->ids);
    json_decref(f->sources);
    *f = (struct notebook_file){0};
}

/* ---- content ---- */

static bool has_hash(const json_t *hashes, json_int_t hash)
{
    json_foreach_item(item, hashes)
        if (json_integer_value(item) == hash)
            return true;
    return false;
}

static void add_hash(json_t *hashes, const char *text, size_t length)
{
    char hex[SHA256_HEX];
    sha256_hex(text, length, hex);
    hex[HASH_DIGITS] = '\0';
    json_int_t hash = strtoll(hex, NULL, 16);
    if (!has_hash(hashes, hash))
        json_array_append_new(hashes, json_integer(hash));
}

size_t notebook_hashes_shared(const json_t *a, const json_t *b)
{
    size_t shared = 0;
    json_foreach_item(item, a)
        shared += has_hash(b, json_integer_value(item));
    return shared;
}

/* Unrelated notebooks begin with the same imports and magics. */
static bool is_boilerplate(const char *source)
{
    for (const char *line = source; *(line += strspn(line, " \t\r\n"));) {
        if (!strchr("#%!", *line) && !text_starts_with(line, "import ") &&
            !text_starts_with(line, "from "))
            return false;
        line += strcspn(line, "\n");
    }
    return true;
}

void notebook_hash_source(json_t *hashes, const char *source)
{
    source += strspn(source, " \t\r\n");
    size_t length = strlen(source);
    while (length && isspace((unsigned char)source[length - 1]))
        length--;
    if (!is_boilerplate(source))
        add_hash(hashes, source, length);
}

/* Tools such as nbstripout give every notebook the same IDs: 0, 1, 2 or cell-0, cell-1. */
static bool is_serial_id(const char *id)
{
    const char *number = id + strcspn(id, "0123456789");
    size_t digits = strspn(number, "0123456789");
    return digits && digits <= SERIAL_DIGITS_MAX && !number[digits];
}

static void hash_cell(struct notebook_file *f, const json_t *cell)
{
    const char *id = json_get_str(cell, "id", "");
    if (*id && !is_serial_id(id) && json_array_size(f->ids) < NOTEBOOK_CELLS_MAX)
        add_hash(f->ids, id, strlen(id));
    if (strcmp(json_get_str(cell, "cell_type", ""), "code") != 0 ||
        json_array_size(f->sources) == NOTEBOOK_CELLS_MAX)
        return;
    autobuf struct buf source = BUF_INIT(READ_MAX);
    const json_t *lines = json_object_get(cell, "source");
    buf_add(&source, "%s", json_get_str(cell, "source", ""));
    json_foreach_item(line, lines)
        if (json_is_string(line))
            buf_add(&source, "%s", json_string_value(line));
    notebook_hash_source(f->sources, buf_str(&source));
}

void notebook_file_read(struct notebook_file *f)
{
    autobuf struct buf text = BUF_INIT(READ_MAX);
    autojson json_t *notebook = NULL;
    if (f->ids || !f->inode.number || f->size > (int64_t)READ_MAX ||
        fs_read_path(f->path, READ_MAX, &text, NULL) < 0)
        return;
    size_t bom = strncmp(buf_str(&text), "\xef\xbb\xbf", 3) ? 0 : 3;
    if (json_parse_lenient(buf_str(&text) + bom, text.len - bom, &notebook, NULL) < 0)
        return;
    const json_t *cells = json_object_get(notebook, "cells");
    if (!json_is_array(cells))
        return;
    f->ids = json_array();
    f->sources = json_array();
    json_foreach_item(cell, cells)
        hash_cell(f, cell);
}

/* ---- identity ---- */

bool inode_id_equal(const struct inode_id *a, const struct inode_id *b)
{
    return a->number && a->number == b->number && a->birth_ns && a->birth_ns == b->birth_ns;
}

bool notebook_file_is_same(const struct notebook_file *a, const struct notebook_file *b)
{
    if (a->inode.birth_ns && b->inode.birth_ns)
        return inode_id_equal(&a->inode, &b->inode);
    return a->inode.number && a->inode.number == b->inode.number && a->size == b->size &&
           a->mtime_ns == b->mtime_ns;
}

struct search {
    const struct notebook_file *wanted;
    char *folders[SEARCH_FOLDERS]; /* breadth first */
    size_t count;
    char *found;
};

static void enqueue(struct search *s, const char *folder)
{
    for (size_t i = 0; i < s->count; i++)
        if (!strcmp(s->folders[i], folder))
            return;
    if (s->count < SEARCH_FOLDERS)
        s->folders[s->count++] = xstrdup(folder);
}

/* `by_folder`: the name is that of the wanted file, which an editor may have replaced. */
static void try_path(struct search *s, const char *path, bool by_folder)
{
    struct notebook_file f;
    notebook_file_stat(path, &f);
    bool same = notebook_file_is_same(&f, s->wanted) ||
                (by_folder && f.inode.number && inode_id_equal(&f.folder, &s->wanted->folder));
    if (same && strcmp(f.path, s->wanted->path) != 0)
        s->found = STEAL(f.path);
    notebook_file_free(&f);
}

/* Editors keep the previous inode as a backup, under another extension or a hidden name. */
static bool is_notebook_name(const char *name)
{
    const char *dot = strrchr(name, '.');
    return dot && !strcmp(dot, ".ipynb");
}

static void search_folder(struct search *s, const char *folder)
{
    DIR *dir = opendir(folder);
    const struct dirent *entry;
    for (size_t n = 0; dir && !s->found && n < SEARCH_ENTRIES && (entry = readdir(dir)); n++) {
        if (entry->d_name[0] == '.')
            continue;
        autofree char *path = join(folder, entry->d_name);
        bool maybe_folder = entry->d_type == DT_DIR || entry->d_type == DT_UNKNOWN;
        if (maybe_folder && (int64_t)entry->d_ino == s->wanted->folder.number) {
            autofree char *inside = join(path, strrchr(s->wanted->path, '/') + 1);
            try_path(s, inside, true);
        }
        if (!s->found && (int64_t)entry->d_ino == s->wanted->inode.number &&
            is_notebook_name(entry->d_name))
            try_path(s, path, false);
        if (entry->d_type == DT_DIR)
            enqueue(s, path);
    }
    if (dir)
        closedir(dir);
}

/* A script's run file is found only by its folder, and each finished run deletes that file. */
static bool is_search_futile(const struct notebook_file *f)
{
    if (is_notebook_name(f->path))
        return false;
    struct notebook_file now;
    notebook_file_stat(f->path, &now);
    bool is_in_place = inode_id_equal(&now.folder, &f->folder);
    notebook_file_free(&now);
    return is_in_place;
}

char *notebook_file_locate(const struct notebook_file *f, const char *home)
{
    struct search s = {.wanted = f};
    if (!f->inode.number || is_search_futile(f))
        return NULL;
    char *folder = parent_of(f->path);
    for (int existing = 0; existing < 2 && strcmp(folder, "/") != 0;) {
        existing += access(folder, F_OK) == 0;
        enqueue(&s, folder);
        if (home && !strcmp(folder, home))
            break;
        autofree char *child = folder;
        folder = parent_of(child);
    }
    free(folder);
    for (size_t i = 0; i < s.count && !s.found; i++)
        search_folder(&s, s.folders[i]);
    for (size_t i = 0; i < s.count; i++)
        free(s.folders[i]);
    return s.found;
}
