#include "device/carbon_csv.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/formats/json.h"
#include "base/formats/number.h"
#include "base/formats/table.h"
#include "base/formats/text.h"
#include "base/formats/timestamp.h"
#include "device/carbon_unit.h"

#define TIME_NAMES "hour|time|date|datetime|timestamp"
#define INTENSITY_UNITS "g|g/kWh|gCO2/kWh|gCO2e/kWh|gCO2eq/kWh|gCO\u2082/kWh|gCO\u2082eq/kWh"
#define ZONES_SHOWN 12
#define HOUR_US 3600000000LL
#define DAY_US (24 * HOUR_US)
#define HOUR_ENDING "hour ending|he"

struct layout {
    int time, value;
    int time_of_day;       /* -1 unless `time` holds only the date */
    int zone, unit, basis; /* -1 if there is no such column */
    char *wanted_zone;
    bool is_forecast, is_hour_ending; /* according to the columns' names */
    double factor;                    /* from the unit in the header to g/kWh; 0 if it names none */
};

static bool is_time(const char *text)
{
    return timestamp_parse(text, DATE_DAY_FIRST) >= 0 ||
           timestamp_parse(text, DATE_MONTH_FIRST) >= 0 || timestamp_parse_serial(text) >= 0;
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

/* Prefers a column in UTC to one that may be in local time, and one with an offset to a date. */
static int score_time_column(const char *name, const char *first)
{
    const char *clock = strchr(first, ':');
    if (!is_time(first))
        return is_time_name(name);
    if (strcasestr(name, "utc"))
        return 4;
    bool is_record_time = strcasestr(name, "updated") || strcasestr(name, "created");
    return clock && strpbrk(clock, "+-Z") && !is_record_time ? 3 : 2;
}

static int find_time_column(const struct table *t)
{
    int best = 0, best_score = 0;
    for (int i = 0; i < table_column_count(t); i++) {
        int score = score_time_column(table_column_name(t, i), table_text(t, i));
        if (score > best_score) {
            best = i;
            best_score = score;
        }
    }
    return best;
}

/* Returns microseconds since midnight UTC plus one day, which leaves room for an offset; or -1. */
static int64_t parse_time_of_day(const char *text)
{
    autofree char *full = xasprintf("1970-01-02 %s%s", text, strchr(text, ':') ? "" : ":00");
    return timestamp_parse(full, DATE_DAY_FIRST);
}

static bool is_time_of_day(const char *text)
{
    return strchr(text, ':') && parse_time_of_day(text) >= 0;
}

static int find_time_of_day_column(const struct table *t, int date)
{
    const char *first = table_text(t, date);
    bool is_unix_time = !first[strspn(first, "0123456789")] && timestamp_parse_serial(first) < 0;
    if (strchr(first, ':') || is_unix_time)
        return -1;
    for (int i = 0; i < table_column_count(t); i++)
        if (i != date && table_find_column(t, "hour|time|hour utc|time utc|" HOUR_ENDING, i) == i)
            return i;
    for (int i = 0; i < table_column_count(t); i++)
        if (is_time_of_day(table_text(t, i)) &&
            table_find_column(t, "end|end time|to|ende|bis|fin", i) != i)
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
    if (is_label || is_time(first) || is_time_of_day(first))
        return 1;
    bool names_intensity = strcasestr(name, "intensity") || strcasestr(name, "/kWh");
    return names_intensity && carbon_unit_factor(name) >= 0 ? 3 : 2;
}

static int find_value_column(const struct table *t, const char *wanted, struct layout *layout,
                             struct err *e)
{
    autobuf struct buf names = BUF_INIT(2 * TABLE_ROW_MAX);
    int best_score = 0, matches = 0;
    for (int i = 0; i < table_column_count(t); i++) {
        if (i == layout->time || i == layout->time_of_day || i == layout->zone ||
            i == layout->unit || i == layout->basis)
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
    int64_t us = parse_time_of_day(table_text(t, layout->time_of_day));
    if (us < 0 || *ret + us < DAY_US)
        return table_field_error(t, layout->time_of_day, "is not a time of day such as 23:00", e);
    *ret += us - DAY_US;
    return 0;
}

/* ---- Zones ---- */

/* The most specific name comes first. */
static int find_zone_column(const struct table *t)
{
    static const char *const names[] = {
        "zone id|zone key|zone code", "zone|zone name|bidding zone|grid zone|price area",
        "region|short name|region name|region code|ba|balancing authority|respondent",
        "region id|area|area name|area code|map code|grid|location|state",
        "country code|iso code|country|country name|entity"};
    for (size_t i = 0; i < COUNTOF(names); i++) {
        int column = table_find_column(t, names[i], 0);
        if (column >= 0 && table_column_count(t) > 2)
            return column;
    }
    return -1;
}

/* Returns the column's name, borrowed from `selection`, or NULL. */
static const char *split_selection(const struct table *t, const char *selection,
                                   struct layout *layout)
{
    if (!selection || layout->zone < 0 || table_find_column(t, selection, 0) >= 0)
        return selection;
    const char *colon = strchr(selection, ':');
    layout->wanted_zone = xstrndup(selection, strcspn(selection, ":"));
    return colon ? colon + 1 : NULL;
}

/* Notes the row's zone in the set `zones`. Returns whether the row is selected. */
static bool select_zone(const struct table *t, const struct layout *layout, json_t *zones)
{
    const char *zone = table_text(t, layout->zone);
    if (*zone && json_object_size(zones) <= ZONES_SHOWN)
        json_object_set_new_nocheck(zones, zone, json_true());
    return !layout->wanted_zone || !strcasecmp(zone, layout->wanted_zone);
}

static int check_zones(const char *name, const struct layout *layout, json_t *zones, bool found,
                       struct err *e)
{
    autobuf struct buf names = BUF_INIT(BUF_DEFAULT_MAX);
    const char *zone;
    json_t *unused;
    if (layout->wanted_zone ? found : json_object_size(zones) < 2)
        return 0;
    json_object_foreach(zones, zone, unused) buf_add(&names, "%s%.*s", names.len ? ", " : "",
                                                     text_excerpt_length(zone, strlen(zone)), zone);
    const char *more = json_object_size(zones) > ZONES_SHOWN ? ", ..." : "";
    if (layout->wanted_zone)
        return err_set(
            e, ERR_PARSE,
            "%s: there is no column, or zone with values, named %.40s; the zones are %s%s", name,
            layout->wanted_zone, buf_str(&names), more);
    return err_set(
        e, ERR_PARSE,
        "%s: the file holds several zones; write FILE:ZONE or FILE:ZONE:COLUMN with one of %s%s",
        name, buf_str(&names), more);
}

static int compare_samples(const void *left, const void *right)
{
    const struct carbon_sample *a = left, *b = right;
    if (a->time_us != b->time_us)
        return COMPARE(a->time_us, b->time_us);
    return COMPARE(a->grams, b->grams);
}

/* Finds series that no known column tells apart. A few repeated times are normal, as when clocks
 * go back. */
static int check_one_series(const char *name, struct carbon_sample *samples, size_t count,
                            struct err *e)
{
    size_t conflicts = 0;
    qsort(samples, count, sizeof *samples, compare_samples);
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && samples[end].time_us == samples[first].time_us)
            end++;
        if (samples[first].grams != samples[end - 1].grams)
            conflicts += end - first - 1;
    }
    if (conflicts < 2 || 4 * conflicts < count)
        return 0;
    return err_set(e, ERR_PARSE,
                   "%s: many times have several values, as in a file with several zones; keep one "
                   "series, or name the column that tells them apart \"zone\" or \"hour\"",
                   name);
}

