#include "device/usage.h"

#include <errno.h>
#include <fcntl.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/json.h"
#include "base/formats/text.h"
#include "base/sys.h"

#define JOULES_MAX 1e15   /* of one entry; more is no measurement */
#define WHOLE_DEVICE 1000 /* as a share */
#define PAUSED_MIN_S 0.01 /* less lies between two readings of the clock */
#define COUNT_MAX 1e6
#define FILES_MAX 1200     /* a century of months */
#define JOB_PREFIX "exec:" /* as GATE_JOB_PREFIX */

/* ---- writing ---- */

const char *usage_user(void)
{
    const char *hub = sys.env("JUPYTERHUB_USER");
    const struct passwd *pw = hub && *hub ? NULL : getpwuid(getuid());
    return hub && *hub ? hub : pw ? pw->pw_name : "";
}

static char *footprint_text(const struct usage_entry *u, const char *end)
{
    autojson json_t *o =
        json_pack("{s:s,s:s,s:s,s:s,s:s*,s:I,s:f,s:o}", "end", end, "user",
                  u->user ? u->user : usage_user(), "kernel", u->kernel ? u->kernel : "", "path",
                  u->path ? u->path : "", "cell", u->cell, "count", (json_int_t)u->count, "span",
                  u->span, "footprint", footprint_to_json(&u->footprint));
    return o ? json_dumps(o, JSON_COMPACT | JSON_REAL_PRECISION(10)) : NULL;
}

static char *entry_text(const struct usage_entry *u, const char *end)
{
    if (u->is_footprint)
        return footprint_text(u, end);
    autojson json_t *o = json_pack(
        "{s:s,s:s,s:s,s:s,s:I,s:f,s:f,s:f,s:i,s:i,s:b,s:f,s:f}", "end", end, "user",
        u->user ? u->user : usage_user(), "kernel", u->kernel ? u->kernel : "", "path",
        u->path ? u->path : "", "count", (json_int_t)u->count, "waited", u->waited, "held", u->held,
        "run", u->run, "devices", (int)u->devices, "cores", (int)u->cores, "simulated",
        (int)u->simulated, "joules", u->joules, "measured", u->measured);
    if (u->share)
        json_set_int(o, "share", u->share);
    if (u->memory)
        json_set_int(o, "memory", u->memory);
    if (u->paused >= PAUSED_MIN_S)
        json_object_set_new(o, "paused", json_real(u->paused));
    if (u->delayed >= PAUSED_MIN_S)
        json_object_set_new(o, "delayed", json_real(u->delayed));
    if (u->unleased)
        json_set_bool(o, "unleased", true);
    if (u->cell)
        json_set_str(o, "cell", u->cell);
    return o ? json_dumps(o, JSON_COMPACT | JSON_REAL_PRECISION(9)) : NULL;
}

char *usage_format(const struct usage_entry *u)
{
    char end[SYS_TIME_MAX];
    return entry_text(u, sys_time_iso(u->end_us, end));
}

/* What a crash has left of the last line must not spoil this one. */
static bool torn(int fd)
{
    struct stat st;
    char last;
    return fstat(fd, &st) == 0 && st.st_size > 0 && pread(fd, &last, 1, st.st_size - 1) == 1 &&
           last != '\n';
}

static int append_entry(const char *data, const struct usage_entry *u, mode_t mode, struct err *e)
{
    char end[SYS_TIME_MAX];
    sys_time_iso(u->end_us ? u->end_us : sys.wall_us(), end);
    autofree char *text = entry_text(u, end);
    autofree char *dir = xasprintf("%s/usage", data);
    autofree char *path = xasprintf("%s/%.7s.jsonl", dir, end);
    if (!text)
        return err_set(e, ERR_INVALID,
                       "cannot record usage of kernel %.64s: invalid UTF-8 or non-finite number",
                       u->kernel ? u->kernel : "");
    int r = fs_mkdirs(dir, mode, e);
    if (r < 0)
        return r;
    autofd int fd = open(path, O_RDWR | O_APPEND | O_CREAT | O_CLOEXEC, mode & 0666);
    if (fd < 0)
        return err_errno(e, errno, "%s", path);
    autofree char *line = xasprintf("%s%s\n", torn(fd) ? "\n" : "", text);
    r = fs_write_all(fd, line, strlen(line), e); /* at once: lines of others do not mix with it */
    return r < 0 ? err_wrap(e, "%s", path) : 0;
}

int usage_add(const char *data, const struct usage_entry *u, struct err *e)
{
    return append_entry(data, u, 0700, e);
}

int usage_add_public(const char *data, const struct usage_entry *u, struct err *e)
{
    return append_entry(data, u, 0755, e);
}

/* ---- reading ---- */

struct span { /* what a kernel would have held without us */
    int64_t first, last;
    double culled; /* seconds */
    uint32_t devices;
};

