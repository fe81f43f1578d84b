/* Tells a lease's client what the scheduler has decided. A grant is withheld while the ledger
 * cannot record it. A congested client is skipped, and gets the latest decision at a later call. */
#include <string.h>

#include "base/alloc.h"
#include "broker/broker_own.h"
#include "lease/residency.h"

static void send_decision(struct broker_client *client, const struct lease_decision *decision,
                          const struct loan *loan, const char *text)
{
    json_t *message = lease_decision_encode(decision), *cores = json_array();
    for (uint32_t i = 0; i < loan_status(loan)->ncores; i++)
        json_array_append_new(cores, json_integer(loan_status(loan)->cores[i]));
    json_set_str(message, "kernel", loan->kernel);
    json_object_set_new(message, "cores", cores);
    if (text)
        json_set_str(message, "text", text);
    broker_link_send(client->connection, message);
}

void decision_send_refusal(struct broker_client *client, const struct lease_report *report,
                           int code, const char *why)
{
    send_decision(client, &(struct lease_decision){.serial = report->serial, .denied = -code},
                  &(struct loan){.kernel = report->kernel}, why);
}

static void update_decision(struct lease *lease)
{
    struct lease_decision *d = &lease->decision;
    const struct loan *loan = &lease->loan;
    struct broker *b = lease->broker;
    bool announced = lease->sent.granted && lease->sent.serial == d->serial;
    d->granted = loan_status(loan)->since_us && (announced || !b->ledger_fault.code);
    d->devices = d->granted ? (int64_t)loan_devices(loan) : 0;
    d->share = d->devices ? loan_status(loan)->share : 0;
    d->charge = d->devices ? loan_status(loan)->charge : 0;
    d->resizing = d->devices && loan_status(loan)->resizing;
    d->crowded = loan_status(loan)->crowded;
    d->share_limit = loan_status(loan)->share_limit;
    d->least_share = loan_status(loan)->least_share;
    d->keep_share = loan_status(loan)->keep_share;
    bool is_booked = loan_idle_devices(loan) && !b->ledger_fault.code;
    d->left_share = is_booked ? loan_status(loan)->left_share : 0;
    d->bytes_limit = (int64_t)loan_status(loan)->bytes_limit;
    d->contended = lease_occupied(lease) && residency_contended(b->lend, loan);
    d->release = loan_idle_devices(loan) && d->contended ? loan_status(loan)->wanted_us : 0;
    if (lease->report.left && !lease_occupied(lease)) /* its record was lost */
        d->release = d->contended = 1;
}

void decision_announce(struct lease *lease, bool progress)
{
    struct lease_decision *d = &lease->decision;
    const struct loan *loan = &lease->loan;
    struct broker *b = lease->broker;
    if (!lease->client || broker_link_congested(lease->client->connection))
        return;
    update_decision(lease);
    if (loan_idle_devices(loan) && loan_status(loan)->event_pending)
        return; /* LOAN_WANTED is pending, and measures used_bytes for the demand */
    if (!progress && !memcmp(d, &lease->sent, sizeof *d))
        return;
    d->place = loan_state(loan) ? lend_place(b->lend, loan) : 0;
    d->limited = loan_state(loan) && lend_limited(b->lend, loan);
    autofree char *text = lease->denial ? xstrdup(lease->denial)
                          : loan_status(loan)->since_us && !d->granted
                              ? xasprintf("Waiting because %s.", b->ledger_fault.msg)
                              : residency_describe_wait(b->lend, loan);
    bool same_text = !text || (lease->sent_text && !strcmp(text, lease->sent_text));
    if (same_text && !memcmp(d, &lease->sent, sizeof *d))
        return;
    send_decision(lease->client, d, loan, text);
    lease->sent = *d;
    free(lease->sent_text);
    lease->sent_text = STEAL(text);
}
