#include "impact/analysis/report.h"

#include <assert.h>
#include <ctype.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/utf8.h"
#include "impact/analysis/ranking.h"

#define NAME_COLUMN_MAX 48
#define LOCATION_COLUMN_MAX 60
#define COMMAND_WIDTH 72

static long long number_of(const json_t *object, const char *key)
{
    return (long long)json_get_int(object, key, 0);
}

static const char *text_of(const json_t *object, const char *key)
{
    return json_get_str(object, key, "");
}

/* ---- The document ---- */

/* File names and commands are arbitrary bytes. Control characters would act on a terminal. */
static json_t *make_text(const char *bytes)
{
    autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    IGNORE_RESULT(utf8_repair(bytes, strlen(bytes), &b)); /* a record is far below the maximum */
    for (size_t i = 0; i < b.len; i++)
        if ((unsigned char)b.data[i] < ' ' || b.data[i] == 0x7f)
            b.data[i] = ' ';
    return json_string_nocheck(buf_str(&b));
}

/* `set` is an object whose keys are the members. */
static json_t *list_members(json_t *set)
{
    json_t *list = json_array(), *value;
    const char *key;
    json_object_foreach(set, key, value) json_array_append_new(list, json_string(key));
    json_decref(set);
    return list;
}

static json_t *name_channel(const struct arrival *a)
{
    const char *sent = a->sender->label, *received = a->receiver->label;
    autofree char *name = a->sender->channel == GRAPH_OUTSIDE
                              ? xasprintf("%s, untraced peers, %s", sent, received)
                              : xstrdup(sent);
    return make_text(name);
}

static json_t *describe_path(const struct recorded_function *const *changed,
                             const struct arrival *arrivals, size_t process, json_t *widened_by)
{
    json_t *hops = json_array();
    for (const struct arrival *a = &arrivals[process]; a->sender;
         process = a->sender->process, a = a->previous) {
        bool observed = !a->sender->unobserved && !a->receiver->unobserved;
        json_t *channel = name_channel(a);
        if (!observed)
            json_set_bool(widened_by, json_string_value(channel), true);
        json_array_insert_new(
            hops, 0,
            json_pack("{s:I,s:I,s:o,s:b}", "from", (json_int_t)a->sender->process + 1, "to",
                      (json_int_t)process + 1, "channel", channel, "observed", observed));
    }
    return json_pack("{s:o,s:I,s:o}", "function", make_text(changed[process]->name), "process",
                     (json_int_t)process + 1, "hops", hops);
}

/* The transfer by which the change first reaches a process; NULL if it starts there or never comes.
 */
static json_t *describe_message(const struct recording *processes, const struct arrival *a)
{
    const struct arrival *first_hop = a;
    if (!a->sender)
        return NULL;
    while (first_hop->previous->sender)
        first_hop = first_hop->previous;
    uint64_t changed = first_hop->previous->time;
    bool has_delay = a->time >= changed && processes[first_hop->sender->process].host ==
                                               processes[a->receiver->process].host;
    const struct graph_port *port = a->sender;
    const struct graph_transfer *first = impact_first_send(port, a->previous->time);
    json_t *message = json_pack("{s:I,s:o,s:o?}", "from", (json_int_t)port->process + 1, "channel",
                                name_channel(a), "delay_s",
                                has_delay ? json_real((double)(a->time - changed) / 1e9) : NULL);
    if (!port->interval && first)
        json_object_update_new(message, json_pack("{s:I,s:I}", "first_send",
                                                  (json_int_t)(first - port->transfers) + 1,
                                                  "sends", (json_int_t)port->transfer_count));
    return message;
}

