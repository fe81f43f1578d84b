/* The tables of `reitos runs`, fitted to the terminal. */
#include <stdarg.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/formats/cell_range.h"
#include "base/formats/shell_word.h"
#include "base/messages.h"
#include "cli/commands/runs/runs.h"
#include "cli/core/terminal_text.h"

#define GAP 2
#define CELL_WIDTH_MAX 40 /* of a name or a position, on a terminal */
#define CELL_WIDTH_MIN 12
#define LAST_LINE_MIN 24 /* with less space, the last line goes below its row */
#define INDENT 10        /* there */

void runs_print_line(FILE *stream, const char *format, ...)
{
    autofree char *text = NULL;
    va_list arguments;
    va_start(arguments, format);
    if (vasprintf(&text, format, arguments) < 0)
        text = NULL;
    va_end(arguments);
    autofree char *clean = terminal_text_clean(text ? text : format);
    fprintf(stream, "%s\n", clean);
}

/* Unlike cli_print_json(), this also escapes C1 controls and bidirectional overrides. */
void runs_print_json(const json_t *value)
{
    json_dumpf(value, stdout, JSON_INDENT(2) | JSON_SORT_KEYS | JSON_ENSURE_ASCII);
    putchar('\n');
}

void runs_warn_of_mirror(const json_t *list)
{
    const json_t *mirror = json_object_get(list, "mirror");
    const char *reason = json_get_str(mirror, "reason", NULL);
    if (reason)
        runs_print_line(stderr, MSG_RUNS_MIRROR_UNREAD_TEXT, json_get_str(mirror, "folder", ""),
                        reason);
}

void runs_print_files_hint(const json_t *run)
{
    bool is_finished = !strcmp(json_get_str(run, "state", ""), "finished");
    if (is_finished && json_get_bool(run, "only_in_mirror", 0))
        runs_print_line(stderr, MSG_RUNS_FINISHED_ELSEWHERE_TEXT, json_get_str(run, "name", ""));
}

/* ---- cells; each is a new reference, and null if it is empty ---- */

json_t *runs_format_duration(long long seconds)
{
    if (seconds < 120)
        return json_sprintf("%llds", seconds);
    if (seconds < 120LL * 60)
        return json_sprintf("%lldm", seconds / 60);
    if (seconds < 48LL * 3600)
        return json_sprintf("%lldh", seconds / 3600);
    return json_sprintf("%lldd", seconds / 86400);
}

static json_t *format_age(const json_t *row, const char *field)
{
    int64_t time_us = sys_time_parse(json_get_str(row, field, ""));
    if (time_us < 0)
        return json_null();
    return runs_format_duration(MAX(sys.wall_us() - time_us, 0) / 1000000);
}

static json_t *format_size(const json_t *bytes)
{
    const char *unit = "KMGT";
    double size = json_number_value(bytes) / 1024;
    if (!json_is_integer(bytes))
        return json_null();
    for (; size >= 999.5 && unit[1]; unit++)
        size /= 1024;
    return json_sprintf("%.*f%c", size < 9.95, size, *unit);
}

static json_t *format_loss(const json_t *loss)
{
    json_t *value = json_object_get(loss, "value");
    if (json_is_number(value))
        return json_sprintf("%.4g", json_number_value(value));
    return value ? json_incref(value) : json_null();
}

static json_t *format_verification(const json_t *run)
{
    const json_t *verification = json_object_get(run, "verification");
    const char *state = json_get_str(verification, "state", NULL);
    if (!state)
        return json_null();
    if (!strcmp(state, "pending"))
        state = "being compared";
    else if (!strcmp(state, "not-verified"))
        state = "not verified";
    return json_sprintf("%s%s", state,
                        json_get_bool(verification, "stopped", 0) ? ", stopped" : "");
}

static const char *format_state(const json_t *run)
{
    if (json_is_object(json_object_get(run, "stall")))
        return "stalled";
    return json_get_bool(run, "pausing", 0) ? "pausing" : json_get_str(run, "state", "");
}