struct sum {
    const struct usage_query *q;
    struct usage *out;
    json_t *rows, *kernels; /* key: its number */
    struct span *spans;
    size_t nspans, rows_max, spans_max;
    json_t *ended;     /* kernel: the end of its last entry, if that is recent */
    int64_t recent_us; /* since when entries are */
    bool in_snapshot;  /* the lines are those of running leases */
};

/* The number of `key`, `*n` when it is new. */
static size_t number_of(json_t *map, const char *key, size_t *n)
{
    json_int_t found = json_get_int(map, key, -1);
    if (found >= 0)
        return (size_t)found;
    json_set_int(map, key, (json_int_t)*n);
    return (*n)++;
}

static void *grow(void *list, size_t n, size_t *max, size_t size)
{
    if (n < *max)
        return list;
    *max = *max ? 2 * *max : 16;
    return xrealloc(list, *max * size);
}

bool usage_is_of_kernel(const struct usage_entry *u)
{
    return !u->unleased && *u->kernel && !text_starts_with(u->kernel, JOB_PREFIX);
}

static void add_span(struct sum *s, const struct usage_entry *u)
{
    double seconds = u->held > u->run ? u->held : u->run;
    int64_t from = u->end_us - (int64_t)(seconds * 1e6);
    s->spans = grow(s->spans, s->nspans, &s->spans_max, sizeof *s->spans);
    size_t before = s->nspans;
    struct span *k = &s->spans[number_of(s->kernels, u->kernel, &s->nspans)];
    if (s->nspans > before)
        *k = (struct span){.first = from, .last = from};
    double idle = from > k->last ? (double)(from - k->last) / 1e6 : 0;
    k->culled += idle < USAGE_CULL_S ? idle : USAGE_CULL_S;
    if (u->end_us > k->last) {
        k->culled += (double)(u->end_us - (from > k->last ? from : k->last)) / 1e6;
        k->last = u->end_us;
    }
    k->devices = u->devices > k->devices ? u->devices : k->devices;
}

static double charged_devices(const struct usage_entry *u)
{
    return u->share && u->share < WHOLE_DEVICE ? u->devices * (double)u->share / WHOLE_DEVICE
                                               : u->devices;
}

double usage_device_seconds(const struct usage_entry *u)
{
    return charged_devices(u) * u->held;
}

double usage_waited_seconds(const struct usage_entry *u)
{
    return u->waited + u->paused + u->delayed;
}

static void add_to(struct usage_row *row, const struct usage_entry *u, double joules, double grams)
{
    row->cells += u->count > 0 && !u->is_footprint;
    row->waited += usage_waited_seconds(u);
    row->run += u->run;
    row->devices += usage_device_seconds(u);
    row->whole_devices += u->devices * u->held;
    double idle = u->held > u->run ? u->held - u->run : 0;
    row->idle_devices += charged_devices(u) * idle;
    row->idle_cores += u->cores * idle;
    row->simulated += u->simulated ? usage_device_seconds(u) : 0;
    row->unleased += u->unleased ? usage_device_seconds(u) : 0;
    row->cores += u->cores * u->held;
    row->joules += joules;
    row->leased_joules += u->joules;
    row->measured += u->measured + u->footprint.gpu_measured_j;
    row->grams += grams;
    footprint_sum(&row->footprint, &u->footprint);
}

/* Kernels without a notebook, as under papermill, have nothing in common. Heap. */
static char *name_cells_owner(const struct usage_entry *u)
{
    if (*u->path || !*u->kernel)
        return xstrdup(u->path);
    return xasprintf("(kernel %s)", u->kernel);
}

char *usage_cell_key(const struct usage_entry *u)
{
    autofree char *owner = name_cells_owner(u);
    return xasprintf("%zu:%s %lld %s", strlen(owner), owner, u->cell ? 0 : (long long)u->count,
                     u->cell ? u->cell : "");
}

/* A continuation is only a saving. Its names are Python's, and need not be those of its run. */
static bool is_only_continuation(const struct usage_entry *u)
{
    const struct footprint_amounts *f = &u->footprint;
    return f->continued > 0 && f->runs + f->seconds + f->cpu_s + footprint_joules(f) <= 0;
}