/* Returns a list of affected functions for each process. */
static json_t *list_functions(const struct graph *g, const struct impact *impact)
{
    size_t count;
    autofree struct ranked_function *ranked = ranking_compute(g, impact, &count);
    json_t *lists = json_array();
    for (size_t p = 0; p < g->processes->count; p++)
        json_array_append_new(lists, json_array());
    for (size_t i = 0; i < count; i++) {
        const struct recorded_function *f = ranked[i].function;
        json_array_append_new(json_array_get(lists, ranked[i].process),
                              json_pack("{s:o,s:o,s:I,s:b,s:I,s:I,s:I}", "name", make_text(f->name),
                                        "file", make_text(f->file), "line", (json_int_t)f->line,
                                        "widened", ranked[i].verdict == VERDICT_WIDENED, "distance",
                                        (json_int_t)ranked[i].distance, "rank",
                                        (json_int_t)ranked[i].rank, "row",
                                        (json_int_t)ranked[i].row));
    }
    return lists;
}

static json_t *describe_process(const struct recording *processes, size_t process,
                                const struct recorded_function *const *changed,
                                const struct impact *impact, json_t *widened_by)
{
    const struct recording *r = &processes[process];
    bool any_widened = false;
    for (size_t i = 0; i < r->function_count; i++)
        any_widened |= impact_verdict(impact, process, &r->functions[i]) == VERDICT_WIDENED;
    json_t *path = impact->observed[process].time == TRACE_NEVER
                       ? NULL
                       : describe_path(changed, impact->observed, process, widened_by);
    json_t *widened_path =
        any_widened ? describe_path(changed, impact->widened, process, widened_by) : NULL;
    json_t *message =
        describe_message(processes, path ? &impact->observed[process] : &impact->widened[process]);
    return json_pack("{s:I,s:o,s:I,s:o,s:s?,s:I,s:o?,s:o?,s:o?}", "id", (json_int_t)process + 1,
                     "host", make_text(r->host_name), "pid", (json_int_t)r->header.pid, "command",
                     make_text(r->header.command), "partial", recording_partial_reason(r),
                     "recorded", (json_int_t)r->function_count, "path", path, "widened_path",
                     widened_path, "message", message);
}

/* Returns the process's nearest function, or NULL. Top-level code says little about where a change
 * arrives, so any other function is preferred unless that code has changed itself. */
static const json_t *find_receiver(const json_t *process)
{
    const json_t *nearest[2] = {0}, *f;
    size_t i;
    json_array_foreach(json_object_get(process, "functions"), i, f)
    {
        bool is_top_level = number_of(f, "distance") && !strcmp(text_of(f, "name"), "<module>");
        const json_t **best = &nearest[is_top_level];
        if (!*best || number_of(f, "rank") < number_of(*best, "rank"))
            *best = f;
    }
    return nearest[0] ? nearest[0] : nearest[1];
}

/* Processes are of one kind if they have the same command, apart from its numbers, and the same
 * first and nearest functions. `kinds` maps these to the first such process. */
static json_t *classify_process(const struct recording *r, const json_t *process, json_t *kinds)
{
    const json_t *receiver = find_receiver(process);
    if (!receiver)
        return json_null();
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    buf_add(&text, "%lld %s ", number_of(receiver, "row"), r->functions->name);
    for (const char *c = r->header.command; *c; c++)
        if (!isdigit((unsigned char)*c))
            buf_add(&text, "%c", *c);
    autojson json_t *key = make_text(buf_str(&text));
    if (!json_object_get(kinds, json_string_value(key)))
        json_object_set(kinds, json_string_value(key), json_object_get(process, "id"));
    return json_incref(json_object_get(kinds, json_string_value(key)));
}

static json_t *list_untraced_peers(const struct graph *g, const struct impact *impact)
{
    json_t *peers = json_object();
    for (size_t i = 0; i < g->senders.count; i++) {
        const struct graph_port *port = &g->senders.items[i];
        uint64_t since = impact->widened[port->process].time;
        if (port->escapes && since != TRACE_NEVER && impact_first_send(port, since)) {
            autojson json_t *label = make_text(port->label);
            json_set_bool(peers, json_string_value(label), true);
        }
    }
    return list_members(peers);
}

/* Adds the host of "ADDRESS:PORT", which ends at a space, to a set. */
static void add_address(json_t *set, const char *text)
{
    const char *colon = memrchr(text, ':', strcspn(text, " "));
    autofree char *address = xasprintf("%.*s", colon ? (int)(colon - text) : 0, text);
    autojson json_t *name = make_text(address);
    if (*address)
        json_set_bool(set, json_string_value(name), true);
}

