#include "simulator/engine/host.h"

#include <assert.h>

bool host_boot(struct host *h, int64_t now, int64_t idle_us, int64_t boot_us)
{
    if (h->cells)
        return false;
    if (h->boots && now - h->idle_since < idle_us)
        return false;
    h->boots++;
    h->ready_at = now + boot_us;
    return true;
}

void host_take_devices(struct host *h, uint64_t devices, uint32_t kernel)
{
    for (; devices; devices &= devices - 1) {
        h->users[__builtin_ctzll(devices)]++;
        h->last_kernel[__builtin_ctzll(devices)] = kernel;
    }
}

void host_free_devices(struct host *h, uint64_t devices)
{
    for (; devices; devices &= devices - 1) {
        assert(h->users[__builtin_ctzll(devices)] > 0);
        h->users[__builtin_ctzll(devices)]--;
    }
}

uint64_t host_find_devices(const struct host *h, const struct sched_size *size, uint32_t count,
                           uint64_t prefer)
{
    uint64_t unused = 0, found = 0;
    for (uint32_t i = 0; i < size->devices; i++)
        if (!h->users[i])
            unused |= 1ULL << i;
    for (; count > 0; count--) {
        if (!unused)
            return 0;
        uint64_t choices = unused & prefer ? unused & prefer : unused;
        found |= choices & -choices;
        unused &= ~found;
    }
    return found;
}

bool host_fits_checkpoint(const struct host *h, const struct sched_size *size, int64_t bytes)
{
    int64_t total = (int64_t)size->memory << 20;
    return h->memory_used + bytes <= total - total / 10;
}
