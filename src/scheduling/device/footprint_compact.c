/* Merges lines of the footprint log; see footprint_log.h.
 *
 * Each level below gives up more detail. It is applied to the older half of the lines and then to
 * all but the newest, until they fit. The last one leaves a line for each user and month. */
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/sys.h"
#include "device/footprint_log.h"

#define EARLIER_CELLS "(earlier cells)"
#define EARLIER_NOTEBOOKS "(earlier notebooks)"
#define KEPT_PART 4 /* the newest lines keep their detail, up to this fraction of the target */

enum detail { DETAIL_USER, DETAIL_NOTEBOOK, DETAIL_CELL, DETAIL_KERNEL };
enum period { PERIOD_MONTH = 7, PERIOD_DAY = 10, PERIOD_HOUR = 13 }; /* characters of a time */

static const struct level {
    enum period period;
    enum detail detail;
} levels[] = {{PERIOD_HOUR, DETAIL_KERNEL},
              {PERIOD_DAY, DETAIL_CELL},
              {PERIOD_DAY, DETAIL_NOTEBOOK},
              {PERIOD_DAY, DETAIL_USER},
              {PERIOD_MONTH, DETAIL_USER}};

struct line {
    struct usage_entry entry;
    size_t bytes; /* 0: not known since it has changed */
};

struct lines {
    json_t *parsed; /* owns the entries' strings */
    struct line *list;
    size_t count;
};

static int by_end(const void *a, const void *b)
{
    const struct line *x = a, *y = b;
    return COMPARE(x->entry.end_us, y->entry.end_us);
}

static void parse_lines(const char *text, size_t length, struct lines *lines)
{
    size_t capacity = 0;
    for (const char *at = text, *end = text + length; at < end;) {
        const char *newline = memchr(at, '\n', (size_t)(end - at));
        const char *next = newline ? newline + 1 : end;
        autojson json_t *object = NULL;
        struct line line = {0};
        int rc = json_parse(at, (size_t)(next - at), &object, NULL);
        at = next;
        if (rc < 0 || !usage_parse(object, &line.entry) || !line.entry.is_footprint)
            continue;
        if (lines->count == capacity) {
            capacity = 2 * capacity + 16;
            lines->list = xrealloc(lines->list, capacity * sizeof *lines->list);
        }
        json_array_append(lines->parsed, object);
        lines->list[lines->count++] = line;
    }
}

static size_t bytes_of(struct line *line)
{
    if (!line->bytes) {
        autofree char *text = usage_format(&line->entry);
        line->bytes = text ? strlen(text) + 1 : 0;
    }
    return line->bytes;
}

/* How many of the oldest lines must go for the others to fit. */
static size_t count_excess(struct lines *lines, size_t limit)
{
    size_t bytes = 0, i = lines->count;
    while (i > 0 && (bytes += bytes_of(&lines->list[i - 1])) <= limit)
        i--;
    return i;
}

static void drop_detail(struct usage_entry *entry, enum detail detail)
{
    if (detail < DETAIL_KERNEL)
        entry->kernel = "";
    if (detail < DETAIL_CELL && entry->count) {
        entry->cell = EARLIER_CELLS;
        entry->count = 0;
    }
    if (detail < DETAIL_NOTEBOOK) {
        entry->path = EARLIER_NOTEBOOKS;
        entry->cell = NULL;
    }
}

static char *group_key(const struct usage_entry *entry, enum period period)
{
    char end[SYS_TIME_MAX];
    autofree char *cell = usage_cell_key(entry);
    return xasprintf("%.*s %zu:%s %zu:%s %s", (int)period, sys_time_iso(entry->end_us, end),
                     strlen(entry->user), entry->user, strlen(entry->kernel), entry->kernel, cell);
}

static int64_t start_of(const struct usage_entry *entry)
{
    return entry->end_us - (int64_t)(entry->span * 1e6);
}

static void merge_into(struct usage_entry *total, const struct usage_entry *later)
{
    int64_t start_us = MAX(0, MIN(start_of(total), start_of(later)));
    total->end_us = later->end_us;
    int64_t seconds = (later->end_us - start_us) / 1000000; /* exact in the log's digits */
    total->span = (double)seconds;
    total->count = later->count;
    footprint_sum(&total->footprint, &later->footprint);
}

static void merge_oldest(struct lines *lines, size_t count, struct level level)
{
    autojson json_t *groups = json_object(); /* key: the index of its total */
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        struct line line = {.entry = lines->list[i].entry};
        drop_detail(&line.entry, level.detail);
        autofree char *key = group_key(&line.entry, level.period);
        int64_t index = json_get_int(groups, key, -1);
        if (index >= 0) {
            merge_into(&lines->list[index].entry, &line.entry);
        } else {
            json_set_int(groups, key, (json_int_t)kept);
            lines->list[kept++] = line;
        }
    }
    memmove(lines->list + kept, lines->list + count, (lines->count - count) * sizeof *lines->list);
    lines->count -= count - kept;
    qsort(lines->list, lines->count, sizeof *lines->list, by_end);
}

int footprint_compact(const char *text, size_t length, size_t target, struct buf *out)
{
    struct lines lines = {.parsed = json_array()};
    int rc = 0;
    parse_lines(text, length, &lines);
    if (lines.count)
        qsort(lines.list, lines.count, sizeof *lines.list, by_end);
    for (size_t step = 0; step < 2 * COUNTOF(levels) && count_excess(&lines, target); step++) {
        size_t old = count_excess(&lines, target / KEPT_PART);
        merge_oldest(&lines, step % 2 ? old : old / 2, levels[step / 2]);
    }
    for (size_t i = 0; i < lines.count && rc >= 0; i++) {
        autofree char *line = usage_format(&lines.list[i].entry);
        rc = line ? buf_printf(out, "%s\n", line) : 0;
    }
    free(lines.list);
    json_decref(lines.parsed);
    return rc;
}