/* The addresses at the far end of a TCP connection that no traced process has at its own end. */
static json_t *list_missing_hosts(const struct recordings *all)
{
    autojson json_t *traced = json_object();
    json_t *peers = json_object(), *value;
    const char *address;
    for (const struct recording *r = all->items; r < all->items + all->count; r++)
        for (size_t i = 0; i < r->channel_count; i++) {
            const struct trace_channel *c = r->channels[i];
            const char *arrow = strstr(c->label, " > "); /* "tcp SOURCE > TARGET" */
            if (!c->spans_hosts || c->kind != TRACE_STREAM || !arrow ||
                strncmp(c->label, "tcp ", 4))
                continue;
            add_address(c->direction == TRACE_SEND ? traced : peers, c->label + 4);
            add_address(c->direction == TRACE_SEND ? peers : traced, arrow + 3);
        }
    json_object_foreach(traced, address, value) json_object_del(peers, address);
    return list_members(peers);
}

json_t *report_build(const struct graph *g, const struct recorded_function *const *changed,
                     const struct impact *impact)
{
    json_t *processes = json_array(), *widened_by = json_object();
    autojson json_t *functions = list_functions(g, impact);
    autojson json_t *kinds = json_object();
    bool partial = g->processes->skipped;
    for (size_t p = 0; p < g->processes->count; p++) {
        const struct recording *r = &g->processes->items[p];
        partial |= recording_partial_reason(r) != NULL;
        json_t *process = describe_process(g->processes->items, p, changed, impact, widened_by);
        json_object_set(process, "functions", json_array_get(functions, p));
        json_object_set_new(process, "kind", classify_process(r, process, kinds));
        json_array_append_new(processes, process);
    }
    return json_pack("{s:I,s:I,s:o,s:b,s:I,s:o,s:o,s:o}", "function_count",
                     (json_int_t)ranking_count_functions(g->processes), "host_count",
                     (json_int_t)recordings_host_count(g->processes), "missing_hosts",
                     list_missing_hosts(g->processes), "partial", partial, "unreadable_files",
                     (json_int_t)g->processes->skipped, "widened_by", list_members(widened_by),
                     "untraced_peers", list_untraced_peers(g, impact), "processes", processes);
}

/* ---- Table ---- */

/* Shortens a command to its program's base name and the first arguments. */
static char *summarize_command(const json_t *process)
{
    const char *command = text_of(process, "command");
    const char *slash = memrchr(command, '/', strcspn(command, " "));
    const char *start = slash ? slash + 1 : command;
    int len = (int)strnlen(start, COMMAND_WIDTH);
    while ((start[len] & 0xc0) == 0x80)
        len--;
    return xasprintf("%.*s%s", len, start, start[len] ? "..." : "");
}

/* Returns " on HOST" if the trace has several, or "" (heap). */
static char *locate_process(const json_t *report, const json_t *process)
{
    bool named = number_of(report, "host_count") > 1 && *text_of(process, "host");
    return named ? xasprintf(" on %s", text_of(process, "host")) : xstrdup("");
}

static void print_path(const char *title, const json_t *path, FILE *out)
{
    if (!json_is_object(path))
        return;
    fprintf(out, "  %s: %s in process %lld", title, text_of(path, "function"),
            number_of(path, "process"));
    json_foreach_item(hop, json_object_get(path, "hops"))
        fprintf(out, " -> [%s] -> process %lld", text_of(hop, "channel"), number_of(hop, "to"));
    fputc('\n', out);
}

static void print_message(const json_t *message, FILE *out)
{
    if (!json_is_object(message))
        return;
    fprintf(out, "  Carried by: %s from process %lld", text_of(message, "channel"),
            number_of(message, "from"));
    if (number_of(message, "sends"))
        fprintf(out, ", starting with send %lld of %lld", number_of(message, "first_send"),
                number_of(message, "sends"));
    const json_t *delay = json_object_get(message, "delay_s");
    if (json_is_number(delay))
        fprintf(out, ", %.1f ms after the change", 1000 * json_number_value(delay));
    fputc('\n', out);
}

