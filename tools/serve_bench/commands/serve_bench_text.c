#include "serve_bench/commands/serve_bench_text.h"

#include <stdio.h>

#include "base/alloc.h"
#include "cli/core/cli.h"

static double get_number(const json_t *object, const char *key)
{
    return json_number_value(json_object_get(object, key));
}

/* At least three significant digits, and no exponent. */
static json_t *format_number(const json_t *object, const char *key)
{
    if (!json_is_number(json_object_get(object, key)))
        return json_string("-");
    double value = get_number(object, key);
    int decimals = 0;
    for (double scaled = value; scaled > 0 && scaled < 100 && decimals < 9; decimals++)
        scaled *= 10;
    return json_sprintf("%.*f", decimals, value);
}

static json_t *format_gain(const json_t *gain)
{
    if (!json_is_object(gain))
        return json_string("-");
    if (get_number(gain, "lower") <= 0 || get_number(gain, "upper") <= 0)
        return json_sprintf("%.2f", get_number(gain, "estimate"));
    return json_sprintf("%.2f (%.2f-%.2f)", get_number(gain, "estimate"), get_number(gain, "lower"),
                        get_number(gain, "upper"));
}

/* NULL, which no array accepts, unless the model's responses had tokens. */
static json_t *format_tokens(json_t *peak, const char *mix, const char *name, json_t *model)
{
    json_t *tokens = json_object_get(model, "tokens"), *value;
    const char *key;
    if (!json_is_object(tokens))
        return NULL;
    json_t *row = json_pack("{s:O, s:s, s:s}", "device", json_object_get(peak, "device"), "mix",
                            mix, "model", name);
    json_object_foreach(tokens, key, value)
    {
        json_object_set_new(row, key, format_number(tokens, key));
    }
    json_set_str(row, "counts", json_get_bool(tokens, "estimated", 0) ? "estimated" : "reported");
    return row;
}

static void add_token_table(struct buf *text, json_t *rows, double percentile)
{
    autofree char *first = xasprintf("P%g FIRST MS", percentile);
    autofree char *between = xasprintf("P%g BETWEEN MS", percentile);
    const struct cli_column columns[] = {{"device", "SERVER", 0},
                                         {"mix", "LOAD", 0},
                                         {"model", "MODEL", 0},
                                         {"first_token_ms", first, 1},
                                         {"between_tokens_ms", between, 1},
                                         {"output_per_second", "TOKENS/S", 1},
                                         {"cost_per_million_output", "COST/1M OUT", 1},
                                         {"cost_per_million_total", "COST/1M IN+OUT", 1},
                                         {"counts", "COUNTS", 0}};
    if (!json_array_size(rows))
        return;
    buf_add(text, "\nTokens at the peak:\n");
    cli_format_rows(text, rows, columns, COUNTOF(columns));
}

static void add_peak_rows(json_t *rows, json_t *token_rows, json_t *peak, const char *mix)
{
    const char *name;
    json_t *model, *models = json_object_get(peak, "models");
    json_object_foreach(models, name, model)
    {
        json_array_append_new(token_rows, format_tokens(peak, mix, name, model));
        json_array_append_new(rows, json_pack("{s:O, s:O, s:s, s:s, s:o, s:o, s:o, s:o, s:o}",
                                              "batch", json_object_get(model, "batch"), "device",
                                              json_object_get(peak, "device"), "mix", mix, "model",
                                              name, "rate", format_number(model, "rate"), "upper",
                                              format_number(model, "rate_upper"), "latency",
                                              format_number(model, "latency_ms"), "cost",
                                              format_number(model, "cost_per_million"), "gain",
                                              format_gain(json_object_get(peak, "sharing_gain"))));
    }
}

static void print_peaks(json_t *report)
{
    autofree char *latency_title = xasprintf("P%g MS", get_number(report, "percentile"));
    const struct cli_column columns[] = {
        {"device", "SERVER", 0},       {"mix", "LOAD", 0},     {"model", "MODEL", 0},
        {"batch", "BATCH", 1},         {"rate", "PEAK/S", 1},  {"upper", "FAILS AT", 1},
        {"latency", latency_title, 1}, {"cost", "COST/1M", 1}, {"gain", "SHARING GAIN", 0}};
    autojson json_t *rows = json_array();
    autojson json_t *token_rows = json_array();
    autobuf struct buf table = BUF_INIT(BUF_DEFAULT_MAX);
    autobuf struct buf notes = BUF_INIT(BUF_DEFAULT_MAX);
    json_t *peaks = json_object_get(report, "peaks");
    int mixes = 0;
    json_foreach_item(peak, peaks) {
        json_t *models = json_object_get(peak, "models");
        bool shared = json_object_size(models) > 1;
        autofree char *mix = shared ? xasprintf("mix %d", ++mixes) : xstrdup("alone");
        add_peak_rows(rows, token_rows, peak, mix);
        if (json_get_str(peak, "note", NULL))
            buf_add(&notes, "%s on %s: %s.\n",
                    shared ? mix : json_object_iter_key(json_object_iter(models)),
                    json_get_str(peak, "device", ""), json_get_str(peak, "note", ""));
    }
    const json_t *general = json_object_get(report, "notes");
    json_foreach_item(entry, general)
        buf_add(&notes, "Note: %s.\n", json_string_value(entry));
    cli_format_rows(&table, rows, columns, COUNTOF(columns));
    add_token_table(&table, token_rows, get_number(report, "percentile"));
    printf("%s%s%s", buf_str(&table), notes.len ? "\n" : "", buf_str(&notes));
}

static void print_placement_total(const char *title, const json_t *placement)
{
    long long count = json_get_int(placement, "count", 0);
    printf("%s: %lld server%s", title, count, count == 1 ? "" : "s");
    if (get_number(placement, "price_per_hour") > 0)
        printf(", %.6g per hour", get_number(placement, "price_per_hour"));
    puts(json_get_bool(placement, "optimal", 1) ? "" : " (best found; not proven optimal)");
}

static void print_placement(json_t *report)
{
    json_t *placement = json_object_get(report, "placement");
    if (!json_is_object(placement)) {
        puts("\nNo placement: the demand is 0, or a model in demand has no measured peak.");
        return;
    }
    print_placement_total("\nCheapest placement", placement);
    json_t *servers = json_object_get(placement, "servers");
    json_foreach_item(server, servers) {
        json_t *rate;
        json_t *rates = json_object_get(server, "rates");
        const char *name, *separator = ", each up to";
        printf("  %lld x %s", (long long)json_get_int(server, "count", 0),
               json_get_str(server, "device", ""));
        json_object_foreach(rates, name, rate)
        {
            printf("%s %.1f/s of %s", separator, json_number_value(rate), name);
            separator = " and";
        }
        putchar('\n');
    }
    print_placement_total("Without sharing", json_object_get(report, "dedicated_placement"));
}

void serve_bench_print_report(json_t *report, bool has_demand)
{
    print_peaks(report);
    if (has_demand)
        print_placement(report);
    if (!json_get_bool(report, "complete", 1))
        puts("\nIncomplete: the measurement stopped early; a placement uses only finished peaks.");
}
