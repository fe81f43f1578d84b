#include "impact/analysis/recording.h"

#include <dirent.h>
#include <errno.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/number.h"
#include "impact/trace/hash.h"

/* Where a function's or sample's record is in the file, and its index in the recording. */
struct place {
    uint32_t offset, index;
};

static bool is_valid_function(const struct trace_function *f)
{
    const char *end = (const char *)f + f->record.size;
    const char *name_end = memchr(f->text, 0, (size_t)(end - f->text));
    return name_end && memchr(name_end + 1, 0, (size_t)(end - name_end - 1));
}

static bool is_valid_record(const void *at, size_t available, size_t channel_count)
{
    const struct trace_record *record = at;
    const struct trace_channel *c = at;
    const struct trace_transfer *t = at;
    const struct trace_sample *s = at;
    if (available < sizeof *record || record->size > available || record->size % TRACE_ALIGN)
        return false;
    switch (record->type) {
    case TRACE_FUNCTION:
        return record->size > sizeof(struct trace_function) && is_valid_function(at);
    case TRACE_CHANNEL:
        return record->size > sizeof *c && c->kind < TRACE_KIND_COUNT &&
               c->direction <= TRACE_RECEIVE && memchr(c->label, 0, record->size - sizeof *c);
    case TRACE_TRANSFER:
        return record->size == sizeof *t && t->channel < channel_count &&
               t->state < TRACE_STATE_COUNT && t->begin <= t->end;
    case TRACE_CALL:
        return record->size == sizeof(struct trace_call);
    case TRACE_HOST:
        return record->size > sizeof *record &&
               memchr(((const struct trace_host *)at)->name, 0, record->size - sizeof *record);
    case TRACE_SAMPLE:
        return record->size >= sizeof *s && s->kind < TRACE_SAMPLE_KIND_COUNT &&
               s->digest_count <= (record->size - sizeof *s) / sizeof *s->digests;
    default:
        return false;
    }
}

/* `index` is an open-addressing table of function numbers plus one. Returns the number. */
static uint32_t merge_function(struct recording *r, const struct trace_function *f, uint32_t *index,
                               size_t mask)
{
    const char *file = strchr(f->text, 0) + 1;
    uint64_t last = f->depth ? TRACE_NEVER : f->last;
    size_t i = trace_hash_bytes(f->line, f->text, f->record.size - sizeof *f) & mask;
    for (; index[i]; i = (i + 1) & mask) {
        struct recorded_function *known = &r->functions[index[i] - 1];
        if (known->line == f->line && !strcmp(known->name, f->text) && !strcmp(known->file, file)) {
            known->first = f->first < known->first ? f->first : known->first;
            known->last = last > known->last ? last : known->last;
            return index[i] - 1;
        }
    }
    r->functions[r->function_count++] = (struct recorded_function){
        f->text, file, f->first, last, f->line, f->in_binary != 0, false};
    index[i] = (uint32_t)r->function_count;
    return index[i] - 1;
}

static int compare_offset(const void *a, const void *b)
{
    return COMPARE(((const struct place *)a)->offset, ((const struct place *)b)->offset);
}

static const struct place *find_place(const struct place *places, size_t count, uint32_t offset)
{
    return bsearch(&(struct place){.offset = offset}, places, count, sizeof *places,
                   compare_offset);
}

/* A call that names no earlier record is ignored: its thread may have raced with a restart of the
 * recording. Unrecorded code is UINT32_MAX until the functions have been counted. */
static void add_call(struct recording *r, const struct trace_call *call, const struct place *places,
                     size_t place_count)
{
    const struct place *caller = find_place(places, place_count, call->ends.caller);
    struct recorded_call c = {caller ? caller->index : UINT32_MAX, call->ends.callee, call->first,
                              call->last};
    if (call->ends.is_channel) {
        if (caller && c.callee < r->channel_count)
            r->uses[r->use_count++] = c;
        return;
    }
    const struct place *callee = find_place(places, place_count, call->ends.callee);
    if (callee && (caller || !call->ends.caller)) {
        c.callee = callee->index;
        r->calls[r->call_count++] = c;
    }
}

/* Likewise ignores a sample that names no function, or a return that names no entry. */
static void add_sample(struct recording *r, const struct trace_sample *sample,
                       const struct place *function, struct place *sample_places)
{
    const struct place *call = find_place(sample_places, r->sample_count, sample->call);
    if (call && r->samples[call->index].kind != TRACE_SAMPLE_ARGUMENTS)
        call = NULL;
    if (!function || (!call && sample->kind != TRACE_SAMPLE_ARGUMENTS))
        return;
    r->samples[r->sample_count] = (struct recorded_sample){
        sample->time, sample->digests,     function->index, call ? call->index : UINT32_MAX,
        sample->kind, sample->digest_count};
    sample_places[r->sample_count] =
        (struct place){(uint32_t)((const char *)sample - r->bytes.data), (uint32_t)r->sample_count};
    r->sample_count++;
}