/* Numbers of processes, in ascending order. */
struct process_list {
    long long *ids;
    size_t count;
};

static void add_process(struct process_list *l, const json_t *process)
{
    ARRAY_APPEND(l->ids, l->count, number_of(process, "id"));
}

/* Prints a list such as 1,3-9. */
static void print_process_list(const struct process_list *l, FILE *out)
{
    for (size_t first = 0, last = 0; first < l->count; first = ++last) {
        while (last + 1 < l->count && l->ids[last + 1] == l->ids[last] + 1)
            last++;
        fprintf(out, "%s%lld", first ? "," : "", l->ids[first]);
        if (last > first)
            fprintf(out, "-%lld", l->ids[last]);
    }
}

struct row {
    const json_t *function; /* in the process where it is nearest */
    struct process_list processes;
    bool is_observed; /* not widened in at least one of them */
    bool is_receiver; /* of some kind of process */
    bool is_listed;
};

struct kind {
    const json_t *process, *receiver; /* the nearest process of this kind, and its function */
    struct process_list processes;
};

struct table {
    struct row *rows;
    struct kind *kinds; /* nearest first */
    size_t row_count, kind_count;
};

static bool is_nearer(const json_t *function, const json_t *other)
{
    return !other || number_of(function, "rank") < number_of(other, "rank");
}

static void collect_rows(const json_t *processes, struct table *t)
{
    size_t total = 0;
    json_foreach_item(process, processes)
        total += json_array_size(json_object_get(process, "functions"));
    t->rows = xcalloc(total + 1, sizeof *t->rows);
    json_foreach_item(process, processes) {
        json_foreach_item(f, json_object_get(process, "functions")) {
            size_t number = (size_t)number_of(f, "row");
            assert(number >= 1 && number <= total);
            struct row *row = &t->rows[number - 1];
            if (is_nearer(f, row->function))
                row->function = f;
            row->is_observed |= !json_get_bool(f, "widened", 0);
            add_process(&row->processes, process);
            t->row_count = number > t->row_count ? number : t->row_count;
        }
    }
}

static int compare_kinds(const void *left, const void *right)
{
    long long a = number_of(((const struct kind *)left)->receiver, "rank");
    long long b = number_of(((const struct kind *)right)->receiver, "rank");
    return COMPARE(a, b);
}

static void collect_kinds(const json_t *processes, struct table *t)
{
    const json_t *process;
    size_t i;
    t->kinds = xcalloc(json_array_size(processes) + 1, sizeof *t->kinds);
    json_array_foreach(processes, i, process)
    {
        const json_t *receiver = find_receiver(process);
        if (!receiver)
            continue;
        struct kind *kind = &t->kinds[number_of(process, "kind") - 1];
        if (is_nearer(receiver, kind->receiver)) {
            kind->process = process;
            kind->receiver = receiver;
        }
        add_process(&kind->processes, process);
        t->rows[number_of(receiver, "row") - 1].is_receiver = true;
    }
    for (i = 0; i < json_array_size(processes); i++)
        if (t->kinds[i].process)
            t->kinds[t->kind_count++] = t->kinds[i];
    qsort(t->kinds, t->kind_count, sizeof *t->kinds, compare_kinds);
}

/* The nearest functions get half of the rows. Receivers come next, however far they are. */
static void choose_rows(struct table *t, long long top)
{
    long long left = top;
    for (size_t i = 0; i < t->row_count && left > 0; i++) {
        t->rows[i].is_listed = left > top / 2 || t->rows[i].is_receiver;
        left -= t->rows[i].is_listed;
    }
    for (size_t i = 0; i < t->row_count && left > 0; i++) {
        left -= !t->rows[i].is_listed;
        t->rows[i].is_listed = true;
    }
}

