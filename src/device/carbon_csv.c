#include "device/carbon_csv.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/fs.h"
#include "base/table.h"
#include "base/text.h"
#include "base/timestamp.h"
#include "device/carbon.h"

#define TIME_NAMES "hour|time|date|datetime|timestamp"
#define INTENSITY_UNITS "g|g/kWh|gCO2/kWh|gCO2e/kWh|gCO2eq/kWh|gCO\u2082/kWh|gCO\u2082eq/kWh"
#define DAY_US 86400000000LL

struct layout {
    int time, value;
    int time_of_day; /* -1 unless `time` holds only the date */
};

static bool is_time(const char *text)
{
    return timestamp_parse(text, DATE_DAY_FIRST) >= 0 ||
           timestamp_parse(text, DATE_MONTH_FIRST) >= 0;
}

static bool is_time_name(const char *name)
{
    return text_is_one_of(name, strcspn(name, " _.-("), TIME_NAMES);
}

static bool is_number(const char *text)
{
    return isdigit((unsigned char)*text) && !strchr(text, ':') && !is_time(text);
}

static int score_header(const struct table *t)
{
    bool has_time = false, has_number = false;
    bool named = false, time_below = false, number_below = false;
    if (table_column_count(t) < 2)
        return 0;
    for (int i = 0; i < table_column_count(t); i++) {
        const char *name = table_column_name(t, i), *below = table_text(t, i);
        named |= is_time_name(name);
        has_time |= is_time(name);
        has_number |= is_number(name);
        time_below |= is_time(below);
        number_below |= is_number(below);
    }
    if (has_time)
        return has_number; /* a data row, which is the best choice if there is no header */
    /* The name outweighs the data, because a row of units may be in between. */
    return 1 + (named ? 3 : 0) + (time_below && number_below ? 2 : 0);
}

/* Prefers a column in UTC to one that may be in local time. */
static int find_time_column(const struct table *t)
{
    int best = 0, best_score = 0;
    for (int i = 0; i < table_column_count(t); i++) {
        const char *name = table_column_name(t, i);
        int score = is_time(table_text(t, i)) ? 2 + !!strcasestr(name, "utc") : is_time_name(name);
        if (score > best_score) {
            best = i;
            best_score = score;
        }
    }
    return best;
}

static int find_time_of_day_column(const struct table *t, int date)
{
    const char *first = table_text(t, date);
    if (strchr(first, ':') || !first[strspn(first, "0123456789")])
        return -1;
    for (int i = 0; i < table_column_count(t); i++)
        if (i != date && table_find_column(t, "hour|time|hour utc|time utc", i) == i)
            return i;
    return -1;
}

/* Rates a column as the source of values; `wanted` is the name that the user gave, or NULL. */
static int score_value_column(const struct table *t, int column, const char *wanted)
{
    const char *name = table_column_name(t, column), *first = table_text(t, column);
    if (wanted)
        return !strcasecmp(name, wanted) ? 2 : table_find_column(t, wanted, column) == column;
    if (!*name) /* the index that pandas and R write, or a trailing separator */
        return table_column_count(t) == 2;
    bool is_label = isalpha((unsigned char)*first) && !table_is_missing(t, column);
    return is_label || is_time(first) ? 1 : 2;
}

static int find_value_column(const struct table *t, const char *wanted, struct layout *layout,
                             struct err *e)
{
    autobuf struct buf names = BUF_INIT(2 * TABLE_ROW_MAX);
    int best_score = 0, matches = 0;
    for (int i = 0; i < table_column_count(t); i++) {
        if (i == layout->time || i == layout->time_of_day)
            continue;
        int score = score_value_column(t, i, wanted);
        if (score > best_score) {
            layout->value = i;
            best_score = score;
            matches = 0;
        }
        matches += score && score == best_score;
        buf_add(&names, "%s%s", names.len ? ", " : "", table_column_name(t, i));
    }
    if (matches == 1)
        return 0;
    if (!names.len)
        return table_error(t, e, "the header needs a time column and a carbon intensity column");
    if (wanted && matches)
        return table_error(t, e, "column %.40s appears more than once", wanted);
    return table_error(t, e, "%s%.40s; write FILE:COLUMN with one of %s",
                       wanted ? "there is no column " : "there are several columns",
                       wanted ? wanted : "", buf_str(&names));
}

static int read_time(struct table *t, const struct layout *layout, int64_t *ret, struct err *e)
{
    int rc = table_time(t, layout->time, ret, e);
    if (rc < 0 || layout->time_of_day < 0)
        return rc;
    const char *text = table_text(t, layout->time_of_day);
    /* The second day of the epoch leaves room for a UTC offset. */
    autofree char *full = xasprintf("1970-01-02 %s%s", text, strchr(text, ':') ? "" : ":00");
    int64_t us = timestamp_parse(full, DATE_DAY_FIRST);
    if (us < 0 || *ret + us < DAY_US)
        return table_field_error(t, layout->time_of_day, "is not a time of day such as 23:00", e);
    *ret += us - DAY_US;
    return 0;
}

static int read_sample(struct table *t, const struct layout *layout, struct buf *out, struct err *e)
{
    struct carbon_sample sample;
    long double grams;
    int rc = read_time(t, layout, &sample.time_us, e);
    if (rc < 0 || table_is_missing(t, layout->value))
        return rc;
    rc = table_number(t, layout->value, &grams, e);
    if (rc < 0)
        return rc;
    if (grams < 0 || grams > CARBON_GRAMS_MAX)
        return table_field_error(t, layout->value, "is not a number from 0 to 100000 g/kWh", e);
    sample.grams = (double)grams;
    return buf_append(out, &sample, sizeof sample) < 0 ? table_error(t, e, "too many rows") : 0;
}

static int read_samples(struct table *t, const char *column, struct buf *out, struct err *e)
{
    struct layout layout = {.time = find_time_column(t)};
    layout.time_of_day = find_time_of_day_column(t, layout.time);
    int rc = find_value_column(t, column, &layout, e);
    if (rc < 0)
        return rc;
    table_declare_numeric(t, layout.value, INTENSITY_UNITS);
    if (is_time(table_column_name(t, layout.time)))
        table_include_header(t);
    while (rc == 0 && (rc = table_next(t, e)) > 0)
        rc = read_sample(t, &layout, out, e);
    return rc;
}

int carbon_csv_read(const char *path, const char *column, struct buf *out, struct err *e)
{
    autobuf struct buf text = BUF_INIT(CARBON_FILE_MAX);
    struct table *t = NULL;
    int rc = fs_read_path(path, CARBON_FILE_MAX, &text, e);
    if (rc == 0)
        rc = table_open(path, buf_str(&text), text.len, score_header, &t, e);
    if (rc == 0)
        rc = read_samples(t, column, out, e);
    table_close(t);
    return rc;
}
