/* reitos usage: what cells and scripts have used, from the logs in the data folder. */
#include "device/usage.h"

#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/query.h"
#include "cli/commands/admin/admin.h"
#include "cli/commands/admin/usage_cluster.h"
#include "cli/commands/admin/usage_notes.h"
#include "cli/commands/admin/usage_savings.h"
#include "cli/commands/admin/usage_text.h"
#include "cli/commands/admin/usage_trace.h"
#include "cli/core/ask.h"
#include "device/inventory.h"
#include "footprint/claim.h"

#define ASK_MS 5000
#define HOUR 3600.0
#define KWH 3.6e6      /* joules */
#define SETTLE_MS 2000 /* for the last record of a script that has just ended */
#define SHORT_ID 8
#define RUNS_MAX 1e18

static const char *const groups[] = {[USAGE_USER] = "user",
                                     [USAGE_KERNEL] = "kernel",
                                     [USAGE_NOTEBOOK] = "notebook",
                                     [USAGE_DAY] = "day",
                                     [USAGE_CELL] = "cell"};

static int read_query(const struct cli *c, struct usage_query *q, struct err *e)
{
    static const char *const times[] = {"since", "before"};
    int64_t *const at[] = {&q->from_us, &q->to_us};
    const char *by = cli_value(c, "by");
    for (size_t i = 0; by && i < COUNTOF(groups); i++)
        if (strcmp(by, groups[i]) == 0)
            q->by = (enum usage_by)i;
    for (size_t i = 0; i < COUNTOF(times); i++) {
        const char *text = cli_value(c, times[i]);
        *at[i] = text ? sys_time_parse(text) : 0;
        if (*at[i] < 0)
            return err_set(e, ERR_INVALID, "--%s: \"%.40s\" is not a date such as 2026-01-31",
                           times[i], text);
    }
    return 0;
}

/* ---- rows ---- */

static json_t *label_cell(const struct usage_row *u)
{
    if (u->cell && *u->cell == '(')
        return json_string(u->cell);
    if (!u->count)
        return json_string(u->footprint.seconds > 0 ? "(whole run)" : "(between cells)");
    json_t *label =
        u->cell ? json_sprintf("[%lld] %.*s", (long long)u->count, SHORT_ID, u->cell) : NULL;
    return label ? label : json_sprintf("[%lld]", (long long)u->count);
}

static json_t *name_row(enum usage_by by, const struct usage_row *u)
{
    if (!u->key)
        return json_object();
    if (by != USAGE_CELL)
        return json_pack("{s:s}", groups[by], u->key);
    return json_pack("{s:s,s:o,s:s?,s:I}", "notebook", u->key, "cell", label_cell(u), "cell_id",
                     u->cell && *u->cell != '(' ? u->cell : NULL, "execution_count",
                     (json_int_t)u->count);
}

static json_t *row_of(enum usage_by by, const struct usage_terms *terms, const struct usage_row *u)
{
    const struct footprint_amounts *f = &u->footprint;
    double kwh = u->joules / KWH, leased_kwh = u->leased_joules / KWH;
    double device = terms->price_device, energy = terms->price_energy;
    json_t *row = name_row(by, u);
    const struct {
        const char *name;
        double value;
        bool unknown;
    } figures[] = {
        {"waited_seconds", u->waited, false},
        {"device_hours", u->devices / HOUR, false},
        {"whole_device_hours", u->whole_devices / HOUR, false},
        {"core_hours", u->cores / HOUR, false},
        {"idle_device_hours", u->idle_devices / HOUR, false},
        {"idle_core_hours", u->idle_cores / HOUR, false},
        {"unleased_device_hours", u->unleased / HOUR, false},
        {"run_seconds", f->seconds, false},
        {"cpu_seconds", f->cpu_s, false},
        {"memory_gb_hours", f->gb_s / HOUR, false},
        {"kwh", kwh, false},
        {"kwh_measured", u->measured / KWH, false},
        {"kwh_leased", leased_kwh, false},
        {"kwh_cpu", footprint_cpu_joules(f) / KWH, false},
        {"kwh_memory", footprint_memory_joules(f) / KWH, false},
        {"kwh_gpu", f->gpu_j / KWH, false},
        {"kwh_gpu_unidentified", f->gpu_unidentified_j / KWH, false},
        {"kwh_facility", kwh - kwh / terms->pue, false},
        {"co2e_grams", u->grams, !terms->carbon},
        {"cost", u->devices / HOUR * device + leased_kwh * energy, device <= 0 && energy <= 0},
        {"energy_cost", kwh * energy, energy <= 0},
    };
    json_set_int(row, "cells", (json_int_t)u->cells);
    /* Earlier releases, and the broker for other users, have recorded only leases. */
    json_set_int(row, "runs", (json_int_t)MIN(RUNS_MAX, MAX(f->runs, (double)u->cells)));
    for (size_t i = 0; i < COUNTOF(figures); i++)
        json_object_set_new(row, figures[i].name,
                            figures[i].unknown ? json_null() : json_real(figures[i].value));
    return row;
}

