#include "mirror/bucket_claims.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "s3/objects.h"

#define SUFFIX ".claim"
#define KEPT "kept\n"
#define GONE "gone for good\n"
#define NONCE_BYTES 8
#define ATTEMPTS 8

enum state { UNCLAIMED, IS_KEPT, OWN_TRASH, OTHER_TRASH, IS_GONE };

struct claim {
    char *key, *pack_key;
    enum state state;
    char *condition; /* that it is still in that state */
};

static void claim_free(struct claim *claim)
{
    free(claim->key);
    free(claim->pack_key);
    free(claim->condition);
}

#define autoclaim __attribute__((cleanup(claim_free)))

bool claim_parse(const char *name, struct file *ret)
{
    const char *suffix = strchr(name, '.');
    if (!suffix || strcmp(suffix, SUFFIX) != 0)
        return false;
    autofree char *pack = xasprintf("%.*s.pack", (int)(suffix - name), name);
    return file_parse(pack, ret);
}

bool claim_is_kept(uint64_t bytes)
{
    return bytes == strlen(KEPT);
}

static enum state parse_state(const char *text, const struct file *f)
{
    if (!strcmp(text, KEPT))
        return IS_KEPT;
    if (!strcmp(text, GONE))
        return IS_GONE;
    bool is_own = f->kind == FILE_TRASH && text_starts_with(text, f->name);
    return is_own ? OWN_TRASH : OTHER_TRASH;
}

/* `f` is the pack, or its name in this collector's trash. */
static int read_claim(const struct claims *c, const struct file *f, struct claim *ret,
                      struct err *e)
{
    autoresponse struct httpc_response r = s3_response(0);
    int stem = (int)strcspn(f->name, ".");
    ret->key = xasprintf("%s%.*s" SUFFIX, c->prefix, stem, f->name);
    ret->pack_key = xasprintf("%s%.*s.pack", c->prefix, stem, f->name);
    int rc = s3_get(c->client, ret->key, &r, e);
    if (rc < 0 && rc != ERR_NOT_FOUND)
        return rc;
    ret->state = rc < 0 ? UNCLAIMED : parse_state(buf_str(&r.body), f);
    if (!c->has_conditions)
        return 0;
    ret->condition = rc < 0 ? xstrdup(S3_IF_ABSENT) : s3_if_unchanged(c->client, &r);
    return ret->condition ? 0 : err_set(e, ERR_PROTOCOL, "the S3 server gave an object no ETag");
}

/* ERR_EXISTS: read it again. That also settles a write whose response was lost. */
static int write_claim(const struct claims *c, const struct claim *claim, const char *text,
                       struct err *e)
{
    int rc = s3_put(c->client, claim->key, (struct slice){text, strlen(text)}, claim->condition, e);
    return rc == ERR_NOT_FOUND ? ERR_EXISTS : rc;
}

static int delete_pack(const struct claims *c, const struct claim *claim, struct err *e)
{
    assert(claim->state != IS_KEPT && claim->state != OTHER_TRASH);
    int rc = s3_delete(c->client, claim->pack_key, NULL, e);
    return rc < 0 ? rc : s3_delete(c->client, claim->key, NULL, e);
}

static int report_lost(const struct claim *claim, struct err *e)
{
    return err_set(e, ERR_NOT_FOUND, "another process has taken %s", claim->pack_key);
}

static int try_trash(const struct claims *c, const struct file *trash, const struct claim *claim,
                     struct err *e)
{
    char nonce[2 * NONCE_BYTES + 1]; /* so that no earlier claim has the same ETag */
    if (claim->state == OWN_TRASH)
        return 0;
    if (claim->state == IS_GONE) {
        int rc = delete_pack(c, claim, e);
        return rc < 0 ? rc : report_lost(claim, e);
    }
    sys_random_hex(nonce, NONCE_BYTES);
    autofree char *text = xasprintf("%s %s\n", trash->name, nonce);
    int rc = write_claim(c, claim, text, e);
    if (rc != ERR_FULL)
        return rc;
    return c->has_other_writers ? report_lost(claim, e) : 0;
}

static int try_restore(const struct claims *c, const struct file *pack, const struct claim *claim,
                       struct err *e)
{
    (void)pack;
    if (claim->state == IS_KEPT)
        return 0;
    if (claim->state == IS_GONE || claim->state == UNCLAIMED)
        return report_lost(claim, e);
    return write_claim(c, claim, KEPT, e);
}

/* An unclaimed pack has been deleted already, or did not get its claim because the bucket is full.
 */
static int try_remove(const struct claims *c, const struct file *trash, const struct claim *claim,
                      struct err *e)
{
    (void)trash;
    if (claim->state == IS_KEPT || claim->state == OTHER_TRASH)
        return report_lost(claim, e);
    int rc = claim->state == OWN_TRASH ? write_claim(c, claim, GONE, e) : 0;
    if (rc == ERR_FULL)
        rc = c->has_other_writers ? report_lost(claim, e) : 0;
    return rc < 0 ? rc : delete_pack(c, claim, e);
}

typedef int (*step_fn)(const struct claims *c, const struct file *f, const struct claim *claim,
                       struct err *e);

static int settle(const struct claims *c, const struct file *f, step_fn step, struct err *e)
{
    for (int attempt = 0; attempt < ATTEMPTS; attempt++) {
        autoclaim struct claim claim = {0};
        int rc = read_claim(c, f, &claim, e);
        if (rc == 0)
            rc = step(c, f, &claim, e);
        if (rc != ERR_EXISTS)
            return rc;
    }
    return err_set(e, ERR_CONFLICT, "the mirror keeps changing");
}

int claim_trash(const struct claims *c, const struct file *trash, struct err *e)
{
    if (!c->has_conditions && c->has_other_writers)
        return err_set(e, ERR_NOT_FOUND, "another writer may need the pack");
    return settle(c, trash, try_trash, e);
}

int claim_restore(const struct claims *c, const struct file *pack, struct err *e)
{
    return settle(c, pack, try_restore, e);
}

int claim_remove(const struct claims *c, const struct file *trash, struct err *e)
{
    return settle(c, trash, try_remove, e);
}
