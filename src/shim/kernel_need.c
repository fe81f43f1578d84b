/* What a cell needs. It stands in its first line:
 *     %%reitos gpu=1 cpu=4      this cell
 *     %reitos need cpu=2        this one and all that follow
 *     %reitos hold 10m cpu=2    this one, and it stays with the kernel for so long
 *     %%reitos deferrable=6h    this one, which may start so much later, when energy is clean
 * or, as the same words, in the message's metadata (reitos.need), where JupyterLab puts that of the
 * cell, or in its kernelspec's. As a rule it is nothing. */
#include <string.h>

#include "base/alloc.h"
#include "base/number.h"
#include "shim/kernel_own.h"

#define FOR_THIS "%%reitos"
#define FROM_HERE "%reitos need"
#define TO_HOLD "%reitos hold"
#define HOLD_US (600 * SCHED_SECOND) /* when it is not said for how long */

static const struct sched_need none = {.share = SCHED_WHOLE};

/* The words behind `prefix` in the first line; NULL: it has another. */
static const char *wish(const char *code, const char *prefix, size_t *len)
{
    size_t n = strlen(prefix);
    code += strspn(code, " \t\r\n");
    if (strncmp(code, prefix, n) != 0 || !strchr(" \t\r\n", code[n]))
        return NULL;
    *len = strcspn(code + n, "\n");
    return code + n;
}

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
    const json_t *need = json_object_get(json_object_get(metadata, "reitos"), "need");
    if (!need)
        return 0;
    if (!json_is_string(need))
        return err_set(e, ERR_INVALID,
                       "reitos.need in the cell's metadata: must be a text, for example "
                       "\"gpu=1 cpu=4 mem=8G\"");
    int rc = need_parse_cell(json_string_value(need), json_string_length(need), &ret->need,
                             &ret->defer_us, e);
    return rc < 0 ? err_wrap(e, "reitos.need in the cell's metadata") : 1;
}

static int hold_time(const char *text, int64_t most, int64_t *ret, struct err *e)
{
    if (!strcmp(text, "off")) {
        *ret = HOLD_OFF;
        return 0;
    }
    if (number_time(text, ret) < 0 || !*ret)
        return err_set(e, ERR_INVALID, "%%reitos hold: \"%s\" is no time like 10m, and not off",
                       text);
    if (*ret > most)
        return err_set(e, ERR_INVALID,
                       "%%reitos hold %s: the longest that is allowed here is %lld s (lend-hold)",
                       text, (long long)(most / SCHED_SECOND));
    return 0;
}

/* "10m cpu=2": for how long, and what; each may be left out. */
static int hold_of(struct kernel *k, const char *words, size_t len, struct kernel_wish *ret,
                   struct err *e)
{
    char time[32];
    size_t before = strspn(words, " \t\r"), n = strcspn(words + before, " \t\r\n");
    int64_t most = lend_hold_most(k->host->lend);
    ret->hold_us = HOLD_US < most ? HOLD_US : most;
    if (n && !memchr(words + before, '=', n)) {
        snprintf(time, sizeof time, "%.*s", (int)n, words + before);
        int rc = hold_time(time, most, &ret->hold_us, e);
        if (rc < 0 || ret->hold_us == HOLD_OFF)
            return rc;
        words += before + n;
        len -= before + n;
    }
    if (!most)
        return err_set(e, ERR_INVALID, "%%reitos hold: it is not allowed here (lend-hold)");
    int rc = need_parse(words, len, &ret->need, e);
    if (rc < 0 || !need_none(&ret->need))
        return rc;
    ret->need = need_none(&k->need) ? k->loan.need : k->need; /* what the last cell had */
    return need_none(&ret->need)
               ? err_set(e, ERR_INVALID,
                         "%%reitos hold: say what, for example %%reitos hold 10m gpu=1")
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
    size_t len;
    *ret = (struct kernel_wish){.need = none};
    int rc = need_of_spec(k, e);
    if (rc < 0)
        return rc;
    k->next_need = k->need;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return 0; /* the kernel will complain about it */
    const char *code = json_get_str(content, "code", ""), *words = wish(code, FOR_THIS, &len);
    if (words)
        return need_parse_cell(words, len, &ret->need, &ret->defer_us, e);
    words = wish(code, FROM_HERE, &len);
    if (words) {
        rc = need_parse(words, len, &ret->need, e);
        k->next_need = ret->need;
        return rc;
    }
    if ((words = wish(code, TO_HOLD, &len)))
        return hold_of(k, words, len, ret, e);
    rc = need_of_metadata(m, ret, e);
    if (rc == 0 &&
        !json_get_bool(content, "silent", 0)) /* those are questions of pages and tools */
        ret->need = *usual(k);
    return rc < 0 ? rc : 0;
}

char *kernel_need_strip(const char *code)
{
    size_t len;
    const char *words = wish(code, FOR_THIS, &len);
    words = words ? words : wish(code, FROM_HERE, &len);
    words = words ? words : wish(code, TO_HOLD, &len);
    if (!words)
        return NULL;
    return xasprintf("%.*s%s", (int)strspn(code, " \t\r\n"), code, words + len);
}
