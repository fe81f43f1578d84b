/* The pool's devices: what the fabric last reported, and who has claimed each. Plain data.
 *
 * A composition is the set of devices with an attached claim of one name. A device has one claim,
 * so it cannot belong to two compositions.
 */
#ifndef REITOS_POOL_TABLE_H
#define REITOS_POOL_TABLE_H

#include "pools/fabric/fabric.h"

#define POOL_DEVICES_MAX 512
#define POOL_RACKS_MAX 8
#define POOL_NAME_SIZE 64
#define POOL_AUTOMATIC "automatic" /* the composition that the broker keeps for queued cells */

enum claim_phase {
    CLAIM_NONE,
    CLAIM_ATTACHING, /* not committed; a restart rolls it back */
    CLAIM_ATTACHED,
    CLAIM_RELEASING, /* to be detached once no kernel uses it */
    CLAIM_PHASES
};

struct claim {
    enum claim_phase phase;
    char name[POOL_NAME_SIZE], user[POOL_NAME_SIZE];
    char holder[2 * POOL_NAME_SIZE]; /* the process that it ends with; "": none */
    int64_t expires_us;              /* wall clock; 0: never */
};

struct pool_device {
    char id[POOL_NAME_SIZE];
    size_t rack;
    struct block block;
    struct claim claim;
    char owner[POOL_NAME_SIZE];     /* the user who contributed it; "": nobody */
    char last_user[POOL_NAME_SIZE]; /* of a drive: whose data it may hold; "": nobody's */
    int slot; /* of a GPU: its permanent position among the host's pool GPUs, from 1; 0: none */
    /* Until this wall-clock time, an attach whose outcome was unknown may still take effect. */
    int64_t suspect_until_us;
    /* not in the journal */
    bool unplugged;   /* the host has given it up, and a detach has been tried */
    bool in_doubt;    /* a releasing claim that the fabric may have begun to detach */
    int64_t retry_us; /* monotonic time of the next detach; 0: none has failed */
    char error[256];  /* of the last detach */
    enum { DRAIN_NOT_STARTED, DRAIN_STARTED, DRAIN_FINISHED } drain;
    char bus_address[FABRIC_TEXT_SIZE]; /* of a GPU that is draining; see hook.h */
};

struct pool_table {
    size_t count, racks;
    bool shares_drives; /* see struct pool_conf */
    struct pool_device devices[POOL_DEVICES_MAX];
};

extern const char *const pool_kind_names[BLOCK_KINDS];

/* Finds or adds the device at `uri`. NULL: the table is full. */
struct pool_device *pool_table_add(struct pool_table *t, size_t rack, const char *uri);
int pool_table_find(const struct pool_table *t, const char *id); /* its index, or -1 */
/* The claim of any device of this composition, or NULL. */
const struct claim *pool_table_composition(const struct pool_table *t, const char *name);
bool pool_device_in(const struct pool_device *d, const char *composition);
bool pool_device_is_free(const struct pool_device *d); /* this host can attach it now */
/* Whether the device is a drive that only its last user may get. */
bool pool_device_is_private(const struct pool_table *t, const struct pool_device *d);
/* Makes the user of a committed claim the last user of a drive. */
void pool_device_note_user(struct pool_device *d);
const char *pool_device_state(const struct pool_device *d);
/* 1 to 63 letters, digits, dots, dashes and underscores. */
bool pool_name_valid(const char *name);
/* Copies as much as fits, with "?" for each byte that is not printable ASCII. */
void pool_copy_text(char *out, size_t size, const char *text);

#endif
