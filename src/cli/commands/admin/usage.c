/* reitos usage: what cells have used, from the journal in the data folder. */
#include "device/usage.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/query.h"
#include "cli/commands/admin/admin.h"
#include "cli/commands/admin/usage_cluster.h"
#include "cli/commands/admin/usage_trace.h"
#include "cli/core/ask.h"
#include "device/inventory.h"

#define ASK_MS 5000
#define HOUR 3600.0
#define KWH 3.6e6 /* joules */

static const struct {
    const char *name, *title;
} groups[] = {[USAGE_USER] = {"user", "USER"},
              [USAGE_KERNEL] = {"kernel", "KERNEL"},
              [USAGE_NOTEBOOK] = {"notebook", "NOTEBOOK"},
              [USAGE_DAY] = {"day", "DAY(UTC)"}};

static int read_query(const struct cli *c, struct usage_query *q, struct err *e)
{
    static const char *const times[] = {"since", "before"};
    int64_t *const at[] = {&q->from_us, &q->to_us};
    const char *by = cli_value(c, "by");
    const char *carbon = cli_given(c, "carbon") ? cli_value(c, "carbon") : c->conf.carbon;
    for (size_t i = 0; by && i < COUNTOF(groups); i++)
        if (strcmp(by, groups[i].name) == 0)
            q->by = (enum usage_by)i;
    for (size_t i = 0; i < COUNTOF(times); i++) {
        const char *text = cli_value(c, times[i]);
        *at[i] = text ? sys_time_parse(text) : 0;
        if (*at[i] < 0)
            return err_set(e, ERR_INVALID, "--%s: \"%.40s\" is not a date such as 2026-01-31",
                           times[i], text);
    }
    autofree char *file = carbon_file(carbon, c->conf.data);
    return *file ? carbon_open(file, &q->carbon, e) : 0;
}

/* ---- rows ---- */

/* Rounded for people, whole for programs. */
static json_t *figure(const struct cli *c, double v, int decimals)
{
    char text[32];
    double least = decimals == 3 ? 0.001 : decimals == 2 ? 0.01 : 1;
    if (c->json)
        return json_real(v);
    if (v > 0 && v < least)
        snprintf(text, sizeof text, "<%g", least);
    else
        snprintf(text, sizeof text, "%.*f", decimals, v);
    return json_string(text);
}

static json_t *row_of(const struct cli *c, const struct usage_query *q, const struct usage_row *u)
{
    double kwh = u->joules / KWH, device_hours = u->devices / HOUR;
    double device = c->conf.price_device, energy = c->conf.price_energy;
    json_t *row = json_object();
    const struct {
        const char *name;
        double value;
        int decimals;
        bool unknown;
    } figures[] = {
        {"waited_seconds", u->waited, 0, false},
        {"device_hours", device_hours, 2, false},
        {"whole_device_hours", u->whole_devices / HOUR, 2, false},
        {"core_hours", u->cores / HOUR, 2, false},
        {"idle_device_hours", u->idle_devices / HOUR, 2, false},
        {"idle_core_hours", u->idle_cores / HOUR, 2, false},
        {"unleased_device_hours", u->unleased / HOUR, 2, false},
        {"kwh", kwh, 3, false},
        {"kwh_measured", u->measured / KWH, 3, false},
        {"co2e_grams", u->grams, 2, !q->carbon},
        {"cost", device_hours * device + kwh * energy, 2, device <= 0 && energy <= 0},
    };
    const char *key = u->key ? u->key : "(all)";
    size_t shown = q->by == USAGE_KERNEL && !c->json ? strnlen(key, 8) : strlen(key);
    if (u->key || !c->json)
        json_object_set_new(row, groups[q->by].name, json_stringn(key, shown));
    json_object_set_new(row, "cells", json_integer((json_int_t)u->cells));
    for (size_t i = 0; i < COUNTOF(figures); i++)
        json_object_set_new(row, figures[i].name,
                            figures[i].unknown ? json_null()
                                               : figure(c, figures[i].value, figures[i].decimals));
    return row;
}

/* ---- what the figures rest on ---- */

static void print_notes(const struct cli *c, const struct usage_query *q, const struct usage *u)
{
    const struct usage_row *t = &u->total;
    const char *simulated = t->simulated < t->devices ? ", partly SIMULATED," : ", SIMULATED,";
    if (t->devices > 0)
        printf("Devices%s were held for %.1f hours. The same kernels would have held them for %.1f "
               "(reserved from first to last cell) or %.1f (released after %d idle minutes).\n",
               t->simulated > 0 ? simulated : "", t->devices / HOUR, u->reserved / HOUR,
               u->culled / HOUR, USAGE_CULL_S / 60);
    if (t->idle_devices + t->idle_cores > 0.01 * HOUR)
        printf("Between cells, %.2f device-hours and %.2f core-hours were held by %%reitos hold or "
               "background work.\n",
               t->idle_devices / HOUR, t->idle_cores / HOUR);
    if (t->unleased > 0)
        printf("%.2f of the device-hours were used without a lease.\n", t->unleased / HOUR);
    if (t->joules > 0)
        printf("Energy: %.0f%% measured, the rest modelled from utilization.\n",
               100 * t->measured / t->joules);
    if (!q->carbon)
        printf("CO2e: unknown; set --carbon, for example --carbon DEU.\n");
    else
        printf("CO2e: %s.\n", carbon_text(q->carbon));
    if (q->carbon && carbon_guessed(q->carbon) > 0)
        printf("%.0f%% of the energy was used in hours without carbon intensity data; the mean "
               "intensity was applied.\n",
               100 * carbon_guessed(q->carbon) / t->joules);
    if (q->carbon && carbon_forecast(q->carbon) > 0)
        printf("For %.0f%% of the energy, the carbon intensity is a forecast or an estimate.\n",
               100 * carbon_forecast(q->carbon) / t->joules);
    if (c->conf.price_device > 0 || c->conf.price_energy > 0)
        printf("Cost: %g per device-hour, %g per kWh, as configured.\n", c->conf.price_device,
               c->conf.price_energy);
}