/* Returns FILE:LINE, relative to `folder` if that is not NULL and holds the file (heap). */
static char *locate_function(const json_t *f, const char *folder)
{
    const char *file = text_of(f, "file");
    size_t len = folder ? strlen(folder) : 0;
    if (len && !strncmp(file, folder, len) && file[len] == '/')
        file += len + 1;
    return number_of(f, "line") ? xasprintf("%s:%lld", file, number_of(f, "line")) : xstrdup(file);
}

static int widen_column(int width, const char *text, size_t limit)
{
    int len = (int)strnlen(text, limit);
    return len > width ? len : width;
}

static void print_rows(const struct table *t, FILE *out)
{
    autofree char *folder = getcwd(NULL, 0);
    int name_width = (int)strlen("FUNCTION"), location_width = (int)strlen("LOCATION");
    for (const struct row *row = t->rows; row < t->rows + t->row_count; row++) {
        if (!row->is_listed)
            continue;
        autofree char *location = locate_function(row->function, folder);
        name_width = widen_column(name_width, text_of(row->function, "name"), NAME_COLUMN_MAX);
        location_width = widen_column(location_width, location, LOCATION_COLUMN_MAX);
    }
    fprintf(out, "  %-*s  DISTANCE  %-*s  PROCESSES\n", name_width, "FUNCTION", location_width,
            "LOCATION");
    for (const struct row *row = t->rows; row < t->rows + t->row_count; row++) {
        if (!row->is_listed)
            continue;
        autofree char *location = locate_function(row->function, folder);
        fprintf(out, "  %-*s  %8lld  %-*s  ", name_width, text_of(row->function, "name"),
                number_of(row->function, "distance"), location_width, location);
        print_process_list(&row->processes, out);
        fputs(row->is_observed ? "\n" : "  (widened)\n", out);
    }
    fputc('\n', out);
}

static void print_kind(const json_t *report, const struct kind *kind, FILE *out)
{
    const json_t *process = kind->process, *message = json_object_get(process, "message");
    autofree char *command = summarize_command(process);
    autofree char *host = locate_process(report, process);
    fprintf(out, "Process %lld (pid %lld%s): %s\n", number_of(process, "id"),
            number_of(process, "pid"), host, command);
    if (kind->processes.count > 1) {
        fputs("  Processes of this kind: ", out);
        print_process_list(&kind->processes, out);
        fputc('\n', out);
    }
    print_path("Path", json_object_get(process, "path"), out);
    print_path("Widened path", json_object_get(process, "widened_path"), out);
    print_message(message, out);
    if (number_of(kind->receiver, "distance"))
        fprintf(out, "  Received in: %s\n", text_of(kind->receiver, "name"));
    fputc('\n', out);
}

static void print_notes(const json_t *report, const char *key, const char *title, FILE *out)
{
    json_foreach_item(note, json_object_get(report, key))
        fprintf(out, "%s: %s\n", title, json_string_value(note));
}

static void print_functions(const json_t *report, long long top, FILE *out)
{
    const json_t *processes = json_object_get(report, "processes");
    struct table t = {0};
    size_t affected_processes = 0;
    collect_rows(processes, &t);
    collect_kinds(processes, &t);
    choose_rows(&t, top);
    if (t.row_count && top > 0)
        print_rows(&t, out);
    for (size_t i = 0; i < t.kind_count; i++) {
        print_kind(report, &t.kinds[i], out);
        affected_processes += t.kinds[i].processes.count;
        free(t.kinds[i].processes.ids);
    }
    if ((long long)t.row_count > top)
        fprintf(out, "The table has %lld functions; --all lists the rest.\n", top);
    if (!t.row_count && json_array_size(json_object_get(report, "added")))
        fputs("Affected: unknown, because no file with added functions is in the trace. Record the "
              "new version.\n",
              out);
    else
        fprintf(out, "Affected: %zu of %lld functions, in %zu of %zu processes.\n", t.row_count,
                number_of(report, "function_count"), affected_processes,
                json_array_size(processes));
    for (size_t i = 0; i < t.row_count; i++)
        free(t.rows[i].processes.ids);
    free(t.rows);
    free(t.kinds);
}