static json_t *format_run(const json_t *run)
{
    json_t *row = json_copy((json_t *)run);
    const json_t *protection = json_object_get(run, "protection");
    const char *verdict = json_get_str(protection, "way", json_get_str(protection, "state", ""));
    json_object_set_new(row, "id", json_sprintf("%.8s", json_get_str(run, "id", "")));
    json_set_str(row, "verdict", json_get_bool(run, "damaged", 0) ? "damaged" : verdict);
    json_object_set_new(row, "continued", format_verification(run));
    json_set_str(row, "state", format_state(run));
    if (!json_get_bool(run, "only_in_mirror", 0))
        json_object_set_new(row, "saved", format_age(run, "saved_at"));
    json_object_set_new(row, "mirrored", format_age(run, "mirrored_at"));
    json_object_set_new(row, "size", format_size(json_object_get(run, "bytes")));
    return row;
}

static json_t *format_savepoint(const json_t *savepoint, int64_t current)
{
    json_t *row = json_copy((json_t *)savepoint);
    long long version = json_get_int(savepoint, "version", 0);
    json_object_set_new(row, "version",
                        json_sprintf("%s%lld", version == current ? "* " : "", version));
    json_object_set_new(row, "time", json_sprintf("%.19s", json_get_str(savepoint, "time", "")));
    json_object_set_new(row, "loss", format_loss(json_object_get(savepoint, "loss")));
    if (json_get_bool(savepoint, "damaged", 0))
        json_set_str(row, "resumable", "damaged");
    return row;
}

/* ---- tables ---- */

static void shorten(json_t *rows, const char *field, size_t width)
{
    json_foreach_item(row, rows) {
        autofree char *text = terminal_text_fit(json_get_str(row, field, ""), width);
        json_set_str(row, field, text);
    }
}

/* The last column must be aligned to the right, so that all lines have the header's width. */
static size_t measure_table(const json_t *rows, const struct cli_column *columns, size_t count)
{
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    cli_format_rows(&text, rows, columns, count);
    return strcspn(buf_str(&text), "\n");
}

/* Shortens names and positions until the table fits, and returns its width. */
static size_t fit_table(json_t *rows, const struct cli_column *columns, size_t count, size_t limit)
{
    size_t width = measure_table(rows, columns, count);
    for (size_t cell = CELL_WIDTH_MAX; width > limit && cell >= CELL_WIDTH_MIN; cell -= GAP) {
        shorten(rows, "name", cell);
        shorten(rows, "position", cell);
        width = measure_table(rows, columns, count);
    }
    return width;
}

/* Prints the columns, and each row's last line beside or below them. */
static void print_table(json_t *rows, const struct cli_column *columns, size_t count)
{
    size_t limit = MAX(terminal_text_line_width(), INDENT + LAST_LINE_MIN);
    size_t used = fit_table(rows, columns, count, limit) + GAP;
    bool is_beside = used + LAST_LINE_MIN <= limit;
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    cli_format_rows(&text, rows, columns, count);
    shorten(rows, "last_line", limit - (is_beside ? used : INDENT));
    char *rest = text.data;
    printf("%s%s\n", strsep(&rest, "\n"), is_beside ? "  LAST LINE" : "");
    json_foreach_item(row, rows) {
        const char *last_line = json_get_str(row, "last_line", "");
        fputs(strsep(&rest, "\n"), stdout);
        if (is_beside)
            printf("  %s", *last_line ? last_line : "-");
        else if (*last_line)
            printf("\n%*s%s", INDENT, "", last_line);
        putchar('\n');
    }
}

static void print_runs(const json_t *runs, bool has_mirror)
{
    static const struct cli_column all[] = {
        {"id", "ID", 0},           {"name", "NAME", 0},
        {"state", "STATE", 0},     {"position", "POSITION", 0},
        {"verdict", "VERDICT", 0}, {"continued", "CONTINUED", 0},
        {"saved", "SAVED", 1},     {"mirrored", "MIRROR", 1},
        {"gpus", "GPUS", 1},       {"size", "SIZE", 1}};
    autojson json_t *rows = json_array();
    bool has_continued = false;
    json_foreach_item(run, runs) {
        json_t *row = format_run(run);
        has_continued |= json_is_string(json_object_get(row, "continued"));
        json_array_append_new(rows, row);
    }
    struct cli_column columns[COUNTOF(all)];
    size_t count = 0;
    for (size_t i = 0; i < COUNTOF(all); i++) {
        if (!has_mirror && !strcmp(all[i].key, "mirrored"))
            continue;
        if (has_continued || strcmp(all[i].key, "continued") != 0)
            columns[count++] = all[i];
    }
    print_table(rows, columns, count);
}

static void print_difference(const json_t *run)
{
    const json_t *verification = json_object_get(run, "verification");
    if (!strcmp(json_get_str(verification, "state", ""), "differs"))
        runs_print_line(stdout, MSG_RUNS_VERIFICATION_TEXT, json_get_str(run, "name", ""),
                        json_get_str(verification, "text", ""));
}