static int compare_ends(const void *left, const void *right)
{
    const struct recorded_call *a = left, *b = right;
    if (a->caller != b->caller)
        return COMPARE(a->caller, b->caller);
    return a->callee != b->callee ? COMPARE(a->callee, b->callee) : COMPARE(a->first, b->first);
}

static int compare_first(const void *left, const void *right)
{
    const struct recorded_call *a = left, *b = right;
    return a->first != b->first ? COMPARE(a->first, b->first) : compare_ends(a, b);
}

/* Threads may have their own records of a function, and so of a call. */
static void merge_calls(struct recording *r)
{
    size_t kept = 0;
    qsort(r->calls, r->call_count, sizeof *r->calls, compare_ends);
    for (size_t i = 0; i < r->call_count; i++) {
        struct recorded_call c = r->calls[i];
        bool is_entry = c.caller == UINT32_MAX;
        if (r->functions[c.callee].last == TRACE_NEVER &&
            (is_entry || r->functions[c.caller].last == TRACE_NEVER))
            c.last = TRACE_NEVER;
        c.caller = is_entry ? (uint32_t)r->function_count : c.caller;
        struct recorded_call *same = kept ? &r->calls[kept - 1] : NULL;
        if (same && same->caller == c.caller && same->callee == c.callee)
            same->last = c.last > same->last ? c.last : same->last;
        else
            r->calls[kept++] = c;
    }
    r->call_count = kept;
    qsort(r->calls, r->call_count, sizeof *r->calls, compare_first);
}

/* Returns the offset after the last valid record. */
static size_t read_records(struct recording *r, size_t length)
{
    size_t counts[TRACE_TYPE_COUNT] = {0}, end = sizeof r->header, slots = 1, place_count = 0;
    while (is_valid_record(r->bytes.data + end, length - end, counts[TRACE_CHANNEL])) {
        const struct trace_record *record = (const void *)(r->bytes.data + end);
        counts[record->type]++;
        end += record->size;
    }
    while (slots <= 2 * counts[TRACE_FUNCTION])
        slots *= 2;
    autofree uint32_t *index = xcalloc(slots, sizeof *index);
    autofree struct place *places = xcalloc(counts[TRACE_FUNCTION] + 1, sizeof *places);
    autofree struct place *sample_places = xcalloc(counts[TRACE_SAMPLE] + 1, sizeof *sample_places);
    r->samples = xcalloc(counts[TRACE_SAMPLE] + 1, sizeof *r->samples);
    r->calls = xcalloc(counts[TRACE_CALL] + 1, sizeof *r->calls);
    r->uses = xcalloc(counts[TRACE_CALL] + 1, sizeof *r->uses);
    r->functions = xcalloc(counts[TRACE_FUNCTION] + 1, sizeof *r->functions);
    r->channels = xcalloc(counts[TRACE_CHANNEL] + 1, sizeof *r->channels);
    r->transfers = xcalloc(counts[TRACE_TRANSFER] + 1, sizeof *r->transfers);
    for (size_t at = sizeof r->header; at < end;) {
        const void *data = r->bytes.data + at;
        const struct trace_record *record = data;
        const struct trace_sample *sample = data;
        if (record->type == TRACE_FUNCTION)
            places[place_count++] =
                (struct place){(uint32_t)at, merge_function(r, data, index, slots - 1)};
        else if (record->type == TRACE_CALL)
            add_call(r, data, places, place_count);
        else if (record->type == TRACE_SAMPLE)
            add_sample(r, sample, find_place(places, place_count, sample->function), sample_places);
        else if (record->type == TRACE_HOST)
            r->host_name = ((const struct trace_host *)data)->name;
        else if (record->type == TRACE_CHANNEL)
            r->channels[r->channel_count++] = data;
        else
            r->transfers[r->transfer_count++] = data;
        at += record->size;
    }
    merge_calls(r);
    for (size_t i = 0; i < r->sample_count; i++)
        if (r->samples[i].call == UINT32_MAX)
            r->samples[i].call = (uint32_t)r->sample_count;
    return end;
}

/* Records are appended in order of these times. */
static uint64_t last_append_time(const struct recording *r)
{
    uint64_t function = r->function_count ? r->functions[r->function_count - 1].first : 0;
    uint64_t transfer = r->transfer_count ? r->transfers[r->transfer_count - 1]->begin : 0;
    uint64_t latest = function > transfer ? function : transfer;
    return latest > r->header.started ? latest : r->header.started;
}

int recording_parse(struct buf *bytes, struct recording *ret, struct err *e)
{
    struct recording r = {.bytes = *bytes, .host_name = ""};
    buf_init(bytes, bytes->max);
    /* The magic number is written last. */
    if (r.bytes.len < sizeof r.header || !*r.bytes.data) {
        recording_free(&r);
        return err_set(e, ERR_GONE, "the header is incomplete");
    }
    memcpy(&r.header, r.bytes.data, sizeof r.header);
    if (!memcmp(r.header.magic, TRACE_MAGIC, sizeof r.header.magic))
        r.version = 3;
    else if (!memcmp(r.header.magic, TRACE_MAGIC_2, sizeof r.header.magic))
        r.version = 2;
    else if (!memcmp(r.header.magic, TRACE_MAGIC_1, sizeof r.header.magic))
        r.version = 1;
    if (!r.version || r.header.length < sizeof r.header) {
        recording_free(&r);
        return err_set(e, ERR_PARSE, "not a trace file of this version of REITOS");
    }
    r.header.command[sizeof r.header.command - 1] = 0;
    size_t end = read_records(&r, r.header.length < r.bytes.len ? r.header.length : r.bytes.len);
    r.lost_after = end < r.header.length ? last_append_time(&r) : r.header.overflow;
    *ret = r;
    return 0;
}

