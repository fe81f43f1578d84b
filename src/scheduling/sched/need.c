#include "sched/need.h"

#include <ctype.h>
#include <math.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "sched/policy.h"
#include "sched/request.h"

#define CORES_MAX 4096
#define SEPARATORS " ,;"
#define UNITLESS_BYTES_MIN (16 << 20) /* no kernel fits in less, so a unit was forgotten */
#define HOUR (3600 * SCHED_SECOND)
#define MIB ((double)(1 << 20))

#define GPU_NAMES "gpu|gpus|ngpus|num-gpus|gpus-per-node|gpus-per-task|nvidia.com/gpu"
#define CPU_NAMES "cpu|cpus|ncpus|num-cpus|cores|cpus-per-task"
#define MEMORY_NAMES "mem|memory|ram"

/* One "name=value" of a request or limit. */
struct setting {
    struct slice source;
    char name[32], value[64];
};

/* Where settings are stored; those whose destination is NULL are not allowed. */
struct destination {
    struct sched_need *need;
    int64_t *defer_us;
    struct sched_limit *limit;
    uint64_t *gpu_bytes;
};

static int reject(const struct setting *s, const char *why, struct err *e)
{
    const char *text = s->source.data;
    return err_set(e, ERR_INVALID, "%.*s: %s", text_excerpt_length(text, s->source.len), text, why);
}

static bool is_named(const struct setting *s, const char *names)
{
    return text_is_one_of(s->name, strlen(s->name), names);
}

/* Includes a unit that follows after a space, as in "8 GB". */
static size_t value_length(const char *value)
{
    size_t n = strcspn(value, SEPARATORS);
    int64_t ignored;
    if (!n || value[n] != ' ')
        return n;
    size_t longer = n + 1 + strcspn(value + n + 1, SEPARATORS);
    autofree char *joined = xstrndup(value, longer);
    bool has_unit = isalpha((unsigned char)value[n + 1]) &&
                    (number_bytes(joined, &ignored) == 0 || number_time(joined, &ignored) == 0);
    return has_unit ? longer : n;
}

/* Reads "gpu=1", "gpu = 1", "gpu: '1'", "--gpus 1" or "--gres=gpu:1" from normalized text. */
static int read_setting(const char *text, struct setting *s, struct err *e)
{
    bool flag = text_starts_with(text, "--");
    const char *name = flag ? text + 2 : text;
    if (!strncasecmp(name, "gres=", 5) || !strncasecmp(name, "gres ", 5))
        name += 5;
    size_t name_len = strcspn(name, SEPARATORS "=:");
    const char *value = name + name_len + (name[name_len] == ' ');
    s->source = (struct slice){text, strcspn(text, SEPARATORS)};
    if (*value == '=' || *value == ':')
        value += 1 + (value[1] == ' ');
    else if (!flag)
        return reject(s, "expected NAME=VALUE, for example gpu=1 cpu=4 mem=8G", e);
    size_t len = value_length(value);
    s->source.len = (size_t)(value + len - text);
    if (value[len] == ',' && isdigit((unsigned char)value[len + 1])) {
        s->source.len += 1 + strcspn(value + len + 1, SEPARATORS);
        return reject(s, "a number cannot contain a comma; use a decimal point", e);
    }
    if (len >= 2 && (*value == '"' || *value == '\'') && value[len - 1] == *value) {
        value++;
        len -= 2;
    }
    if (name_len >= sizeof s->name || len >= sizeof s->value)
        return reject(s, "too long", e);
    for (size_t i = 0; i < name_len; i++)
        s->name[i] = (char)(name[i] == '_' ? '-' : name[i]);
    s->name[name_len] = '\0';
    memcpy(s->value, value, len);
    s->value[len] = '\0';
    return 0;
}

/* A whole number of devices, or a part of one. */
static int set_gpu(const struct setting *s, struct sched_need *need, struct err *e)
{
    const char *text = s->value;
    int64_t v;
    size_t len = strlen(text);
    if (number_decimal(text, len, SCHED_WHOLE, SCHED_DEVICES * SCHED_WHOLE, &v) < 0 ||
        (v > SCHED_WHOLE && v % SCHED_WHOLE) || (v == 0 && strspn(text, "0.") < len))
        return reject(s, "must be a whole number of GPUs up to 64, or a fraction of one", e);
    need->devices = (uint32_t)(v + SCHED_WHOLE - 1) / SCHED_WHOLE;
    need->share = v % SCHED_WHOLE ? (uint32_t)v : SCHED_WHOLE;
    return 0;
}

