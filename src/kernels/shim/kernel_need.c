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
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "gpu/gpu_host.h"
#include "lease/residency.h"
#include "sched/request.h"
#include "shim/kernel_own.h"

#define HOLD_US (600 * SCHED_SECOND) /* when it is not said for how long */

struct kernel_need {
    struct sched_need standing; /* of cells without a request */
    struct sched_need next;     /* the same, once the next cell has started */
    int spec_read;              /* the kernelspec's request has been applied or overridden */
};

static const struct sched_need none = {.share = SCHED_WHOLE};

/* The memory of the kernel's GPU or, if it has none yet, of the smallest that has `bytes`. */
static uint64_t reference_capacity(const struct kernel *k, uint64_t bytes)
{
    uint64_t home = gpu_tenant_devices(&k->gpu, 0), best = 0;
    if (home)
        return residency_capacity(k->host->lend, home & -home);
    for (unsigned i = 0; i < SCHED_DEVICES; i++) {
        uint64_t capacity = residency_capacity(k->host->lend, 1ULL << i);
        if (best < bytes ? capacity > best : capacity >= bytes && capacity < best)
            best = capacity;
    }
    return best;
}

/* Turns gpu-mem= into a fraction of a GPU that also has room for the process's context. */
static int parse_need(const struct kernel *k, const char *text, size_t len, struct sched_need *need,
                      int64_t *defer_us, struct err *e)
{
    uint64_t bytes;
    int rc = need_parse_sized(text, len, need, defer_us, &bytes, e);
    uint64_t capacity = rc == 0 && bytes ? reference_capacity(k, bytes) : 0;
    if (!capacity)
        return rc;
    if (bytes > capacity)
        return err_set(e, ERR_INVALID, "gpu-mem=%lluM: the GPU has only %llu MiB",
                       (unsigned long long)(bytes >> 20), (unsigned long long)(capacity >> 20));
    bytes += gpu_tenant_context_bytes(&k->gpu, capacity);
    if (bytes < capacity)
        need->share = (uint32_t)((bytes * SCHED_WHOLE + capacity - 1) / capacity);
    return 0;
}

/* Of cells of this kernel that say nothing themselves, until one does. */
static int need_of_spec(struct kernel *k, struct err *e)
{
    const char *text = json_get_str(k->spec, "need", "");
    if (k->need->spec_read)
        return 0;
    k->need->spec_read = 1;
    int rc = parse_need(k, text, strlen(text), &k->need->standing, NULL, e);
    return rc < 0 ? err_wrap(e, "kernelspec %s", json_get_str(k->spec, "name", "")) : 0;
}

/* 1: it says something. */
static int need_of_metadata(const struct kernel *k, struct jmsg *m, struct cell_request *ret,
                            struct err *e)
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
    int rc = parse_need(k, json_string_value(need), json_string_length(need), &ret->need,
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
static int hold_of(struct kernel *k, const char *words, struct cell_request *ret, struct err *e)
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
    int rc = parse_need(k, words, strlen(words), &ret->need, NULL, e);
    if (rc < 0 || !need_none(&ret->need))
        return rc;
    ret->need = need_none(&k->need->standing) ? k->loan.need
                                              : k->need->standing; /* what the last cell had */
    return need_none(&ret->need)
               ? err_set(
                     e, ERR_INVALID,
                     "%%reitos hold: specify the resources, for example %%reitos hold 10m gpu=1")
               : 0;
}

/* What a cell gets that says nothing. */
static struct sched_need usual(const struct kernel *k)
{
    if (!need_none(&k->need->standing) || !kernel_lease_holds(k))
        return k->need->standing;
    struct sched_need held = k->loan.need;
    if (k->gpu.elastic) /* the gate has added the GPU, and will again */
        held.devices = 0;
    return held;
}

int kernel_need(struct kernel *k, struct jmsg *m, struct cell_request *ret, struct err *e)
{
    autojson json_t *content = NULL;
    struct request_line request;
    *ret = (struct cell_request){.need = none};
    int rc = need_of_spec(k, e);
    if (rc < 0)
        return rc;
    k->need->next = k->need->standing;
    if (jmsg_json(m, JPART_CONTENT, &content, NULL) < 0)
        return 0; /* the kernel will complain about it */
    rc = request_find(json_get_str(content, "code", ""), &request, e);
    if (rc < 0)
        return rc;
    const char *words = request.arguments;
    if (request.kind == REQUEST_CELL)
        return parse_need(k, words, strlen(words), &ret->need, &ret->defer_us, e);
    if (request.kind == REQUEST_NEED) {
        rc = parse_need(k, words, strlen(words), &ret->need, NULL, e);
        k->need->next = ret->need;
        return rc;
    }
    if (request.kind == REQUEST_HOLD)
        return hold_of(k, words, ret, e);
    rc = need_of_metadata(k, m, ret, e);
    if (rc == 0 &&
        !json_get_bool(content, "silent", 0)) /* those are questions of pages and tools */
        ret->need = usual(k);
    if (rc >= 0 && !ret->need.devices && !json_get_bool(content, "silent", 0))
        ret->need.devices = gpu_host_note_code(&k->gpu, k->pid, json_get_str(content, "code", ""));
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

void kernel_need_commit(struct kernel *k)
{
    k->need->standing = k->need->next;
}

/* `%reitos need` applies to all later cells, on whichever node they run. */
void kernel_need_inherit(struct kernel *k, const char *text)
{
    struct sched_need need = {.share = SCHED_WHOLE};
    if (!text || need_parse(text, strlen(text), &need, NULL) < 0)
        return; /* the kernelspec's request applies */
    k->need->standing = k->need->next = need;
    k->need->spec_read = 1;
}

/* `%reitos log` and the like, which no version is made for (see command_cells.py). */
int kernel_only_asks(const char *code)
{
    code += strspn(code, " \t\n");
    return text_starts_with(code, "%reitos ") && !strchr(code, '\n');
}

/* Silent requests come from clients, and `%reitos` commands only read. */
bool kernel_is_user_code(struct jmsg *m)
{
    autojson json_t *content = NULL;
    return jmsg_json(m, JPART_CONTENT, &content, NULL) == 0 &&
           !json_get_bool(content, "silent", 0) &&
           !kernel_only_asks(json_get_str(content, "code", ""));
}

void kernel_need_describe(const struct kernel *k, json_t *model)
{
    char text[NEED_TEXT_MAX] = "";
    if (!k->need->spec_read)
        return;
    if (!need_none(&k->need->standing))
        need_text(&k->need->standing, text);
    json_set_str(model, "standing_need", text);
}

void kernel_need_init(struct kernel *k)
{
    k->need = xcalloc(1, sizeof *k->need);
    k->need->standing = k->need->next = none;
}

void kernel_need_free(struct kernel *k)
{
    free(k->need);
}