static void print_table(const struct cli *c, const json_t *table)
{
    const json_t *titles = json_object_get(table, "columns");
    const json_t *lines = json_object_get(table, "rows");
    size_t count = json_array_size(titles);
    autofree struct cli_column *columns = xcalloc(count, sizeof *columns);
    autojson json_t *rows = json_array();
    for (size_t i = 0; i < count; i++) {
        const char *title = json_string_value(json_array_get(titles, i));
        columns[i] =
            (struct cli_column){title, title, (int64_t)i >= json_get_int(table, "names", 1)};
    }
    json_foreach_item(item, lines) {
        json_t *row = json_object();
        for (size_t i = 0; i < count; i++)
            json_object_set(row, columns[i].key, json_array_get(item, i));
        json_array_append_new(rows, row);
    }
    cli_print_rows(c, rows, columns, count);
}

static void print_text(const struct cli *c, const json_t *report)
{
    const json_t *notes = json_object_get(report, "notes");
    if (!json_array_size(json_object_get(report, "rows"))) {
        puts("No usage recorded.");
        return;
    }
    print_table(c, json_object_get(report, "table"));
    putchar('\n');
    json_foreach_item(note, notes)
        puts(json_string_value(note));
}

/* What the caller has left; NULL if no scheduler is running. */
static json_t *ask_allowance(const struct cli *c)
{
    autojson json_t *model = NULL;
    log_setup(LOG_ERROR, 0, "reitos");
    if (*c->conf.broker)
        model = broker_query(c->conf.broker);
    else if (ask_shim(c, json_pack("{s:s}", "op", "devices"), ASK_MS, &model, NULL) < 0)
        return NULL;
    return json_incref(json_object_get(model, "allowance"));
}

static void warn_of_other_hosts(const struct cli *c)
{
    autojson json_t *inventory = NULL;
    if (*c->conf.broker && inventory_read(c->conf.broker, &inventory, NULL) == 0 &&
        json_object_get(inventory, "site_host"))
        fprintf(stderr,
                "reitos usage: this covers only %s; reitos admin usage reports the whole site\n",
                json_get_str(inventory, "site_host", ""));
}

static json_t *describe(const struct usage_query *q, const struct usage_terms *terms,
                        const struct usage *u)
{
    const char *carbon = q->carbon ? carbon_text(q->carbon) : NULL;
    json_t *rows = json_array();
    for (size_t i = 0; i < u->n; i++)
        json_array_append_new(rows, row_of(q->by, terms, &u->rows[i]));
    json_t *all = json_pack(
        "{s:o,s:o,s:f,s:f,s:f,s:s?,s:f,s:f,s:f,s:f,s:I}", "rows", rows, "total",
        row_of(q->by, terms, &u->total), "simulated_device_hours", u->total.simulated / HOUR,
        "reserved_device_hours", u->reserved / HOUR, "culled_device_hours", u->culled / HOUR,
        "carbon", carbon, "carbon_guessed_kwh", q->carbon ? carbon_guessed(q->carbon) / KWH : 0,
        "price_device", terms->price_device, "price_energy", terms->price_energy, "pue", terms->pue,
        "unreadable_lines", (json_int_t)u->unreadable);
    json_object_set_new(all, "carbon_forecast_kwh",
                        json_real(q->carbon ? carbon_forecast(q->carbon) / KWH : 0));
    json_object_set_new(all, "table", usage_table(all, groups[q->by]));
    json_object_set_new(all, "notes", usage_notes(u, terms));
    return all;
}