static void add_entry(struct sum *s, struct usage_entry *u, const char *end)
{
    if (s->q->visit)
        s->q->visit(s->q->arg, u);
    if (is_only_continuation(u)) {
        footprint_sum(&s->out->total.footprint, &u->footprint);
        return;
    }
    struct usage *out = s->out;
    autofree char *day = xstrndup(end, 10);
    const char *key = s->q->by == USAGE_USER     ? u->user
                      : s->q->by == USAGE_KERNEL ? u->kernel
                      : s->q->by == USAGE_DAY    ? day
                                                 : u->path;
    autofree char *cell_key = s->q->by == USAGE_CELL ? usage_cell_key(u) : NULL;
    int64_t from = u->end_us - (int64_t)((u->held + u->span) * 1e6);
    double joules = (u->joules + footprint_joules(&u->footprint)) * (s->q->pue > 0 ? s->q->pue : 1);
    double grams = s->q->carbon ? carbon_grams(s->q->carbon, from, u->end_us, joules) : 0;
    size_t before = out->n;
    out->rows = grow(out->rows, out->n, &s->rows_max, sizeof *out->rows);
    struct usage_row *row = &out->rows[number_of(s->rows, cell_key ? cell_key : key, &out->n)];
    if (out->n > before)
        *row = (struct usage_row){.key = cell_key ? name_cells_owner(u) : xstrdup(key)};
    if (cell_key && u->cell && !row->cell)
        row->cell = xstrdup(u->cell);
    if (cell_key)
        row->count = u->count;
    add_to(row, u, joules, grams);
    add_to(&out->total, u, joules, grams);
    if (!usage_is_of_kernel(u))
        out->reserved += u->devices * u->held;
    else if (!u->is_footprint && (u->count > 0 || u->run > 0)) /* a running cell has no count */
        add_span(s, u);
}

/* A number that may be left out, then it is 0. */
static bool get(const json_t *o, const char *key, double max, double *ret)
{
    const json_t *v = json_object_get(o, key);
    *ret = json_number_value(v);
    return !v || (json_is_number(v) && *ret >= 0 && *ret <= max);
}

/* A lease may have ended, and been logged, since the snapshot that lists it was written. */
static bool is_current(struct sum *s, const struct usage_entry *u)
{
    if (u->is_footprint)
        return s->q->footprints != NULL;
    if (s->in_snapshot)
        return u->end_us > json_get_int(s->ended, u->kernel, s->recent_us);
    if (u->end_us > s->recent_us)
        json_set_int(s->ended, u->kernel, u->end_us);
    return true;
}

static bool parse_footprint(const json_t *o, struct usage_entry *u)
{
    u->is_footprint = true;
    return u->end_us >= 0 && get(o, "span", (double)u->end_us / 1e6, &u->span) &&
           footprint_from_json(json_object_get(o, "footprint"), &u->footprint);
}

bool usage_parse(const json_t *o, struct usage_entry *ret)
{
    double devices, cores;
    if (!json_is_object(o))
        return false;
    struct usage_entry u = {.end_us = sys_time_parse(json_get_str(o, "end", "")),
                            .cell = json_get_str(o, "cell", NULL),
                            .user = json_get_str(o, "user", ""),
                            .kernel = json_get_str(o, "kernel", ""),
                            .path = json_get_str(o, "path", ""),
                            .count = json_get_int(o, "count", 0),
                            .share = (uint32_t)json_get_int(o, "share", 0),
                            .memory = (uint32_t)json_get_int(o, "memory", 0),
                            .unleased = json_get_bool(o, "unleased", 0),
                            .simulated = json_get_bool(o, "simulated", 0)};
    *ret = u;
    if (json_object_get(o, "footprint"))
        return parse_footprint(o, ret);
    double age = (double)u.end_us / 1e6; /* nothing began before 1970 */
    if (u.end_us < 0 || !get(o, "waited", age, &u.waited) || !get(o, "held", age, &u.held) ||
        !get(o, "run", age, &u.run) || !get(o, "joules", JOULES_MAX, &u.joules) ||
        !get(o, "measured", JOULES_MAX, &u.measured) || !get(o, "devices", COUNT_MAX, &devices) ||
        !get(o, "cores", COUNT_MAX, &cores) || !get(o, "paused", age, &u.paused) ||
        !get(o, "delayed", age, &u.delayed))
        return false;
    u.devices = (uint32_t)devices;
    u.cores = (uint32_t)cores;
    *ret = u;
    return true;
}

static bool add_line(struct sum *s, const char *line, size_t len)
{
    autojson json_t *o = NULL;
    struct usage_entry u;
    if (json_parse(line, len, &o, NULL) < 0 || !usage_parse(o, &u))
        return false;
    if (is_current(s, &u) && u.end_us >= s->q->from_us && (!s->q->to_us || u.end_us < s->q->to_us))
        add_entry(s, &u, json_get_str(o, "end", ""));
    return true;
}

static int read_file(struct sum *s, const struct fs_root *dir, const char *name, struct err *e)
{
    int fd = fs_open(dir, name, O_RDONLY, 0, e);
    FILE *f = fd < 0 ? NULL : fdopen(fd, "r");
    autofree char *line = NULL;
    size_t room = 0;
    ssize_t len;
    if (fd < 0)
        return fd;
    while ((len = getline(&line, &room, f)) >= 0)
        if (*line != '\n' && !add_line(s, line, (size_t)len))
            s->out->unreadable++;
    int r = ferror(f) ? err_errno(e, errno, "%s/%s", dir->path, name) : 0;
    fclose(f);
    return r;
}

