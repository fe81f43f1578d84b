#include "cli/commands/admin/usage_text.h"

#include <ctype.h>
#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"

#define SHORT_ID 8

struct unit {
    const char *name;
    double size, from; /* it is used for amounts from so many of it on */
};

/* `units` ends with the smallest, whose `from` is 0. */
static char *format_in(double amount, const struct unit *units)
{
    if (amount <= 0)
        return xstrdup("0");
    while (amount < units->size * units->from)
        units++;
    double value = amount / units->size;
    if (value < 0.01)
        return xasprintf("<0.01 %s", units->name);
    int decimals = 2 - (value >= 9.995) - (value >= 99.95);
    return xasprintf("%.*f %s", decimals, value, units->name);
}

char *usage_format_energy(double kwh)
{
    static const struct unit units[] = {
        {"MWh", 1e3, 1}, {"kWh", 1, 1}, {"Wh", 1e-3, 1}, {"mWh", 1e-6, 0}};
    return format_in(kwh, units);
}

static char *format_mass(double grams)
{
    static const struct unit units[] = {
        {"t", 1e6, 1}, {"kg", 1e3, 1}, {"g", 1, 1}, {"mg", 1e-3, 0}};
    return format_in(grams, units);
}

char *usage_format_seconds(double seconds)
{
    static const struct unit units[] = {
        {"h", 3600, 1}, {"min", 60, 2}, {"s", 1, 1}, {"ms", 1e-3, 0}};
    return format_in(seconds, units);
}

static char *format_hours(double hours)
{
    return usage_format_seconds(hours * 3600);
}

static char *format_count(double count)
{
    return xasprintf("%.0f", count);
}

static char *format_money(double amount)
{
    return amount > 0 && amount < 0.005 ? xstrdup("<0.01") : xasprintf("%.2f", amount);
}

static const struct column {
    const char *title, *field;
    char *(*format)(double value);
    bool is_optional; /* left out if its total is zero */
} columns[] = {
    {"RUNS", "runs", format_count, false},
    {"TIME", "run_seconds", usage_format_seconds, true},
    {"CPU", "cpu_seconds", usage_format_seconds, true},
    {"ENERGY", "kwh", usage_format_energy, false},
    {"CO2E", "co2e_grams", format_mass, false},
    {"ENERGY-COST", "energy_cost", format_money, false},
    {"WAITED", "waited_seconds", usage_format_seconds, true},
    {"LEASED-GPUS", "device_hours", format_hours, true},
    {"LEASED-CORES", "core_hours", format_hours, true},
    {"LEASE-COST", "cost", format_money, true},
};

static bool is_shown(const struct column *column, const json_t *total)
{
    const json_t *value = json_object_get(total, column->field);
    if (!json_is_number(value))
        return false;
    return !column->is_optional || json_number_value(value) > 0;
}

static json_t *abridged(const char *id)
{
    size_t length = strnlen(id, SHORT_ID);
    while (length && (id[length] & 0xc0) == 0x80) /* inside a character */
        length--;
    return json_stringn(id, length);
}

static const char *name_notebook(const json_t *row)
{
    const char *name = json_get_str(row, "notebook", "(all)");
    return *name ? name : "(no notebook)";
}

static json_t *format_row(const json_t *row, const char *by, const json_t *total)
{
    json_t *texts = json_array();
    if (!strcmp(by, "cell"))
        json_array_append_new(texts, json_string(name_notebook(row)));
    const char *name = json_get_str(row, by, json_array_size(texts) ? "" : "(all)");
    if (!strcmp(by, "notebook"))
        name = name_notebook(row);
    json_array_append_new(texts, strcmp(by, "kernel") ? json_string(name) : abridged(name));
    for (size_t i = 0; i < COUNTOF(columns); i++) {
        if (!is_shown(&columns[i], total))
            continue;
        autofree char *text =
            columns[i].format(json_number_value(json_object_get(row, columns[i].field)));
        json_array_append_new(texts, json_string(text));
    }
    return texts;
}

static json_t *name_titles(const char *by)
{
    if (!strcmp(by, "cell"))
        return json_pack("[s,s]", "NOTEBOOK", "CELL");
    autofree char *title = xstrdup(by);
    for (char *at = title; *at; at++)
        *at = (char)toupper((unsigned char)*at);
    return json_pack("[s]", title);
}

json_t *usage_table(const json_t *report, const char *by)
{
    const json_t *rows = json_object_get(report, "rows"), *total = json_object_get(report, "total");
    json_t *titles = name_titles(by), *lines = json_array();
    json_int_t names = (json_int_t)json_array_size(titles);
    for (size_t i = 0; i < COUNTOF(columns); i++)
        if (is_shown(&columns[i], total))
            json_array_append_new(titles, json_string(columns[i].title));
    json_foreach_item(row, rows)
        json_array_append_new(lines, format_row(row, by, total));
    if (json_array_size(rows) > 1)
        json_array_append_new(lines, format_row(total, by, total));
    return json_pack("{s:o,s:I,s:o}", "columns", titles, "names", names, "rows", lines);
}