/* ---- Values ---- */

#define UNKNOWN_UNIT "is not a unit of carbon intensity such as g/kWh, kg/MWh or lb/MWh"

/* Sets *has_unit if the file states the unit of this row. */
static int read_sample(struct table *t, const struct layout *layout, bool *has_unit,
                       struct buf *out, struct err *e)
{
    struct carbon_sample sample;
    long double grams;
    int rc = read_time(t, layout, &sample.time_us, e);
    if (rc < 0 || table_is_missing(t, layout->value))
        return rc;
    rc = table_number(t, layout->value, &grams, e);
    if (rc < 0)
        return rc;
    double factor = layout->factor;
    if (!table_is_missing(t, layout->unit) &&
        (factor = carbon_unit_factor(table_text(t, layout->unit))) <= 0)
        return table_field_error(t, layout->unit, UNKNOWN_UNIT, e);
    *has_unit |= factor > 0;
    grams *= factor > 0 ? factor : 1;
    if (grams < 0 || grams > CARBON_GRAMS_MAX)
        return table_field_error(t, layout->value, "is not a number from 0 to 100000 g/kWh", e);
    sample.grams = (double)grams;
    const char *basis = table_text(t, layout->basis);
    sample.is_forecast =
        layout->is_forecast || text_is_one_of(basis, strlen(basis), "forecast|true");
    return buf_append(out, &sample, sizeof sample) < 0 ? table_error(t, e, "too many rows") : 0;
}

