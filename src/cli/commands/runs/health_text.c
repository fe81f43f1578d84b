/* What `reitos runs` prints about a stall, a diverged loss and the attempts of a run. */
#include <sys/param.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "cli/commands/runs/runs.h"
#include "cli/core/terminal_text.h"

#define LOST_MAX_S 1e9

static void print_stacks(const json_t *stall)
{
    const json_t *stacks = json_object_get(stall, "stacks");
    int64_t lagging = json_get_int(stall, "lagging", -1);
    json_foreach_item(stack, stacks) {
        const json_t *lines = json_object_get(stack, "lines");
        long long rank = json_get_int(stack, "rank", 0);
        if (json_array_size(stacks) > 1)
            runs_print_line(stdout, "  Rank %lld%s:", rank, rank == lagging ? " (lags)" : "");
        if (!json_array_size(lines))
            runs_print_line(stdout, "    " MSG_RUNS_NO_STACK_TEXT);
        json_foreach_item(line, lines)
            runs_print_line(stdout, "    %s", json_string_value(line));
    }
}

void runs_print_health(const json_t *run)
{
    const char *name = json_get_str(run, "name", "");
    const json_t *stall = json_object_get(run, "stall");
    if (json_get_str(run, "divergence", NULL))
        runs_print_line(stdout, MSG_RUNS_DIVERGED_TEXT, name, json_get_str(run, "divergence", ""));
    if (!json_is_object(stall))
        return;
    autojson json_t *duration = runs_format_duration(json_get_int(stall, "seconds", 0));
    runs_print_line(stdout, MSG_RUNS_STALLED_TEXT, name, json_string_value(duration));
    print_stacks(stall);
}

static json_t *format_attempt(const json_t *attempt, size_t number)
{
    json_t *row = json_copy((json_t *)attempt);
    const json_t *lost = json_object_get(attempt, "lost_seconds");
    autofree char *end =
        terminal_text_clean(json_get_str(attempt, "cause", json_get_str(attempt, "state", "")));
    json_set_int(row, "number", (json_int_t)number);
    json_object_set_new(row, "started",
                        json_sprintf("%.19s", json_get_str(attempt, "started_at", "")));
    json_set_str(row, "end", end);
    if (json_is_number(lost))
        json_object_set_new(
            row, "lost",
            runs_format_duration((long long)MIN(json_number_value(lost) + 0.5, LOST_MAX_S)));
    return row;
}

void runs_print_attempts(const json_t *run)
{
    static const struct cli_column columns[] = {{"number", "ATTEMPT", 1},
                                                {"started", "STARTED(UTC)", 0},
                                                {"verification", "CONTINUED", 0},
                                                {"position", "REACHED", 0},
                                                {"lost", "LOST", 1},
                                                {"end", "END", 0}};
    const json_t *attempts = json_object_get(run, "attempts");
    const json_t *share = json_object_get(run, "useful_share");
    size_t omitted = (size_t)json_get_int(run, "attempts_omitted", 0);
    if (json_array_size(attempts) < 2 && !json_get_str(json_array_get(attempts, 0), "cause", NULL))
        return;
    autojson json_t *rows = json_array();
    for (size_t i = 0; i < json_array_size(attempts); i++)
        json_array_append_new(rows, format_attempt(json_array_get(attempts, i), omitted + i + 1));
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    cli_format_rows(&text, rows, columns, COUNTOF(columns));
    fputs(buf_str(&text), stdout);
    if (json_is_number(share)) {
        autofree char *percent = xasprintf("%.0f", 100 * json_number_value(share));
        runs_print_line(stdout, MSG_RUNS_USEFUL_SHARE_TEXT, percent);
    }
    putchar('\n');
}