static void print_text(const struct cli *c, const struct usage_query *q, const struct usage *u,
                       const json_t *rows)
{
    const struct cli_column columns[] = {
        {groups[q->by].name, groups[q->by].title, 0},
        {"cells", "CELLS", 1},
        {"waited_seconds", "WAITED(S)", 1},
        {"device_hours", "DEVICE-H", 1},
        {"core_hours", "CORE-H", 1},
        {"kwh", "KWH", 1},
        {"co2e_grams", "CO2E(G)", 1},
        {"cost", "COST", 1},
    };
    if (!u->n) {
        puts("No usage recorded. Only cells that lease devices, cores or memory are counted, for "
             "example with\n%%reitos cpu=2 on the first line.");
        return;
    }
    cli_print_rows(c, rows, columns, COUNTOF(columns));
    putchar('\n');
    print_notes(c, q, u);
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

static void print_json(const struct cli *c, const struct usage_query *q, const struct usage *u,
                       json_t *rows, json_t *allowance)
{
    const char *carbon = q->carbon ? carbon_text(q->carbon) : NULL;
    autojson json_t *all = json_pack(
        "{s:O,s:o,s:f,s:f,s:f,s:s?,s:f,s:f,s:f,s:I}", "rows", rows, "total",
        row_of(c, q, &u->total), "simulated_device_hours", u->total.simulated / HOUR,
        "reserved_device_hours", u->reserved / HOUR, "culled_device_hours", u->culled / HOUR,
        "carbon", carbon, "carbon_guessed_kwh", q->carbon ? carbon_guessed(q->carbon) / KWH : 0,
        "price_device", c->conf.price_device, "price_energy", c->conf.price_energy,
        "unreadable_lines", (json_int_t)u->unreadable);
    json_object_set_new(all, "carbon_forecast_kwh",
                        json_real(q->carbon ? carbon_forecast(q->carbon) / KWH : 0));
    json_object_set(all, "allowance", allowance ? allowance : json_null());
    cli_print_json(all);
}

static int run_usage(struct cli *c, struct err *e)
{
    struct usage_query q = {.running = !cli_given(c, "trace")};
    struct usage u = {0};
    struct usage_source source = {0};
    int r = read_query(c, &q, e);
    if (r >= 0)
        r = usage_source_open(c, &q, &source, e);
    if (r >= 0 && cli_given(c, "trace")) {
        carbon_close(q.carbon);
        r = usage_trace_export(&source.conf, &q, cli_value(c, "trace"), e);
        usage_source_close(&source);
        return r;
    }
    if (r >= 0)
        r = usage_report(&source.conf, &q, &u, e);
    if (r >= 0 && !source.folder)
        warn_of_other_hosts(c);
    autojson json_t *allowance = r >= 0 ? ask_allowance(c) : NULL;
    u.unreadable += source.unreadable;
    usage_source_close(&source);
    autojson json_t *rows = json_array();
    for (size_t i = 0; i < u.n; i++)
        json_array_append_new(rows, row_of(c, &q, &u.rows[i]));
    if (r >= 0 && c->json)
        print_json(c, &q, &u, rows, allowance);
    else if (r >= 0) {
        if (u.n > 1)
            json_array_append_new(rows, row_of(c, &q, &u.total));
        print_text(c, &q, &u, rows);
        admin_print_allowance(allowance);
        if (u.unreadable)
            fprintf(stderr, "reitos usage: skipped unreadable lines in %s/usage: %llu\n",
                    *c->conf.broker ? "the broker's DATA" : c->conf.data,
                    (unsigned long long)u.unreadable);
    }
    usage_free(&u);
    carbon_close(q.carbon);
    return r;
}

static const struct cli_option options[] = {
    {"by", 0, "user|kernel|notebook|day", "group rows by this field (default: user)"},
    {"since", 0, "DATE", "include only leases that ended on or after this date (UTC)"},
    {"before", 0, "DATE", "include only leases that ended before this date (UTC)"},
    {"carbon", 0, "FILE|COUNTRY|GRAMS", "source of grid carbon intensity (default: as configured)"},
    {"trace", 0, "FILE", "write the leases as a CSV trace for reitos sim instead; - is stdout"},
    {"local", 0, NULL, "in a cluster, report only this node"},
    CLI_BROKER,
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_usage = {
    .name = "usage",
    .operands = "",
    .summary = "report device time, core time, energy and cost",
    .description =
        "Includes running leases, and shows what is left of your limits. Also estimates how long "
        "the same kernels would have held their devices with per-session "
        "reservations.\n"
        "Carbon intensity is a number (g CO2e per kWh), a country (DEU, Germany), or a CSV file "
        "with a time column (UTC) and hourly values. If the file has several value columns, select "
        "one with FILE:COLUMN. Prices are set in the configuration.",
    .examples = "reitos usage --by notebook --since 2026-12-01\n"
                "reitos usage --by day --carbon grid.csv:DE -o json",
    .options = options,
    .run = run_usage,
};
