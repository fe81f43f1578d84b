/* Users as the broker knows them: their names, rate limits and usage. */
#include <pwd.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"

#define REQUEST_COST_US 500 /* 2,000 requests per second */
#define BURST_US SCHED_SECOND

struct account *account_get(struct broker *b, uid_t uid)
{
    list_foreach_entry(struct account, account, &b->accounts, link) {
        if (account->uid == uid)
            return account;
    }
    const char *name = identities_name(b->identities, uid);
    const struct passwd *entry = name ? NULL : getpwuid(uid);
    autojson json_t *utf8 = json_string(entry ? entry->pw_name : name);
    struct account *account = xcalloc(1, sizeof *account);
    account->uid = uid;
    account->memberships = json_object();
    account->name = utf8 ? xstrdup(json_string_value(utf8)) : xasprintf("%u", (unsigned)uid);
    list_append(&b->accounts, &account->link);
    return account;
}

/* The generic cell rate algorithm, a token bucket held in one number. */
bool account_spend(struct account *account, unsigned requests)
{
    int64_t now = sys.mono_us();
    if (account->budget_us > now + BURST_US)
        return false;
    account->budget_us =
        (account->budget_us > now ? account->budget_us : now) + (int64_t)requests * REQUEST_COST_US;
    return true;
}

void account_log_usage(struct broker *b, struct account *account, struct usage_entry entry)
{
    struct err e = {0};
    entry.user = account->name;
    entry.simulated = lend_simulates(b->lend);
    account->totals.gpu_seconds += usage_device_seconds(&entry);
    account->totals.unleased_seconds += entry.unleased ? entry.held * entry.devices : 0;
    account->totals.wait_seconds += usage_waited_seconds(&entry);
    account->totals.joules += entry.joules;
    if (usage_add_public(b->data, &entry, &e) < 0)
        log_warn("cannot write the usage log", "user", account->name, "reason", e.msg, NULL);
}

void account_charge(struct broker *b, struct account *account, const char *kernel,
                    int64_t device_us)
{
    double seconds = (double)device_us / 1e6;
    if (device_us <= 0)
        return;
    lend_charge(b->lend, account->name, 1, device_us);
    account_log_usage(b, account,
                      (struct usage_entry){.kernel = kernel ? kernel : "unleased",
                                           .devices = 1,
                                           .held = seconds,
                                           .run = kernel ? 0 : seconds,
                                           .unleased = !kernel});
}
