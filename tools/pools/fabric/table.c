#include "pools/fabric/table.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

const char *const pool_kind_names[BLOCK_KINDS] = {"gpu", "nvme"};

bool pool_name_valid(const char *name)
{
    size_t length = strspn(name, NAME_CHARACTERS);
    return length && length < POOL_NAME_SIZE && !name[length];
}

void pool_copy_text(char *out, size_t size, const char *text)
{
    size_t i = 0;
    for (; text[i] && i + 1 < size; i++)
        out[i] = (char)(text[i] >= ' ' && text[i] <= '~' ? text[i] : '?');
    out[i] = '\0';
}

/* The last segment of the URI, made a valid and unique name. */
static void name_device(const struct pool_table *t, struct pool_device *d)
{
    const char *slash = strrchr(d->block.uri, '/');
    char prefix[32] = "";
    if (t->racks > 1)
        snprintf(prefix, sizeof prefix, "rack%zu.", d->rack + 1);
    int length = snprintf(d->id, sizeof d->id, "%.8s%.40s", prefix, slash ? slash + 1 : "");
    for (char *c = d->id; *c; c++)
        if (!strchr(NAME_CHARACTERS, *c))
            *c = '_';
    for (int copy = 2; !*d->id || pool_table_find(t, d->id) >= 0; copy++)
        snprintf(d->id + length, sizeof d->id - (size_t)length, ".%d", copy);
}

struct pool_device *pool_table_add(struct pool_table *t, size_t rack, const char *uri)
{
    assert(rack < t->racks);
    for (size_t i = 0; i < t->count; i++)
        if (t->devices[i].rack == rack && !strcmp(t->devices[i].block.uri, uri))
            return &t->devices[i];
    if (t->count == POOL_DEVICES_MAX)
        return NULL;
    struct pool_device *d = &t->devices[t->count];
    *d = (struct pool_device){.rack = rack};
    snprintf(d->block.uri, sizeof d->block.uri, "%s", uri);
    name_device(t, d);
    t->count++;
    return d;
}

int pool_table_find(const struct pool_table *t, const char *id)
{
    for (size_t i = 0; i < t->count; i++)
        if (!strcmp(t->devices[i].id, id))
            return (int)i;
    return -1;
}

bool pool_device_in(const struct pool_device *d, const char *composition)
{
    return d->claim.phase == CLAIM_ATTACHED && !strcmp(d->claim.name, composition);
}

const struct claim *pool_table_composition(const struct pool_table *t, const char *name)
{
    for (size_t i = 0; i < t->count; i++)
        if (pool_device_in(&t->devices[i], name))
            return &t->devices[i].claim;
    return NULL;
}

bool pool_device_is_free(const struct pool_device *d)
{
    const struct block *b = &d->block;
    return !d->claim.phase && b->state == BLOCK_FREE && b->reachable &&
           (b->kind != BLOCK_GPU || d->slot);
}

bool pool_device_is_private(const struct pool_table *t, const struct pool_device *d)
{
    return *d->last_user && !t->shares_drives;
}

void pool_device_note_user(struct pool_device *d)
{
    if (d->block.kind == BLOCK_NVME && d->claim.phase == CLAIM_ATTACHED)
        memcpy(d->last_user, d->claim.user, sizeof d->last_user);
}

const char *pool_device_state(const struct pool_device *d)
{
    static const char *const claimed[] = {[CLAIM_ATTACHING] = "attaching",
                                          [CLAIM_ATTACHED] = "attached",
                                          [CLAIM_RELEASING] = "releasing"};
    static const char *const unclaimed[] = {
        [BLOCK_UNKNOWN] = "unknown",        [BLOCK_FREE] = "unavailable",
        [BLOCK_ATTACHED] = "unmanaged",     [BLOCK_PARTIAL] = "unmanaged",
        [BLOCK_CHANGING] = "unavailable",   [BLOCK_ELSEWHERE] = "elsewhere",
        [BLOCK_UNAVAILABLE] = "unavailable"};
    if (d->claim.phase)
        return claimed[d->claim.phase];
    return pool_device_is_free(d) ? "free" : unclaimed[d->block.state];
}
