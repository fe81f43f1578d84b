#include "broker/limit_change.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "broker/calendar.h"

#define TEXT_MAX 1024
#define HOUR_US (3600 * SCHED_SECOND)
#define HOURS_MAX_US (1000000 * HOUR_US)
#define UNLIMITED "unlimited|none"

static const struct {
    enum limit_part part;
    const char *name;
} parts[] = {{LIMIT_GPU, "gpu"},
             {LIMIT_CPU, "cpu"},
             {LIMIT_MEMORY, "mem"},
             {LIMIT_GPU_MEMORY, "gpu-mem"},
             {LIMIT_HOURS, "gpu-hours"}};

static unsigned parts_limited(const struct sched_limit *l)
{
    unsigned found = 0;
    found |= l->at_once.devices || l->no_gpus ? LIMIT_GPU : 0;
    found |= l->at_once.cores ? LIMIT_CPU : 0;
    found |= l->at_once.memory ? LIMIT_MEMORY : 0;
    found |= l->gpu_memory ? LIMIT_GPU_MEMORY : 0;
    found |= l->hours_us ? LIMIT_HOURS : 0;
    return found;
}

/* The parts that a word such as "mem=unlimited" lifts. */
static unsigned parts_lifted(const char *word)
{
    const char *value = strchr(word, '=');
    if (!value)
        return text_is_one_of(word, strlen(word), UNLIMITED) ? LIMIT_ALL : 0;
    for (size_t i = 0; i < COUNTOF(parts); i++)
        if (text_is_one_of(word, (size_t)(value - word), parts[i].name) &&
            text_is_one_of(value + 1, strlen(value + 1), UNLIMITED))
            return parts[i].part;
    return 0;
}

static void add_hours(struct buf *text, int64_t hours_us, int64_t period_us)
{
    char period[CALENDAR_TEXT_MAX], number[32];
    int length = snprintf(number, sizeof number, "%.6f", (double)hours_us / (double)HOUR_US);
    while (number[length - 1] == '0')
        length--;
    length -= number[length - 1] == '.';
    buf_add(text, "gpu-hours=%.*s/%s ", length, number, calendar_duration_text(period_us, period));
}

static int add_relative_hours(struct buf *text, const char *value,
                              const struct sched_limit *current, struct err *e)
{
    bool adds = *value == '+';
    int64_t us;
    if (number_decimal(value + adds, strlen(value + adds), HOUR_US, HOURS_MAX_US, &us) < 0 || !us)
        return err_set(e, ERR_INVALID,
                       "gpu-hours must be above 0, as in gpu-hours=40/7d or gpu-hours=+10");
    if (!current->hours_us)
        return err_set(e, ERR_INVALID,
                       "there is no limit on GPU-hours yet; set one with its period, such as "
                       "gpu-hours=40/7d");
    add_hours(text, us + (adds ? current->hours_us : 0), current->period_us);
    return 0;
}

int limit_change_parse(const char *text, const struct sched_limit *current,
                       struct limit_change *ret, struct err *e)
{
    static const char hours[] = "gpu-hours=";
    if (strlen(text) > TEXT_MAX)
        return err_set(e, ERR_INVALID, "the limit is longer than %d bytes", TEXT_MAX);
    autofree char *words = text_normalize_spaces(text, strlen(text));
    autobuf struct buf absolute = BUF_INIT(BUF_DEFAULT_MAX);
    struct limit_change change = {0};
    int rc = 0;
    for (char *rest = words, *word; rc == 0 && (word = strsep(&rest, " ;"));) {
        if (*word && word[strlen(word) - 1] == ',')
            word[strlen(word) - 1] = '\0';
        if (parts_lifted(word))
            change.parts |= parts_lifted(word);
        else if (text_starts_with(word, hours) && !strchr(word, '/'))
            rc = add_relative_hours(&absolute, word + strlen(hours), current, e);
        else
            buf_add(&absolute, "%s ", word);
    }
    if (rc < 0 || (rc = sched_limit_parse(buf_str(&absolute), &change.values, e)) < 0)
        return rc;
    if (change.values.kernels || change.values.requests_only)
        return err_set(e, ERR_INVALID,
                       "kernels= and enforce= cannot be changed here; set them in the "
                       "configuration file");
    change.parts |= parts_limited(&change.values);
    if (!change.parts)
        return err_set(e, ERR_INVALID, "expected a limit, such as gpu=2 or gpu-hours=+10");
    *ret = change;
    return 0;
}

void limit_change_apply(const struct limit_change *change, struct sched_limit *limit)
{
    const struct sched_limit *to = &change->values;
    if (change->parts & LIMIT_GPU) {
        limit->at_once.devices = to->at_once.devices;
        limit->at_once.share = to->at_once.share;
        limit->no_gpus = to->no_gpus;
    }
    if (change->parts & LIMIT_CPU)
        limit->at_once.cores = to->at_once.cores;
    if (change->parts & LIMIT_MEMORY)
        limit->at_once.memory = to->at_once.memory;
    if (change->parts & LIMIT_GPU_MEMORY)
        limit->gpu_memory = to->gpu_memory;
    if (change->parts & LIMIT_HOURS) {
        limit->hours_us = to->hours_us;
        limit->period_us = to->period_us;
    }
}

char *limit_change_text(const struct limit_change *change)
{
    char others[LIMIT_TEXT_MAX];
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    struct sched_limit without_hours = change->values;
    unsigned lifted = change->parts & ~parts_limited(&change->values);
    if (lifted == LIMIT_ALL)
        return xstrdup("unlimited");
    without_hours.hours_us = 0;
    buf_add(&text, "%s ", sched_limit_text(&without_hours, others));
    if (change->values.hours_us)
        add_hours(&text, change->values.hours_us, change->values.period_us);
    for (size_t i = 0; i < COUNTOF(parts); i++)
        if (lifted & parts[i].part)
            buf_add(&text, "%s=unlimited ", parts[i].name);
    return text_normalize_spaces(buf_str(&text), text.len);
}