/* No grid stays below 2 g/kWh, and none exceeds 2 kg/kWh. */
static int check_magnitude(const char *name, const struct carbon_sample *samples, size_t count,
                           struct err *e)
{
    bool has_fraction = false;
    for (size_t i = 0; i < count; i++) {
        if (samples[i].grams >= 2)
            return 0;
        has_fraction |= samples[i].grams > 0 && samples[i].grams < 1;
    }
    if (!has_fraction)
        return 0;
    return err_set(e, ERR_PARSE,
                   "%s: all values are below 2, which suggests kg/kWh; add the unit to the "
                   "column's name, as in \"intensity (kg/kWh)\" or \"intensity (g/kWh)\"",
                   name);
}

/* WattTime's files are in lb/MWh, which looks just like g/kWh. */
static bool is_from_watttime(const struct table *t, const struct layout *layout)
{
    const char *name = table_column_name(t, layout->value);
    return table_find_column(t, "moer|aoer|co2 moer|co2 aoer", layout->value) == layout->value ||
           (!strcmp(name, "value") && table_find_column(t, "point time", 0) >= 0);
}

static int find_layout(struct table *t, const char *selection, struct layout *layout, struct err *e)
{
    layout->time = find_time_column(t);
    layout->time_of_day = find_time_of_day_column(t, layout->time);
    layout->is_hour_ending =
        layout->time_of_day >= 0 && table_find_column(t, HOUR_ENDING, 0) == layout->time_of_day;
    layout->zone = find_zone_column(t);
    layout->unit = table_find_column(t, "unit|units|value units", 0);
    layout->basis = table_find_column(t, "basis|is estimated|data estimated", 0);
    int rc = find_value_column(t, split_selection(t, selection, layout), layout, e);
    if (rc < 0)
        return rc;
    const char *name = table_column_name(t, layout->value);
    layout->factor = carbon_unit_factor(name);
    if (layout->factor < 0)
        return table_error(t, e, "the unit of column \"%.*s\" " UNKNOWN_UNIT,
                           text_excerpt_length(name, strlen(name)), name);
    if (layout->unit < 0 && is_from_watttime(t, layout))
        return table_error(t, e,
                           "WattTime's files are in lb/MWh, but this one states no unit; add it "
                           "to the column's name, as in \"%.40s (lb/MWh)\"",
                           name);
    layout->is_forecast = strcasestr(name, "forecast") != NULL;
    table_declare_numeric(t, layout->value, INTENSITY_UNITS);
    if (is_time(table_column_name(t, layout->time)))
        table_include_header(t);
    return 0;
}

static int read_samples(struct table *t, const char *name, const struct layout *layout,
                        struct buf *out, struct err *e)
{
    autojson json_t *zones = json_object();
    bool has_unit = false;
    int rc = 0;
    bool has_hour_0 = false, has_hour_24 = false;
    while (rc == 0 && (rc = table_next(t, e)) > 0) {
        const char *hour = table_text(t, layout->time_of_day);
        has_hour_0 |= text_is_one_of(hour, strlen(hour), "0|00");
        has_hour_24 |= !strcmp(hour, "24");
        rc = select_zone(t, layout, zones) ? read_sample(t, layout, &has_unit, out, e) : 0;
    }
    struct carbon_sample *samples = (void *)out->data;
    size_t count = out->len / sizeof *samples;
    if (rc < 0 || (rc = check_zones(name, layout, zones, count > 0, e)) < 0 || !count)
        return rc;
    /* Grid operators number the hours of a day from 1 to 24, by their ends. */
    if ((has_hour_24 && !has_hour_0) || layout->is_hour_ending)
        for (size_t i = 0; i < count && samples[i].time_us >= HOUR_US; i++)
            samples[i].time_us -= HOUR_US;
    rc = check_one_series(name, samples, count, e);
    return rc < 0 || has_unit ? rc : check_magnitude(name, samples, count, e);
}

int carbon_csv_parse(const char *name, struct slice text, const char *selection, struct buf *out,
                     struct err *e)
{
    struct layout layout = {0};
    struct table *t = NULL;
    int rc = table_open(name, text.data, text.len, score_header, &t, e);
    if (rc == 0)
        rc = find_layout(t, selection, &layout, e);
    if (rc == 0)
        rc = read_samples(t, name, &layout, out, e);
    free(layout.wanted_zone);
    table_close(t);
    return rc;
}
