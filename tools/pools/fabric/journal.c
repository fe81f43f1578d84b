#include "pools/fabric/journal.h"

#include <stdio.h>
#include <string.h>

#define JOURNAL_VERSION 1

static const char *const phases[CLAIM_PHASES] = {"none", "attaching", "attached", "releasing"};

json_t *pool_journal_encode(const struct pool_table *table, const char *const *urls)
{
    json_t *devices = json_array();
    for (size_t i = 0; i < table->count; i++) {
        const struct pool_device *d = &table->devices[i];
        if (!d->claim.phase && !d->slot && !d->suspect_until_us && !*d->last_user)
            continue;
        json_array_append_new(
            devices,
            json_pack("{s:s,s:s,s:s,s:s,s:s,s:i,s:s,s:s,s:s,s:s,s:I,s:I,s:s}", "rack",
                      urls[d->rack], "uri", d->block.uri, "kind", pool_kind_names[d->block.kind],
                      "model", d->block.model, "identity", d->block.identity, "slot", d->slot,
                      "phase", phases[d->claim.phase], "composition", d->claim.name, "user",
                      d->claim.user, "holder", d->claim.holder, "expires_us",
                      (json_int_t)d->claim.expires_us, "suspect_until_us",
                      (json_int_t)d->suspect_until_us, "last_user", d->last_user));
    }
    return json_pack("{s:i,s:o}", "version", JOURNAL_VERSION, "devices", devices);
}

/* Returns `count` if the field is none of `words`. */
static size_t read_word(const json_t *entry, const char *key, const char *const *words,
                        size_t count)
{
    size_t i = 0;
    while (i < count && strcmp(words[i], json_get_str(entry, key, "")) != 0)
        i++;
    return i;
}

static bool read_text(const json_t *entry, const char *key, char *out, size_t size)
{
    const char *text = json_get_str(entry, key, NULL);
    return text && (size_t)snprintf(out, size, "%s", text) < size;
}

static bool read_device(const json_t *entry, struct pool_device *d)
{
    struct claim *claim = &d->claim;
    size_t kind = read_word(entry, "kind", pool_kind_names, BLOCK_KINDS);
    int64_t slot = json_get_int(entry, "slot", -1);
    if (kind == BLOCK_KINDS || slot < 0 || slot > POOL_DEVICES_MAX)
        return false;
    d->block.kind = (enum block_kind)kind;
    d->slot = (int)slot;
    d->suspect_until_us = json_get_int(entry, "suspect_until_us", 0);
    claim->expires_us = json_get_int(entry, "expires_us", 0);
    /* Earlier releases recorded only the user of the present claim. */
    const char *claimant = kind == BLOCK_NVME ? json_get_str(entry, "user", "") : "";
    snprintf(d->last_user, sizeof d->last_user, "%s", json_get_str(entry, "last_user", claimant));
    return read_text(entry, "model", d->block.model, sizeof d->block.model) &&
           read_text(entry, "identity", d->block.identity, sizeof d->block.identity) &&
           read_text(entry, "composition", claim->name, sizeof claim->name) &&
           read_text(entry, "user", claim->user, sizeof claim->user) &&
           read_text(entry, "holder", claim->holder, sizeof claim->holder) &&
           claim->expires_us >= 0;
}

int pool_journal_decode(const json_t *journal, const char *const *urls, struct pool_table *table,
                        struct err *e)
{
    const json_t *devices = json_object_get(journal, "devices");
    if (json_get_int(journal, "version", 0) != JOURNAL_VERSION || !json_is_array(devices))
        return err_set(e, ERR_PARSE, "not a pool journal of version %d", JOURNAL_VERSION);
    for (size_t i = 0; i < json_array_size(devices); i++) {
        const json_t *entry = json_array_get(devices, i);
        size_t rack = read_word(entry, "rack", urls, table->racks);
        size_t phase = read_word(entry, "phase", phases, CLAIM_PHASES);
        char uri[FABRIC_URI_SIZE];
        if (phase == CLAIM_PHASES || !read_text(entry, "uri", uri, sizeof uri) || *uri != '/')
            return err_set(e, ERR_PARSE, "entry %zu is invalid", i + 1);
        if (rack == table->racks && phase != CLAIM_NONE)
            return err_set(e, ERR_CONFIG,
                           "devices of %s are still attached; add it to --pool and free them",
                           json_get_str(entry, "rack", ""));
        if (rack == table->racks)
            continue;
        struct pool_device *d = pool_table_add(table, rack, uri);
        if (!d || !read_device(entry, d))
            return err_set(e, ERR_PARSE, "entry %zu is invalid", i + 1);
        d->claim.phase = (enum claim_phase)phase;
    }
    return 0;
}