void recording_free(struct recording *r)
{
    buf_free(&r->bytes);
    free(r->functions);
    free(r->channels);
    free(r->transfers);
    free(r->calls);
    free(r->uses);
    free(r->samples);
}

const char *recording_partial_reason(const struct recording *r)
{
    if (r->lost_after != r->header.overflow)
        return "its trace file is truncated or damaged";
    if (r->lost_after != TRACE_NEVER)
        return "its trace file could not grow";
    return r->header.finished == TRACE_NEVER ? "it was killed or is still running" : NULL;
}

static void raise_to(uint64_t *latest, uint64_t tick, uint64_t limit)
{
    if (tick <= limit && tick > *latest)
        *latest = tick;
}

uint64_t recording_tick_before(const struct recording *r, uint64_t time)
{
    uint64_t latest = 0;
    for (size_t i = 0; i < r->function_count; i++)
        raise_to(&latest, r->functions[i].first, time);
    for (size_t i = 0; i < r->transfer_count; i++) {
        const struct trace_transfer *t = r->transfers[i];
        raise_to(&latest, t->end, time);
        if (r->channels[t->channel]->kind != TRACE_START) /* those may be backdated */
            raise_to(&latest, t->begin, time);
    }
    return latest;
}

static int load_file(const char *folder, const char *name, struct recordings *all, struct err *e)
{
    autofree char *path = xasprintf("%s/%s", folder, name);
    autobuf struct buf bytes = BUF_INIT(TRACE_FILE_MAX);
    int rc = fs_read_path(path, TRACE_FILE_MAX, &bytes, e);
    if (rc < 0)
        return rc;
    ARRAY_RESERVE(all->items, all->count);
    rc = recording_parse(&bytes, &all->items[all->count], e);
    if (rc < 0 && rc != ERR_GONE)
        return err_wrap(e, "%s", path);
    if (rc == ERR_GONE)
        all->skipped++;
    else
        all->count++;
    return 0;
}

static int compare_start(const void *left, const void *right)
{
    const struct trace_header *a = &((const struct recording *)left)->header;
    const struct trace_header *b = &((const struct recording *)right)->header;
    return a->boot != b->boot ? COMPARE(a->boot, b->boot) : COMPARE(a->started, b->started);
}

void recordings_sort(struct recordings *all)
{
    qsort(all->items, all->count, sizeof *all->items, compare_start);
    for (size_t i = 0, host = 0; i < all->count; i++) {
        host += i && all->items[i].header.boot != all->items[i - 1].header.boot;
        all->items[i].host = host;
    }
}

size_t recordings_host_count(const struct recordings *all)
{
    return all->count ? all->items[all->count - 1].host + 1 : 0;
}

/* Version 1 does not say which channels and files other hosts can share. */
static int check_versions(const char *folder, const struct recordings *all, struct err *e)
{
    for (size_t i = 0; i < all->count; i++)
        if (all->items[i].version == 1 && recordings_host_count(all) > 1)
            return err_set(e, ERR_UNSUPPORTED,
                           "%s mixes traces of several hosts or boots, which needs traces of this "
                           "version of REITOS; record them again, or use one folder for each",
                           folder);
    return 0;
}

int recordings_load(const char *folder, struct recordings *ret, struct err *e)
{
    struct recordings all = {0};
    DIR *dir = opendir(folder);
    if (!dir)
        return err_errno(e, errno, "cannot open the trace folder %s", folder);
    int rc = 0;
    for (const struct dirent *entry; rc == 0 && (entry = readdir(dir));) {
        const char *suffix = strrchr(entry->d_name, '.');
        if (*entry->d_name != '.' && suffix && !strcmp(suffix, TRACE_SUFFIX))
            rc = load_file(folder, entry->d_name, &all, e);
    }
    closedir(dir);
    if (rc == 0 && all.count) {
        recordings_sort(&all);
        rc = check_versions(folder, &all, e);
    }
    if (rc < 0 || !all.count) {
        recordings_free(&all);
        return rc < 0 ? rc
                      : err_set(e, ERR_NOT_FOUND,
                                "%s holds no trace; record one with `reitos trace`. Statically "
                                "linked programs cannot be traced",
                                folder);
    }
    *ret = all;
    return 0;
}

void recordings_free(struct recordings *all)
{
    for (size_t i = 0; i < all->count; i++)
        recording_free(&all->items[i]);
    free(all->items);
    *all = (struct recordings){0};
}