static void print_added(const json_t *report, FILE *out)
{
    const json_t *pattern;
    size_t k;
    json_foreach_item(added, json_object_get(report, "added")) {
        const json_t *patterns = json_object_get(added, "queried_as");
        if (!json_array_size(patterns))
            continue;
        fprintf(out, "Added: %s; queried as", text_of(added, "function"));
        json_array_foreach(patterns, k, pattern)
            fprintf(out, "%s %s", k ? "," : "", json_string_value(pattern));
        fputc('\n', out);
    }
}

void report_print_table(const json_t *report, long long top, FILE *out)
{
    const json_t *processes = json_object_get(report, "processes");
    print_functions(report, top, out);
    print_added(report, out);
    print_notes(report, "not_run", "Changed, but not in the trace", out);
    print_notes(report, "not_analyzed", "Changed, but not analyzed", out);
    print_notes(report, "widened_by", "Widened by", out);
    print_notes(report, "untraced_peers", "May also affect an untraced peer", out);
    print_notes(report, "missing_hosts", "Host without a trace, whose functions are unknown", out);
    json_foreach_item(process, processes) {
        autofree char *host = locate_process(report, process);
        if (*text_of(process, "partial"))
            fprintf(out, "Partial trace of process %lld (pid %lld%s): %s.\n",
                    number_of(process, "id"), number_of(process, "pid"), host,
                    text_of(process, "partial"));
    }
    if (number_of(report, "unreadable_files"))
        fprintf(out, "Partial trace: files that end within their header were skipped (%lld).\n",
                number_of(report, "unreadable_files"));
}

/* ---- Graphviz ---- */

static void print_escaped(const char *text, FILE *out)
{
    for (; *text; text++) {
        if (*text == '"' || *text == '\\')
            fputc('\\', out);
        fputc(*text, out);
        if (*text == '&')
            fputs("amp;", out);
    }
}

static void print_node(const json_t *report, const json_t *process, FILE *out)
{
    autofree char *command = summarize_command(process);
    autofree char *host = locate_process(report, process);
    fprintf(out, "  p%lld [label=\"Process %lld", number_of(process, "id"),
            number_of(process, "id"));
    print_escaped(host, out);
    fputs(*text_of(process, "partial") ? " (partial): " : ": ", out);
    print_escaped(command, out);
    fputs("\\l", out);
    json_foreach_item(f, json_object_get(process, "functions")) {
        fputs("\" +\n    \"  ", out); /* Graphviz limits the length of one string */
        print_escaped(text_of(f, "name"), out);
        fputs(json_get_bool(f, "widened", 0) ? " (widened)\\l" : "\\l", out);
    }
    fputs("\"];\n", out);
}

/* `seen` is the set of edges already printed. */
static void print_edges(const json_t *path, json_t *seen, bool *needs_node, FILE *out)
{
    json_foreach_item(hop, json_object_get(path, "hops")) {
        autofree char *key = json_text(hop);
        if (json_object_get(seen, key))
            continue;
        json_set_bool(seen, key, true);
        needs_node[number_of(hop, "from")] = true;
        fprintf(out, "  p%lld -> p%lld [label=\"", number_of(hop, "from"), number_of(hop, "to"));
        print_escaped(text_of(hop, "channel"), out);
        fputs(json_get_bool(hop, "observed", 0) ? "\"];\n" : "\", style=dashed];\n", out);
    }
}

void report_print_dot(const json_t *report, FILE *out)
{
    const json_t *processes = json_object_get(report, "processes"), *process;
    autofree bool *needs_node = xcalloc(json_array_size(processes) + 1, sizeof *needs_node);
    autojson json_t *seen = json_object();
    size_t i;
    fputs("digraph impact {\n  node [shape=box];\n", out);
    json_array_foreach(processes, i, process)
    {
        if (!json_array_size(json_object_get(process, "functions")))
            continue;
        needs_node[i + 1] = true;
        print_edges(json_object_get(process, "path"), seen, needs_node, out);
        print_edges(json_object_get(process, "widened_path"), seen, needs_node, out);
    }
    json_array_foreach(processes, i, process)
    {
        if (needs_node[i + 1])
            print_node(report, process, out);
    }
    fputs("}\n", out);
}