static void print_report(const struct cli *c, json_t *report, uint64_t unreadable)
{
    autojson json_t *allowance = ask_allowance(c);
    json_object_set(report, "allowance", allowance ? allowance : json_null());
    if (c->json) {
        cli_print_json(report);
        return;
    }
    print_text(c, report);
    admin_print_allowance(allowance);
    if (unreadable)
        fprintf(stderr, "reitos usage: skipped unreadable lines in %s/usage: %llu\n",
                *c->conf.broker ? "the broker's DATA" : c->conf.data,
                (unsigned long long)unreadable);
}

static int report_usage(const struct cli *c, struct usage_query *q, const struct usage_terms *terms,
                        struct err *e)
{
    struct usage u = {0};
    struct usage_source source = {0};
    struct savings savings = {0};
    claim_settle(c->conf.data, SETTLE_MS);
    q->visit = savings_visit;
    q->arg = &savings;
    q->running = true;
    q->carbon = terms->carbon;
    q->pue = terms->pue;
    q->footprints = c->conf.data;
    int r = usage_source_open(c, q, &source, e);
    q->footprints = source.conf.data; /* a cluster's merged log has this node's too */
    if (r >= 0)
        r = usage_report(&source.conf, q, &u, e);
    if (r >= 0 && !source.folder)
        warn_of_other_hosts(c);
    u.unreadable += source.unreadable;
    usage_source_close(&source);
    autojson json_t *report = r >= 0 ? describe(q, terms, &u) : NULL;
    if (r >= 0) {
        usage_savings_add(report, &savings);
        print_report(c, report, u.unreadable);
    }
    q->arg = NULL;
    savings_free(&savings);
    usage_free(&u);
    return r;
}

static int export_trace(const struct cli *c, const struct usage_query *q, struct err *e)
{
    struct usage_source source = {0};
    int r = usage_source_open(c, q, &source, e);
    if (r >= 0)
        r = usage_trace_export(&source.conf, q, cli_value(c, "trace"), e);
    usage_source_close(&source);
    return r;
}

static int run_usage(struct cli *c, struct err *e)
{
    struct usage_query q = {0};
    struct usage_terms terms = {0};
    int r = read_query(c, &q, e);
    if (r >= 0)
        r = usage_terms_read(c, &terms, e);
    if (r >= 0)
        r = cli_given(c, "trace") ? export_trace(c, &q, e) : report_usage(c, &q, &terms, e);
    carbon_close(terms.carbon);
    return r;
}

static const struct cli_option options[] = {
    {"by", 0, "user|kernel|notebook|cell|day",
     "group rows by this field; days are in UTC (default: user)"},
    {"since", 0, "DATE", "include only usage that ended on or after this date (UTC)"},
    {"before", 0, "DATE", "include only usage that ended before this date (UTC)"},
    {"carbon", 0, "FILE|COUNTRY|GRAMS", "source of grid carbon intensity (default: the server's)"},
    {"pue", 0, "FACTOR", "the facility's power usage effectiveness (default: the server's)"},
    {"trace", 0, "FILE", "write the leases as a CSV trace for reitos sim instead; - is stdout"},
    {"local", 0, NULL, "in a cluster, report only this node"},
    CLI_BROKER,
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_usage = {
    .name = "usage",
    .operands = "",
    .summary = "report the energy, carbon and cost of cells and scripts",
    .description =
        "Includes running cells and leases, and shows what is left of your limits. Also estimates "
        "how long "
        "the same kernels would have held their devices with per-session "
        "reservations.\n"
        "Carbon intensity is a number (g CO2e per kWh), a country (DEU, Germany), or a CSV file "
        "with a time column (UTC) and hourly values. If the file has several value columns, select "
        "one with FILE:COLUMN. Prices are those of the running server, or else of the "
        "configuration.",
    .examples = "reitos usage --by cell --since 2026-12-01\n"
                "reitos usage --by day --carbon grid.csv:DE -o json",
    .options = options,
    .run = run_usage,
};
