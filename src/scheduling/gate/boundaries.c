#include "gate/boundaries.h"

#include <linux/futex.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "gate/connection.h"

#define POLL_NS 100000000

static atomic_bool reports_group;
static atomic_uint group_size;

static bool is_launched(void)
{
    return getenv("WORLD_SIZE") || getenv("OMPI_COMM_WORLD_SIZE") || getenv("PMI_SIZE");
}

static enum gate_role find_role(void)
{
    if (group_size)
        return GATE_ROLE_RANK;
    if (is_launched())
        return GATE_ROLE_SILENT_RANK;
    return reports_group ? GATE_ROLE_ALONE : GATE_ROLE_UNKNOWN;
}

void boundaries_publish(struct gate_page *page)
{
    page->boundaries = client_page->boundaries;
    page->group_size = group_size;
    page->role = find_role();
}

void reitos_gate_set_group_size(unsigned size)
{
    reports_group = true;
    group_size = size;
    client_page->boundaries = 0;
    boundaries_publish(client_page);
}

static bool is_due(uint64_t park_at)
{
    return park_at && client_page->boundaries >= park_at;
}

int reitos_gate_pass_boundary(void)
{
    client_page->boundaries++;
    return is_due(client_page->park_at);
}

int reitos_gate_stay_parked(void)
{
    static const struct timespec timeout = {.tv_nsec = POLL_NS};
    unsigned changes = client_page->park_changes;
    if (!is_due(client_page->park_at) || !connection_is_open())
        return false;
    if (atomic_exchange(&client_page->parked_at, client_page->boundaries) !=
        client_page->boundaries)
        client_notify_changed();
    syscall(SYS_futex, &client_page->park_changes, FUTEX_WAIT, changes, &timeout, NULL, 0);
    return true;
}

void reitos_gate_unpark(void)
{
    client_page->parked_at = 0;
}

void reitos_gate_set_boundary_wait(unsigned ms)
{
    if (atomic_exchange(&client_page->boundary_wait_ms, ms) > ms && client_page->park_at)
        client_notify_changed();
}

int reitos_gate_parking_requested(void)
{
    return client_page->park_at && !client_page->parked_at && connection_is_open();
}

void reitos_gate_park_alone(void)
{
    client_page->boundaries = client_page->park_at;
}
