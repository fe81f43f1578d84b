/* The HTML report. All text from the runs passes through put_text(). */
#include <math.h>
#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"
#include "compare/diff/report.h"

#define PLOT_LEFT 64
#define PLOT_TOP 10
#define PLOT_WIDTH 720
#define PLOT_HEIGHT 228
#define LOWEST_EXPONENT (-18) /* below one ULP of a float64 */
#define HIGHEST_EXPONENT 1    /* a relative difference is at most 2 */
#define CELL_LABELS_MAX 24

static const char page_head[] =
    "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n"
    "<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n"
    "<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src "
    "'unsafe-inline'\">\n"
    "<title>Run comparison</title><style>\n"
    ":root{color-scheme:light dark}\n"
    "body{font:15px/1.45 system-ui,sans-serif;max-width:62em;margin:2em auto;padding:0 1em}\n"
    "table{border-collapse:collapse;width:100%}\n"
    "th,td{text-align:left;vertical-align:top;padding:.3em 1em .3em 0;border-bottom:1px solid "
    "#8884}\n"
    "td{overflow-wrap:break-word}td:last-child{overflow-wrap:anywhere}.short{white-space:nowrap}\n"
    ".code{font-family:ui-monospace,monospace;font-size:90%}\n"
    "svg{max-width:800px;font-size:12px}text{fill:currentColor}line{stroke:#8884}\n"
    ".different,.differs{fill:#d55e00}.close{fill:#0072b2}.identical{fill:#888}\n"
    "</style></head><body>\n<h1>Run comparison</h1>\n";

static void put_text(struct buf *out, const char *text)
{
    while (*text) {
        size_t plain = strcspn(text, "&<>\"'");
        buf_add(out, "%.*s", (int)plain, text);
        text += plain;
        if (*text)
            buf_add(out, "&#%d;", *text++);
    }
}

/* `tag` may include attributes. */
static void put_element(struct buf *out, const char *tag, const char *text)
{
    buf_add(out, "<%s>", tag);
    put_text(out, text);
    buf_add(out, "</%.*s>", (int)strcspn(tag, " "), tag);
}

/* The first column is set as code. */
static void put_row(struct buf *out, const char *first, const char *second)
{
    buf_add(out, "<tr>");
    put_element(out, "td class=\"code\"", first);
    put_element(out, "td", second);
    buf_add(out, "</tr>\n");
}

static double plot_y(double exponent)
{
    return PLOT_TOP +
           PLOT_HEIGHT * (HIGHEST_EXPONENT - exponent) / (HIGHEST_EXPONENT - LOWEST_EXPONENT);
}

static void put_bar(struct buf *out, const json_t *cell, double x, double width)
{
    const char *status = json_get_str(cell, "status", "");
    double relative = json_number_value(json_object_get(cell, "max_relative"));
    double bottom = plot_y(LOWEST_EXPONENT), top = bottom - 2;
    autofree char *name = report_cell_name(cell);
    if (!json_object_get(cell, "max_relative")) /* unmatched or not compared */
        return;
    if (relative > 0)
        top = fmin(top, plot_y(log10(relative)));
    else if (!strcmp(status, "different") || !strcmp(status, "output differs"))
        top = PLOT_TOP;
    buf_add(
        out,
        "<rect class=\"%s\" x=\"%.1f\" y=\"%.1f\" width=\"%.1f\" height=\"%.1f\" opacity=\"%s\">"
        "<title>Cell %s: %s, %.3g</title></rect>\n",
        status, x + 0.15 * width, top, 0.7 * width, bottom - top, top == PLOT_TOP ? "0.35" : "1",
        name, status, relative);
}

static void put_plot(struct buf *out, const json_t *cells)
{
    size_t i, every = json_array_size(cells) / CELL_LABELS_MAX + 1;
    double width = PLOT_WIDTH / fmax(1, (double)json_array_size(cells));
    json_t *cell;
    buf_add(out, "<h2>Divergence per cell</h2>\n<svg viewBox=\"0 0 800 280\" role=\"img\" "
                 "aria-label=\"Largest relative difference after each cell\">\n"
                 "<text transform=\"translate(12 124) rotate(-90)\" text-anchor=\"middle\">"
                 "Largest relative difference</text>\n"
                 "<text x=\"424\" y=\"274\" text-anchor=\"middle\">Cell</text>\n");
    for (int exponent = LOWEST_EXPONENT + 2; exponent <= 0; exponent += 4)
        buf_add(out,
                "<line x1=\"%d\" x2=\"%d\" y1=\"%.1f\" y2=\"%.1f\"/>"
                "<text x=\"%d\" y=\"%.1f\" text-anchor=\"end\">%g</text>\n",
                PLOT_LEFT, PLOT_LEFT + PLOT_WIDTH, plot_y(exponent), plot_y(exponent),
                PLOT_LEFT - 6, plot_y(exponent) + 4, pow(10, exponent));
    json_array_foreach(cells, i, cell)
    {
        double x = PLOT_LEFT + (double)i * width;
        put_bar(out, cell, x, width);
        if (i % every == 0)
            buf_add(out, "<text x=\"%.1f\" y=\"%d\" text-anchor=\"middle\">%.0lld</text>\n",
                    x + width / 2, PLOT_TOP + PLOT_HEIGHT + 16,
                    (long long)json_get_int(cell, "a", 0));
    }
    buf_add(out,
            "</svg>\n<p>Grey: identical. Blue: within the tolerance. Orange: different; pale if "
            "the difference has no magnitude, as for text or a shape.</p>\n");
}