static bool is_snapshot(const char *name)
{
    return text_starts_with(name, USAGE_RUNNING_PREFIX);
}

/* Whether the file of a month may have entries of the query. */
static bool wanted(const struct usage_query *q, const char *name)
{
    char from[SYS_TIME_MAX], to[SYS_TIME_MAX];
    if (is_snapshot(name))
        return q->running;
    if (strlen(name) != strlen("2026-01.jsonl") || strcmp(name + 7, ".jsonl") != 0)
        return false;
    return strncmp(name, sys_time_iso(q->from_us, from), 7) >= 0 &&
           (!q->to_us || strncmp(name, sys_time_iso(q->to_us, to), 7) <= 0);
}

static int by_name(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

static int read_all(struct sum *s, const struct fs_root *dir, struct err *e)
{
    char *names[FILES_MAX];
    size_t n = 0;
    struct dirent *entry;
    DIR *d;
    int r = fs_opendir(dir, "", &d, e);
    if (r < 0)
        return r;
    while (n < FILES_MAX && (entry = readdir(d)))
        if (wanted(s->q, entry->d_name))
            names[n++] = xstrdup(entry->d_name);
    closedir(d);
    qsort(names, n, sizeof *names, by_name);
    for (size_t i = 0; i < n; i++) {
        s->in_snapshot = is_snapshot(names[i]); /* these sort last */
        if (r >= 0)
            r = read_file(s, dir, names[i], e);
        if (r == ERR_NOT_FOUND && s->in_snapshot) /* its leases have just ended */
            r = 0;
        free(names[i]);
    }
    return r;
}

static int read_leases(struct sum *s, const char *data, struct err *e)
{
    struct fs_root dir;
    autofree char *path = xasprintf("%s/usage", data);
    int r = fs_root_open(path, &dir, e);
    if (r < 0)
        return r == ERR_NOT_FOUND ? 0 : r; /* nothing was used yet */
    r = read_all(s, &dir, e);
    fs_root_close(&dir);
    return r;
}

static int read_footprints(struct sum *s, const char *data, struct err *e)
{
    struct fs_root dir;
    autofree char *path = xasprintf("%s/usage", data);
    int r = fs_root_open(path, &dir, e);
    if (r >= 0) {
        s->in_snapshot = false;
        r = read_file(s, &dir, basename(USAGE_FOOTPRINTS), e);
        fs_root_close(&dir);
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}

static int by_key(const void *a, const void *b)
{
    const struct usage_row *x = a, *y = b;
    return strcmp(x->key, y->key);
}

static int by_energy(const void *a, const void *b)
{
    const struct usage_row *x = a, *y = b;
    if (x->joules != y->joules)
        return x->joules < y->joules ? 1 : -1;
    return by_key(a, b);
}

/* Most devices first, then most cores. */
static int by_weight(const void *a, const void *b)
{
    const struct usage_row *x = a, *y = b;
    if (x->devices != y->devices)
        return x->devices < y->devices ? 1 : -1;
    if (x->cores != y->cores)
        return x->cores < y->cores ? 1 : -1;
    return by_energy(a, b);
}

int usage_sum(const char *data, const struct usage_query *q, struct usage *ret, struct err *e)
{
    struct sum s = {.q = q, .out = ret};
    *ret = (struct usage){0};
    s.rows = json_object();
    s.kernels = json_object();
    s.ended = json_object();
    s.recent_us = sys.wall_us() - USAGE_RUNNING_S * 1000000LL;
    int r = read_leases(&s, data, e);
    if (r >= 0 && q->footprints)
        r = read_footprints(&s, q->footprints, e);
    ret->culled = ret->reserved; /* so far that of jobs, which have no idle time to cull */
    for (size_t i = 0; i < s.nspans; i++) {
        ret->reserved += s.spans[i].devices * (double)(s.spans[i].last - s.spans[i].first) / 1e6;
        ret->culled += s.spans[i].devices * s.spans[i].culled;
    }
    if (ret->n)
        qsort(ret->rows, ret->n, sizeof *ret->rows,
              q->by == USAGE_DAY    ? by_key
              : q->by == USAGE_CELL ? by_energy
                                    : by_weight);
    json_decref(s.rows);
    json_decref(s.kernels);
    json_decref(s.ended);
    free(s.spans);
    if (r < 0)
        usage_free(ret);
    return r;
}

void usage_free(struct usage *u)
{
    for (size_t i = 0; i < u->n; i++) {
        free(u->rows[i].key);
        free(u->rows[i].cell);
    }
    free(u->rows);
    *u = (struct usage){0};
}