/* "4", "4.0" or, in Kubernetes millicores, "4000m". */
static int set_cores(const struct setting *s, struct sched_need *need, struct err *e)
{
    const int64_t whole = 1000000;
    int64_t v;
    size_t len = strlen(s->value);
    bool milli = len && tolower((unsigned char)s->value[len - 1]) == 'm';
    if (number_decimal(s->value, len - milli, milli ? whole / 1000 : whole, CORES_MAX * whole, &v) <
            0 ||
        v % whole)
        return reject(s, "must be a whole number of cores, at most 4096", e);
    need->cores = (uint32_t)(v / whole);
    return 0;
}

static int set_memory(const struct setting *s, struct sched_need *need, struct err *e)
{
    int64_t v;
    if (number_bytes(s->value, &v) < 0 || (double)v / MIB > UINT32_MAX)
        return reject(s, "must be a size with the unit K, M, G or T, for example mem=8G", e);
    if (v > 0 && v < UNITLESS_BYTES_MIN && !s->value[strspn(s->value, "0123456789")])
        return err_set(e, ERR_INVALID,
                       "mem=%s: the unit is missing, so this would mean %s bytes; write mem=%s%s",
                       s->value, s->value, s->value, v <= 256 ? "G" : "M");
    need->memory = (uint32_t)ceil((double)v / MIB);
    return 0;
}

static int set_defer(const struct setting *s, int64_t *ret, struct err *e)
{
    if (number_time(s->value, ret) < 0 || *ret <= 0 || *ret > 168 * HOUR)
        return reject(s, "must be a duration of at most 7d, such as deferrable=6h", e);
    return 0;
}

/* "40/7d" */
static int set_hours(const struct setting *s, struct sched_limit *l, struct err *e)
{
    const char *text = s->value;
    size_t number = strcspn(text, "/");
    if (!text[number] || number_decimal(text, number, HOUR, 1000000 * HOUR, &l->hours_us) < 0 ||
        l->hours_us <= 0 || number_time(text + number + 1, &l->period_us) < 0 ||
        l->period_us < HOUR)
        return reject(s, "expected hours per period of at least 1h, for example gpu-hours=40/7d",
                      e);
    return 0;
}

static int set_kernels(const struct setting *s, uint32_t *ret, struct err *e)
{
    int64_t v;
    if (number_decimal(s->value, strlen(s->value), 1, INT32_MAX, &v) < 0 || v == 0)
        return reject(s, "must be a whole number above 0", e);
    *ret = (uint32_t)v;
    return 0;
}

static int set_gpu_memory(const struct setting *s, uint64_t *ret, struct err *e)
{
    int64_t bytes;
    if (number_bytes(s->value, &bytes) < 0 || bytes < (int64_t)MIB)
        return reject(s, "must be a size of at least 1M, for example gpu-mem=8G", e);
    *ret = (uint64_t)bytes;
    return 0;
}

static int set_enforcement(const struct setting *s, struct sched_limit *l, struct err *e)
{
    if (!text_is_one_of(s->value, strlen(s->value), "always|requests"))
        return reject(s, "must be always or requests", e);
    l->requests_only = !strcasecmp(s->value, "requests");
    return 0;
}

static int apply_setting(const struct setting *s, const struct destination *to, struct err *e)
{
    const uint32_t *amount;
    int rc;
    if (to->defer_us && is_named(s, "deferrable"))
        return set_defer(s, to->defer_us, e);
    if (to->limit && is_named(s, "gpu-hours"))
        return set_hours(s, to->limit, e);
    if (to->limit && is_named(s, "kernels"))
        return set_kernels(s, &to->limit->kernels, e);
    if (is_named(s, "gpu-mem|gpu-memory"))
        return set_gpu_memory(s, to->gpu_bytes, e);
    if (to->limit && is_named(s, "enforce"))
        return set_enforcement(s, to->limit, e);
    if (is_named(s, GPU_NAMES)) {
        rc = set_gpu(s, to->need, e);
        if (rc == 0 && to->limit && (to->limit->no_gpus = !to->need->devices))
            return 0;
        amount = &to->need->devices;
    } else if (is_named(s, CPU_NAMES)) {
        rc = set_cores(s, to->need, e);
        amount = &to->need->cores;
    } else if (is_named(s, MEMORY_NAMES)) {
        rc = set_memory(s, to->need, e);
        amount = &to->need->memory;
    } else {
        return reject(
            s,
            to->limit ? "unknown resource; use gpu, cpu, mem, gpu-mem, gpu-hours or kernels"
                      : "unknown resource; use gpu, gpu-mem, cpu or mem, as in gpu=1 cpu=4 mem=8G",
            e);
    }
    if (rc == 0 && to->limit && !*amount)
        return reject(s, "a limit must be more than 0; omit it for no limit", e);
    return rc;
}