static void put_cell(struct buf *out, const json_t *cell, bool expanded)
{
    autofree char *name = report_cell_name(cell);
    long long unlisted = json_get_int(cell, "unlisted", 0);
    const json_t *differences = json_object_get(cell, "differences");
    buf_add(out, "<tr><td class=\"short\">%s</td><td class=\"short\">%s</td><td>", name,
            json_get_str(cell, "status", ""));
    put_element(out, "div class=\"code\"", json_get_str(cell, "source", ""));
    put_text(out, json_get_str(cell, "reason", ""));
    if (json_object_get(cell, "output")) {
        autofree char *text = report_output(cell);
        put_text(out, "Output, ");
        put_text(out, text);
    }
    if (json_array_size(differences))
        buf_add(out, "<details%s><summary>New or changed differences: %lld</summary><table>\n",
                expanded ? " open" : "", (long long)json_array_size(differences) + unlisted);
    json_foreach_item(difference, differences) {
        autofree char *text = report_difference(difference);
        put_row(out, json_get_str(difference, "path", ""), text);
    }
    if (json_array_size(differences))
        buf_add(out, "</table>%s</details>", unlisted ? "Further differences are not listed." : "");
    buf_add(out, "</td></tr>\n");
}

static void put_notes(struct buf *out, const json_t *report)
{
    const json_t *causes = json_object_get(report, "causes"),
                 *skipped = json_object_get(report, "not_compared");
    buf_add(out, "<h2>Other differences (A vs B)</h2>\n%s<table>\n",
            json_array_size(causes) ? "" : "<p>None were recorded.</p>");
    json_foreach_item(item, causes) {
        autofree char *text = report_cause(item);
        put_row(out, json_get_str(item, "category", ""), text);
    }
    const json_t *incidental = json_object_get(report, "incidental");
    buf_add(out, "</table>\n%s<table>\n",
            json_array_size(incidental) ? "<h2>Differences that do not count</h2>" : "");
    json_foreach_item(item, incidental) {
        autofree char *values = report_difference(item);
        autofree char *text = xasprintf("%s: %s", json_get_str(item, "reason", ""), values);
        put_row(out, json_get_str(item, "path", ""), text);
    }
    buf_add(out, "</table>\n%s<table>\n",
            json_array_size(skipped) ? "<h2>Variables not compared</h2>" : "");
    json_foreach_item(item, skipped) {
        put_row(out, json_get_str(item, "variable", ""), json_get_str(item, "reason", ""));
    }
    buf_add(out, "</table>\n");
}

void report_html(struct buf *out, const json_t *report)
{
    const json_t *tolerance = json_object_get(report, "tolerance");
    autofree char *headline = report_headline(report);
    autofree char *limits = xasprintf("%lld ULP, relative %g or absolute %g",
                                      (long long)json_get_int(tolerance, "ulp", 0),
                                      json_number_value(json_object_get(tolerance, "rtol")),
                                      json_number_value(json_object_get(tolerance, "atol")));
    buf_add(out, "%s", page_head);
    put_element(out, "p", headline);
    buf_add(out, "<table>\n");
    put_row(out, "A", json_get_str(json_object_get(report, "a"), "path", ""));
    put_row(out, "B", json_get_str(json_object_get(report, "b"), "path", ""));
    put_row(out, "Tolerance", json_is_object(tolerance) ? limits : "None (bitwise)");
    buf_add(out, "</table>\n");
    put_plot(out, json_object_get(report, "cells"));
    buf_add(out, "<h2>Cells</h2>\n<table><tr><th>Cell</th><th>Status</th><th>Source</th></tr>\n");
    json_foreach_item(cell, json_object_get(report, "cells")) {
        put_cell(out, cell, cell == json_object_get(report, "first_divergence"));
    }
    buf_add(out, "</table>\n");
    put_notes(out, report);
    buf_add(out, "</body></html>\n");
}