static void print_unsaved_cells(const json_t *run)
{
    autofree char *cells = cell_range_describe(json_object_get(run, "unsaved_cells"));
    if (cells)
        runs_print_line(stdout, MSG_RUNS_CELLS_UNSAVED_TEXT, json_get_str(run, "name", ""), cells);
}

/* Returns "savepoint 7 of a (epoch=3)", or NULL for a run that is no fork. Heap. */
static char *format_fork(const json_t *run)
{
    const json_t *fork = json_object_get(run, "forked_from");
    if (!json_is_object(fork))
        return NULL;
    const char *position = json_get_str(fork, "position", "");
    return xasprintf("savepoint %lld of %s%s%s%s", (long long)json_get_int(fork, "version", 0),
                     json_get_str(fork, "name", ""), *position ? " (" : "", position,
                     *position ? ")" : "");
}

static void print_fork(const json_t *run)
{
    autofree char *place = format_fork(run);
    if (place)
        runs_print_line(stdout, MSG_RUNS_FORKED_TEXT, json_get_str(run, "name", ""), place);
}

void runs_print_list(const json_t *list)
{
    const json_t *runs = json_object_get(list, "runs");
    print_runs(runs, json_is_object(json_object_get(list, "mirror")));
    json_foreach_item(run, runs) {
        print_fork(run);
        print_unsaved_cells(run);
        print_difference(run);
        runs_print_health(run);
    }
}

static void print_field(const char *label, const char *text)
{
    if (text && *text)
        runs_print_line(stdout, "%-*s%s", INDENT, label, text);
}

static void print_list(const char *label, const json_t *texts)
{
    for (size_t i = 0; i < json_array_size(texts); i++)
        print_field(i ? "" : label, json_string_value(json_array_get(texts, i)));
}

static void print_command(const json_t *words)
{
    autobuf struct buf line = BUF_INIT(BUF_DEFAULT_MAX);
    for (size_t i = 0; i < json_array_size(words); i++) {
        autofree char *word = shell_word("%s", json_string_value(json_array_get(words, i)));
        buf_add(&line, "%s%s", i ? " " : "", word);
    }
    print_field("Command", buf_str(&line));
}

void runs_print_details(const json_t *run)
{
    static const struct cli_column columns[] = {{"version", "VERSION", 1},
                                                {"time", "SAVED(UTC)", 0},
                                                {"position", "POSITION", 0},
                                                {"loss", "LOSS", 1},
                                                {"resumable", "EXACT", 1}};
    const json_t *savepoints = json_object_get(run, "savepoints");
    runs_print_files_hint(run);
    print_field("Run", json_get_str(run, "path", json_get_str(run, "name", NULL)));
    print_field("State", format_state(run));
    autofree char *fork = format_fork(run);
    print_field("Forked", fork);
    print_field("Error", json_get_str(run, "error", NULL));
    autojson json_t *continued = format_verification(run);
    print_field("Continued", json_string_value(continued));
    print_field("", json_get_str(json_object_get(run, "verification"), "text", NULL));
    print_command(json_object_get(run, "command"));
    print_field("Launcher", json_get_str(run, "launcher", NULL));
    print_field("Folder", json_get_str(run, "folder", NULL));
    print_field("Host", json_get_str(run, "host", NULL));
    const json_t *overhead = json_object_get(run, "overhead");
    if (json_is_number(overhead))
        runs_print_line(stdout, "%-*s%.1f%% of its time", INDENT, "Overhead",
                        100 * json_number_value(overhead));
    print_list("Kept", json_object_get(run, "kept"));
    print_list("Notes", json_object_get(run, "notes"));
    putchar('\n');
    runs_print_health(run);
    runs_print_attempts(run);
    print_unsaved_cells(run);
    if (!json_array_size(savepoints)) {
        runs_print_line(stdout, MSG_RUNS_NO_SAVEPOINT_TEXT, json_get_str(run, "name", ""));
        return;
    }
    autojson json_t *rows = json_array();
    int64_t current = json_get_bool(run, "unfinished", 0) ? json_get_int(run, "version", 0) : 0;
    json_foreach_item(savepoint, savepoints)
        json_array_append_new(rows, format_savepoint(savepoint, current));
    print_table(rows, columns, COUNTOF(columns));
}
