/* Answers of services that tell what the grid emits, as the file that carbon_open() reads. */
#include <string.h>

#include "base/alloc.h"
#include "base/formats/json.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "device/carbon.h"

#define KEEP_US (62 * 86400000000LL)
#define HEADER "time_utc,g_per_kwh,basis\n"
#define TIME_CHARS 16 /* 2026-01-31T23:30 */

bool carbon_is_url(const char *source)
{
    return text_starts_with(source, "http://") || text_starts_with(source, "https://");
}

char *carbon_file(const char *source, const char *data)
{
    return carbon_is_url(source) ? xasprintf("%s/carbon.csv", data) : xstrdup(source);
}

struct row {
    char time[TIME_CHARS + 1];
    double grams;
    bool is_forecast; /* or an estimate of the service */
};

struct rows {
    struct row *items;
    size_t n;
};

/* Electricity Maps: {"datetime", "carbonIntensity"}. Great Britain: {"from", "intensity":
 * {"forecast", "actual"}}, where the latter is null until the half-hour is over. */
static const json_t *grams_of(const json_t *o)
{
    const json_t *v = json_object_get(o, "carbonIntensity"), *i = json_object_get(o, "intensity");
    if (!json_is_number(v))
        v = json_object_get(i, "actual");
    return json_is_number(v) ? v : json_object_get(i, "forecast");
}

static void find_rows(const json_t *v, bool in_forecast, struct rows *r)
{
    const char *key;
    const json_t *item, *grams = grams_of(v);
    size_t i;
    const char *time = json_get_str(v, "datetime", json_get_str(v, "from", ""));
    size_t len = strlen(time);
    if (len > TIME_CHARS && time[len - 1] == 'Z' && json_is_number(grams) &&
        json_number_value(grams) >= 0) {
        r->items = xrealloc(r->items, (r->n + 1) * sizeof *r->items);
        struct row *row = &r->items[r->n++];
        snprintf(row->time, sizeof row->time, "%s", time);
        row->grams = json_number_value(grams);
        row->is_forecast = in_forecast || json_get_bool(v, "isEstimated", 0) ||
                           grams == json_object_get(json_object_get(v, "intensity"), "forecast");
        r->n -= sys_time_parse(row->time) < 0;
        return;
    }
    if (json_is_array(v))
        json_array_foreach(v, i, item) find_rows(item, in_forecast, r);
    else
        json_object_foreach((json_t *)v, key, item)
            find_rows(item, in_forecast || !strcmp(key, "forecast"), r);
}

static int by_time(const void *a, const void *b)
{
    return strcmp(((const struct row *)a)->time, ((const struct row *)b)->time);
}

/* Lines of the file before from `from` on, and before `to`. */
static void add_old(const char *before, const char *from, const char *to, struct buf *out)
{
    bool has_basis = text_starts_with(before, HEADER); /* earlier releases had none */
    for (const char *line = before + strcspn(before, "\n"); *line; line += strcspn(line, "\n")) {
        line++;
        if (strncmp(line, from, TIME_CHARS) >= 0 && strncmp(line, to, TIME_CHARS) < 0)
            buf_add(out, "%.*s%s\n", (int)strcspn(line, "\n"), line,
                    has_basis ? "" : ",unlabelled");
    }
}

int carbon_merge(const char *before, const char *answer, size_t len, struct buf *out, struct err *e)
{
    autojson json_t *v = NULL;
    struct rows r = {0};
    char oldest[SYS_TIME_MAX];
    int rc = json_parse(answer, len, &v, e);
    if (rc < 0)
        return rc;
    find_rows(v, false, &r);
    autofree struct row *rows = r.items;
    if (!r.n)
        return err_set(e, ERR_PARSE,
                       "unrecognized response: expected \"datetime\" with \"carbonIntensity\", or "
                       "\"from\" with \"intensity\"");
    qsort(r.items, r.n, sizeof *r.items, by_time);
    int64_t first = sys_time_parse(r.items[0].time);
    sys_time_iso(first > KEEP_US ? first - KEEP_US : 0, oldest);
    buf_add(out, HEADER);
    add_old(before, oldest, r.items[0].time, out);
    for (size_t i = 0; i < r.n; i++)
        if (i == 0 || strcmp(r.items[i].time, r.items[i - 1].time) != 0)
            buf_add(out, "%s,%.6g,%s\n", r.items[i].time, r.items[i].grams,
                    r.items[i].is_forecast ? "forecast" : "actual");
    return 0;
}