static int parse_settings(const char *text, size_t len, const struct destination *to, struct err *e)
{
    const char *comment = memchr(text, '#', len);
    if (comment)
        len = (size_t)(comment - text);
    if (len > REQUEST_MAX)
        return err_set(e, ERR_INVALID, "the resource list is longer than %d bytes", REQUEST_MAX);
    autofree char *words = text_normalize_spaces(text, len);
    for (const char *p = words + strspn(words, SEPARATORS); *p; p += strspn(p, SEPARATORS)) {
        struct setting s = {0};
        int rc = read_setting(p, &s, e);
        if (rc == 0)
            rc = apply_setting(&s, to, e);
        if (rc < 0)
            return rc;
        p += s.source.len;
    }
    return 0;
}

int need_parse_sized(const char *text, size_t len, struct sched_need *need, int64_t *defer_us,
                     uint64_t *gpu_bytes, struct err *e)
{
    struct sched_need found = *need;
    int64_t defer = defer_us ? *defer_us : 0;
    uint64_t bytes = 0;
    struct destination to = {
        .need = &found, .defer_us = defer_us ? &defer : NULL, .gpu_bytes = &bytes};
    int rc = parse_settings(text, len, &to, e);
    if (rc < 0)
        return rc;
    if (bytes && (found.devices > 1 || place_part(&found)))
        return err_set(e, ERR_INVALID, "gpu-mem= requests a part of one GPU; omit gpu=");
    if (bytes) {
        found.devices = 1;
        found.share = SCHED_WHOLE;
    }
    *need = found;
    *gpu_bytes = bytes;
    if (defer_us)
        *defer_us = defer;
    return 0;
}

int need_parse(const char *text, size_t len, struct sched_need *need, struct err *e)
{
    return need_parse_cell(text, len, need, NULL, e);
}

int need_parse_cell(const char *text, size_t len, struct sched_need *need, int64_t *defer_us,
                    struct err *e)
{
    uint64_t gpu_bytes;
    return need_parse_sized(text, len, need, defer_us, &gpu_bytes, e);
}

int sched_limit_parse(const char *text, struct sched_limit *ret, struct err *e)
{
    struct sched_limit found = {.at_once.share = SCHED_WHOLE};
    struct destination to = {
        .need = &found.at_once, .limit = &found, .gpu_bytes = &found.gpu_memory};
    int rc = parse_settings(text, strlen(text), &to, e);
    if (rc == 0)
        *ret = found;
    return rc;
}

const char *sched_limit_text(const struct sched_limit *l, char out[LIMIT_TEXT_MAX])
{
    size_t n = strlen(need_text(&l->at_once, out));
    if (l->no_gpus)
        n += (size_t)snprintf(out + n, LIMIT_TEXT_MAX - n, "%sgpu=0", n ? " " : "");
    if (l->gpu_memory)
        n += (size_t)snprintf(out + n, LIMIT_TEXT_MAX - n, "%sgpu-mem=%lluM", n ? " " : "",
                              (unsigned long long)(l->gpu_memory >> 20));
    if (l->requests_only)
        n += (size_t)snprintf(out + n, LIMIT_TEXT_MAX - n, "%senforce=requests", n ? " " : "");
    if (l->hours_us)
        n += (size_t)snprintf(out + n, LIMIT_TEXT_MAX - n, "%sgpu-hours=%.6g/%.6gh", n ? " " : "",
                              (double)l->hours_us / (double)HOUR,
                              (double)l->period_us / (double)HOUR);
    if (l->kernels)
        snprintf(out + n, LIMIT_TEXT_MAX - n, "%skernels=%u", n ? " " : "", l->kernels);
    return out;
}

bool need_within(const struct sched_need *a, const struct sched_need *b)
{
    return a->devices * a->share <= b->devices * b->share && a->cores <= b->cores &&
           a->memory <= b->memory;
}

bool need_none(const struct sched_need *need)
{
    return !need->devices && !need->cores && !need->memory;
}

const char *need_text(const struct sched_need *need, char out[NEED_TEXT_MAX])
{
    int n = 0;
    out[0] = '\0';
    if (need->devices && need->share < SCHED_WHOLE)
        n = snprintf(out, NEED_TEXT_MAX, "gpu=%g ", need->share / (double)SCHED_WHOLE);
    else if (need->devices)
        n = snprintf(out, NEED_TEXT_MAX, "gpu=%u ", need->devices);
    if (need->cores)
        n += snprintf(out + n, NEED_TEXT_MAX - (size_t)n, "cpu=%u ", need->cores);
    if (need->memory)
        n += snprintf(out + n, NEED_TEXT_MAX - (size_t)n, "mem=%uM ", need->memory);
    if (n)
        out[n - 1] = '\0';
    return out;
}
