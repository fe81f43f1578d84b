/* What a cell needs. The request precedes its code (sched/request.h):
 *     %%reitos gpu=1 cpu=4      this cell
 *     %reitos need cpu=2        this one and all that follow
 *     %reitos hold 10m cpu=2    this one, and it stays with the kernel for so long
 *     %%reitos deferrable=6h    this one, which may start so much later, when energy is clean
 * or, as the same words, in the message's metadata (reitos.need), where JupyterLab puts that of the
 * cell, or in its kernelspec's. As a rule it is nothing. */
#include "shim/kernel_need.h"

#include <ctype.h>
#include <string.h>

#include "base/alloc.h"
#include "base/number.h"
#include "base/text.h"
#include "sched/request.h"
#include "shim/kernel_own.h"

#define HOLD_US (600 * SCHED_SECOND) /* when it is not said for how long */

static const struct sched_need none = {.share = SCHED_WHOLE};

/* Of cells of this kernel that say nothing themselves, until one does. */
static int need_of_spec(struct kernel *k, struct err *e)
{
    const char *text = json_get_str(k->spec, "need", "");
    if (k->spec_read)
        return 0;
    k->spec_read = 1;
    int rc = need_parse(text, strlen(text), &k->need, e);
    return rc < 0 ? err_wrap(e, "kernelspec %s", json_get_str(k->spec, "name", "")) : 0;
}

/* 1: it says something. */
static int need_of_metadata(struct jmsg *m, struct kernel_wish *ret, struct err *e)
{
    autojson json_t *metadata = NULL;
    if (jmsg_json(m, JPART_METADATA, &metadata, NULL) < 0)
        return 0;
    const json_t *ours = json_object_get(metadata, "reitos"), *need = json_object_get(ours, "need");
    bool misplaced = json_is_string(ours) || json_object_get(ours, "gpu") ||
                     json_object_get(ours, "cpu") || json_object_get(ours, "mem");
    if (!need && !misplaced)
        return 0;
    if (!json_is_string(need))
        return err_set(e, ERR_INVALID,
                       "reitos.need in the cell's metadata: must be a string, for example "
                       "\"gpu=1 cpu=4 mem=8G\"");
    int rc = need_parse_cell(json_string_value(need), json_string_length(need), &ret->need,
                             &ret->defer_us, e);
    return rc < 0 ? err_wrap(e, "reitos.need in the cell's metadata") : 1;
}

static int hold_time(const char *text, int64_t most, int64_t *ret, struct err *e)
{
    if (!strcasecmp(text, "off")) {
        *ret = HOLD_OFF;
        return 0;
    }
    if (number_time(text, ret) < 0 || !*ret)
        return err_set(e, ERR_INVALID,
                       "%%reitos hold: \"%.*s\" is not a duration; write 10m, 1h or off",
                       text_excerpt_length(text, strlen(text)), text);
    if (*ret > most)
        return err_set(e, ERR_INVALID,
                       "%%reitos hold %s: exceeds the maximum of %lld s (--lend-hold)", text,
                       (long long)(most / SCHED_SECOND));
    return 0;
}

/* Length of the leading "10m", "10 min" or "off"; 0 if the words start with a resource. */
static size_t hold_time_length(const char *words)
{
    size_t n = strcspn(words, " ,=:");
    const char *next = words + n + (words[n] == ' ');
    if (!isdigit((unsigned char)*words))
        return *words == '-' || *next == '=' || *next == ':' ? 0 : n;
    if (strspn(words, "0123456789.") == n)
        return (size_t)(next - words) + strcspn(next, " ,");
    return n;
}

/* "10m cpu=2": for how long, and what; each may be left out. */
static int hold_of(struct kernel *k, const char *words, struct kernel_wish *ret, struct err *e)
{
    size_t n = hold_time_length(words);
    int64_t most = lend_hold_most(k->host->lend);
    ret->hold_us = HOLD_US < most ? HOLD_US : most;
    if (n) {
        autofree char *time = xstrndup(words, n);
        int rc = hold_time(time, most, &ret->hold_us, e);
        words += n;
        if (ret->hold_us == HOLD_OFF && *words)
            return err_set(e, ERR_INVALID, "%%reitos hold off takes no resources");
        if (rc < 0 || ret->hold_us == HOLD_OFF)
            return rc;
    }
    if (!most)
        return err_set(e, ERR_INVALID, "%%reitos hold is disabled on this server (--lend-hold 0)");
    int rc = need_parse(words, strlen(words), &ret->need, e);
    if (rc < 0 || !need_none(&ret->need))
        return rc;
    ret->need = need_none(&k->need) ? k->loan.need : k->need; /* what the last cell had */
    return need_none(&ret->need)
               ? err_set(
                     e, ERR_INVALID,
                     "%%reitos hold: specify the resources, for example %%reitos hold 10m gpu=1")
               : 0;
}

/* What a cell gets that says nothing. */
static const struct sched_need *usual(const struct kernel *k)
{
    return need_none(&k->need) && kernel_lease_holds(k) ? &k->loan.need : &k->need;
}

int kernel_need(struct kernel *k, struct jmsg *m, struct kernel_wish *ret, struct err *e)
{
    autojson json_t *content = NULL;
    struct request_line request;
    *ret = (struct kernel_wish){.need = none};
    int rc = need_of_spec(k, e);
    if (rc < 0)
        return rc;
    k->next_need = k->need;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return 0; /* the kernel will complain about it */
    rc = request_find(json_get_str(content, "code", ""), &request, e);
    if (rc < 0)
        return rc;
    const char *words = request.arguments;
    if (request.kind == REQUEST_CELL)
        return need_parse_cell(words, strlen(words), &ret->need, &ret->defer_us, e);
    if (request.kind == REQUEST_NEED) {
        rc = need_parse(words, strlen(words), &ret->need, e);
        k->next_need = ret->need;
        return rc;
    }
    if (request.kind == REQUEST_HOLD)
        return hold_of(k, words, ret, e);
    rc = need_of_metadata(m, ret, e);
    if (rc == 0 &&
        !json_get_bool(content, "silent", 0)) /* those are questions of pages and tools */
        ret->need = *usual(k);
    return rc < 0 ? rc : 0;
}

char *kernel_need_strip(const char *code)
{
    struct request_line request;
    if (request_find(code, &request, NULL) < 0 || request.kind == REQUEST_NONE)
        return NULL;
    const char *line = request.line.data;
    return xasprintf("%.*s%s", (int)(line - code), code, line + request.line.len);
}

int kernel_need_mark(const struct kernel *k, const struct jmsg *m, const json_t *content,
                     json_t *metadata)
{
    struct request_line request;
    if (m != execq_running(k->queue) ||
        request_find(json_get_str(content, "code", ""), &request, NULL) < 0 ||
        request.kind == REQUEST_NONE)
        return 0;
    const char *command = request.kind == REQUEST_NEED ? "need" : "hold";
    const char *words = strcasecmp(request.arguments, "off") ? request.arguments : "off";
    autofree char *magic =
        request.kind == REQUEST_CELL ? xstrdup("") : xasprintf("%%reitos %s %s", command, words);
    json_object_set_new(
        metadata, "reitos_request",
        json_pack("{s:s%,s:s}", "line", request.line.data, request.line.len, "magic", magic));
    return 1;
}
