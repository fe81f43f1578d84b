#include "lease/broker_protocol.h"

#include <string.h>

#include "base/alloc.h"

#define ANY_BITS (-1)
#define COUNTER_MAX (1LL << 53)

struct field {
    const char *name;
    size_t offset;
    int64_t max;
};

/* clang-format off */
#define REPORT(name, max) {#name, offsetof(struct lease_report, name), max}
#define DECISION(name, max) {#name, offsetof(struct lease_decision, name), max}
/* clang-format on */

static const struct field report_fields[] = {
    REPORT(serial, COUNTER_MAX),
    REPORT(state, LOAN_STOPPED),
    REPORT(gpus, SCHED_DEVICES),
    REPORT(share, SCHED_WHOLE),
    REPORT(cores, UINT32_MAX),
    REPORT(memory, UINT32_MAX),
    REPORT(required, ANY_BITS),
    REPORT(implicit, 1),
    REPORT(preemptible, 1),
    REPORT(rests, 1),
    REPORT(hold_until_us, COUNTER_MAX),
    REPORT(home, ANY_BITS),
    REPORT(left, ANY_BITS),
    REPORT(blocked, 1),
    REPORT(refused, COUNTER_MAX),
    REPORT(paused, COUNTER_MAX),
    REPORT(renewals, COUNTER_MAX),
    REPORT(cell_serial, COUNTER_MAX),
    REPORT(cell, ANY_BITS),
    REPORT(run_us, COUNTER_MAX),
    REPORT(delayed_us, LEASE_DELAY_MAX_US),
    REPORT(lapsed.lost_us, COUNTER_MAX),
    REPORT(lapsed.total_us, COUNTER_MAX),
    REPORT(offloaded_bytes, LEASE_BYTES_MAX),
    REPORT(closed, 1),
    REPORT(pid, INT32_MAX),
    REPORT(reserve, SCHED_WHOLE),
    REPORT(left_share, SCHED_WHOLE),
    REPORT(resizes, COUNTER_MAX),
    REPORT(elastic, 1),
    REPORT(trimmable, 1),
    REPORT(costly, 1),
    REPORT(movable, ANY_BITS),
    REPORT(prefetches, ANY_BITS),
    REPORT(handover_us, LEASE_HANDOVER_MAX_US),
    REPORT(restore_us, LEASE_HANDOVER_MAX_US),
    REPORT(residue, SCHED_WHOLE),
    REPORT(offloaded, 1),
    REPORT(unmovable, SCHED_WHOLE),
    REPORT(offload_us, LEASE_HANDOVER_MAX_US),
    REPORT(kept_share, SCHED_WHOLE),
    REPORT(context, SCHED_WHOLE),
    REPORT(exit, SCHED_EXIT_NEVER),
    REPORT(allocated, LEASE_BYTES_MAX),
    REPORT(bytes, LEASE_BYTES_MAX),
    REPORT(offered, 1),
    REPORT(save_us, SCHED_SUSPENSION_MAX_US),
    REPORT(restart_us, SCHED_SUSPENSION_MAX_US),
    REPORT(never_stopped, 1),
    REPORT(declined, COUNTER_MAX),
    REPORT(suspended, COUNTER_MAX),
    {0},
};

static const struct field decision_fields[] = {
    DECISION(serial, COUNTER_MAX),
    DECISION(granted, 1),
    DECISION(devices, ANY_BITS),
    DECISION(denied, ERR_COUNT),
    DECISION(place, INT32_MAX),
    DECISION(limited, 1),
    DECISION(contended, 1),
    DECISION(pause, COUNTER_MAX),
    DECISION(release, COUNTER_MAX),
    DECISION(used_bytes, ANY_BITS),
    DECISION(deadline_us, COUNTER_MAX),
    DECISION(revoked, 1),
    DECISION(resizes, COUNTER_MAX),
    DECISION(share, SCHED_WHOLE),
    DECISION(resizing, 1),
    DECISION(crowded, 1),
    DECISION(charge, SCHED_WHOLE),
    DECISION(share_limit, SCHED_WHOLE),
    DECISION(bytes_limit, ANY_BITS),
    DECISION(least_share, SCHED_WHOLE),
    DECISION(keep_share, SCHED_WHOLE),
    DECISION(left_share, SCHED_WHOLE),
    DECISION(suspend, COUNTER_MAX),
    {0},
};

static json_t *encode_fields(const char *op, const struct field *fields, const void *object)
{
    json_t *message = json_pack("{s:s}", "op", op);
    for (const struct field *f = fields; f->name; f++) {
        int64_t value;
        memcpy(&value, (const char *)object + f->offset, sizeof value);
        if (value)
            json_set_int(message, f->name, value);
    }
    return message;
}

static int decode_fields(const json_t *message, const struct field *fields, void *object,
                         struct err *e)
{
    for (const struct field *f = fields; f->name; f++) {
        const json_t *item = json_object_get(message, f->name);
        int64_t value = json_integer_value(item);
        if ((item && !json_is_integer(item)) ||
            (f->max != ANY_BITS && (value < 0 || value > f->max)))
            return err_set(e, ERR_PROTOCOL, "invalid value of \"%s\"", f->name);
        memcpy((char *)object + f->offset, &value, sizeof value);
    }
    return 0;
}

bool lease_name_valid(const char *name)
{
    size_t length = 0;
    while (length < LEASE_NAME_SIZE && name[length] > ' ' && name[length] <= '~')
        length++;
    return length && length < LEASE_NAME_SIZE && !name[length];
}

json_t *lease_report_encode(const struct lease_report *report)
{
    json_t *message = encode_fields("report", report_fields, report), *pids = json_array();
    for (size_t i = 0; i < LEASE_PROCESSES_MAX && report->pids[i]; i++)
        json_array_append_new(pids, json_integer(report->pids[i]));
    json_set_str(message, "kernel", report->kernel);
    json_object_set_new(message, "pids", pids);
    return message;
}

int lease_report_decode(const json_t *message, struct lease_report *ret, struct err *e)
{
    struct lease_report report = {0};
    const char *kernel = json_get_str(message, "kernel", "");
    const json_t *pids = json_object_get(message, "pids");
    if (!lease_name_valid(kernel))
        return err_set(e, ERR_PROTOCOL, "invalid value of \"kernel\"");
    memcpy(report.kernel, kernel, strlen(kernel) + 1);
    for (size_t i = 0; i < json_array_size(pids); i++) {
        json_int_t pid = json_integer_value(json_array_get(pids, i));
        if (i == LEASE_PROCESSES_MAX || pid < 1 || pid > INT32_MAX)
            return err_set(e, ERR_PROTOCOL, "invalid value of \"pids\"");
        report.pids[i] = (int32_t)pid;
    }
    int rc = decode_fields(message, report_fields, &report, e);
    if (rc == 0)
        *ret = report;
    return rc;
}

json_t *lease_decision_encode(const struct lease_decision *decision)
{
    return encode_fields("decision", decision_fields, decision);
}

int lease_decision_decode(const json_t *message, struct lease_decision *ret, struct err *e)
{
    struct lease_decision decision = {0};
    int rc = decode_fields(message, decision_fields, &decision, e);
    if (rc == 0)
        *ret = decision;
    return rc;
}
