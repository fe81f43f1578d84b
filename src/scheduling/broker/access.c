/* Whom a rule covers, and which devices drains and reservations bar an account from. */
#include <string.h>

#include "broker/broker_own.h"
#include "sched/groups.h"

bool access_covers(struct account *account, const char *subject)
{
    if (*subject != '@')
        return !strcmp(subject, account->name);
    if (!json_object_get(account->memberships, subject))
        json_set_bool(account->memberships, subject, groups_has(account->name, subject + 1));
    return json_get_bool(account->memberships, subject, 0);
}

bool access_is_barred(const struct reservation *reservation, struct account *account)
{
    return reservation->in_use && !access_covers(account, reservation->rule.subject);
}

uint64_t access_barred_devices(struct broker *b, struct account *account)
{
    uint64_t barred = b->admin.draining ? b->devices : 0;
    for (size_t i = 0; i < b->admin.nreservations; i++)
        if (access_is_barred(&b->admin.reservations[i], account))
            barred |= b->admin.reservations[i].devices;
    return barred;
}
