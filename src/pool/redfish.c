/* A rack that is managed through Redfish. The host is an existing ComputerSystem, and devices are
 * resource blocks that its actions AddResourceBlock and RemoveResourceBlock attach and detach. */
#include <string.h>

#include "base/alloc.h"
#include "pool/redfish_resource.h"
#include "pool/redfish_session.h"

struct redfish {
    struct fabric fabric;
    struct redfish_session *session;
    char *url, *system_name;
    char *blocks_uri; /* NULL until the service has been explored */
    char *system_uri;
    bool can_expand;
    json_t *devices; /* processors and drives by URI, each with the ETag of its block */
};

/* ---- discovery ---- */

static int find_system(struct redfish *r, const json_t *root, struct err *e)
{
    autojson json_t *systems = NULL;
    int rc = redfish_get_members(r->session, redfish_id(json_object_get(root, "Systems")),
                                 r->can_expand, &systems, e);
    free(STEAL(r->system_uri));
    for (size_t i = 0; i < json_array_size(systems); i++) {
        const json_t *system = json_array_get(systems, i);
        if (!redfish_system_matches(system, r->system_name))
            continue;
        if (r->system_uri && strcmp(r->system_uri, redfish_id(system)) != 0)
            return err_set(e, ERR_CONFIG, "%s has several systems named %s; set --pool-system",
                           r->url, r->system_name);
        free(r->system_uri);
        r->system_uri = xstrdup(redfish_id(system));
    }
    if (rc == 0 && !r->system_uri)
        return err_set(e, ERR_CONFIG, "%s has no system named %s; set --pool-system", r->url,
                       r->system_name);
    return rc;
}

static int explore_service(struct redfish *r, struct err *e)
{
    autojson json_t *root = NULL;
    autojson json_t *service = NULL;
    int rc = redfish_get(r->session, REDFISH_ROOT, &root, e);
    if (rc < 0)
        return rc;
    const json_t *features = json_object_get(root, "ProtocolFeaturesSupported");
    const char *uri = redfish_id(json_object_get(root, "CompositionService"));
    r->can_expand = json_get_bool(json_object_get(features, "ExpandQuery"), "NoLinks", 0);
    if (*uri && (rc = redfish_get(r->session, uri, &service, e)) < 0)
        return rc;
    if (!service || !json_get_bool(service, "ServiceEnabled", 1))
        return err_set(e, ERR_UNSUPPORTED, "%s has no enabled CompositionService", r->url);
    rc = find_system(r, root, e);
    if (rc == 0)
        r->blocks_uri = xstrdup(redfish_id(json_object_get(service, "ResourceBlocks")));
    return rc;
}

/* Adds the block's processor or drive to `cache`. */
static int fetch_device(struct redfish *r, const json_t *block, json_t *cache, struct err *e)
{
    const char *uri = redfish_block_device(block);
    const char *etag = json_get_str(block, "@odata.etag", "");
    if (!*uri)
        return 0;
    json_t *device = json_object_get(r->devices, uri);
    int rc = 0;
    /* Without an ETag, only the device itself shows that a card was replaced. */
    if (*etag && !strcmp(json_get_str(device, "@reitos.block", ""), etag))
        json_incref(device);
    else if ((rc = redfish_get(r->session, uri, &device, e)) < 0)
        return rc == ERR_NOT_FOUND ? 0 : rc;
    json_object_set_new(device, "@reitos.block", json_string(etag));
    json_object_set_new(cache, uri, device);
    return 0;
}

/* The zones of the blocks that make up the host itself, which are all but its devices. */
static json_t *collect_host_zones(const json_t *members, const json_t *system, const json_t *cache)
{
    json_t *zones = json_array();
    struct block device;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *block = json_array_get(members, i);
        const char *uri = redfish_block_device(block);
        if (redfish_block_state(block, system) == BLOCK_ATTACHED &&
            !redfish_read_block(block, json_object_get(cache, uri), NULL, NULL, &device))
            json_array_extend(zones, (json_t *)redfish_links(block, "Zones"));
    }
    return zones;
}

static int read_blocks(struct redfish *r, const json_t *members, const json_t *system,
                       struct block *blocks, struct err *e)
{
    size_t listed = json_array_size(members);
    autojson json_t *cache = json_object();
    struct block block;
    int count = 0;
    for (size_t i = 0; i < listed; i++) {
        int rc = fetch_device(r, json_array_get(members, i), cache, e);
        if (rc < 0)
            return rc;
    }
    autojson json_t *zones = collect_host_zones(members, system, cache);
    for (size_t i = 0; i < listed; i++) {
        const json_t *member = json_array_get(members, i);
        const json_t *device = json_object_get(cache, redfish_block_device(member));
        if (!redfish_read_block(member, device, system, zones, &block))
            continue;
        if (count == FABRIC_BLOCKS_MAX)
            return err_set(e, ERR_TOO_LARGE, "%s has over %d devices", r->url, FABRIC_BLOCKS_MAX);
        blocks[count++] = block;
    }
    json_decref(r->devices);
    r->devices = STEAL(cache);
    return count;
}

static int discover_blocks(struct fabric *f, struct block *blocks, struct err *e)
{
    struct redfish *r = (struct redfish *)f;
    autojson json_t *system = NULL;
    autojson json_t *members = NULL;
    redfish_session_begin(r->session);
    int rc = r->blocks_uri ? 0 : explore_service(r, e);
    if (rc == 0)
        rc = redfish_get(r->session, r->system_uri, &system, e);
    if (rc == 0)
        rc = redfish_get_members(r->session, r->blocks_uri, r->can_expand, &members, e);
    if (rc == 0)
        rc = read_blocks(r, members, system, blocks, e);
    if (rc < 0)
        free(STEAL(r->blocks_uri)); /* the service may have been reconfigured */
    return rc;
}

/* ---- attach and detach ---- */

struct observation {
    json_t *system, *block;
    enum block_state state;
};

static void free_observation(struct observation *o)
{
    json_decref(o->system);
    json_decref(o->block);
}

static bool shows_attached(const struct redfish *r, const json_t *block)
{
    autojson json_t *system = json_pack("{s:s}", "@odata.id", r->system_uri);
    return redfish_block_state(block, system) == BLOCK_ATTACHED;
}

/* Leaves o->system NULL if the block alone shows that an attach is complete. */
static int observe_block(struct redfish *r, const char *uri, bool attach, struct observation *o,
                         struct err *e)
{
    int rc = r->blocks_uri ? 0 : explore_service(r, e);
    if (rc < 0)
        return rc;
    rc = redfish_get(r->session, uri, &o->block, e);
    o->state = BLOCK_ATTACHED;
    if ((rc < 0 && rc != ERR_NOT_FOUND) || (attach && shows_attached(r, o->block)))
        return rc;
    if ((rc = redfish_get(r->session, r->system_uri, &o->system, e)) < 0)
        return rc;
    o->state = redfish_block_state(o->block, o->system);
    if (!o->block && !redfish_has_link(redfish_links(o->system, "ResourceBlocks"), uri))
        o->state = BLOCK_UNAVAILABLE; /* the card has been removed */
    if (o->state == BLOCK_UNKNOWN)
        return err_set(e, ERR_PROTOCOL, "%s%s is missing or has no CompositionState", r->url, uri);
    return 0;
}

/* The ETags make the action fail if another client has changed the block or the system. */
static int post_action(struct redfish *r, const struct observation *o, bool attach, struct err *e)
{
    const char *name =
        attach ? "#ComputerSystem.AddResourceBlock" : "#ComputerSystem.RemoveResourceBlock";
    const json_t *action = json_object_get(json_object_get(o->system, "Actions"), name);
    if (!action)
        return err_set(e, ERR_UNSUPPORTED, "%s does not offer the action %s", r->url, name + 1);
    autojson json_t *body =
        json_pack("{s:{s:s},s:s*,s:s*}", "ResourceBlock", "@odata.id", redfish_id(o->block),
                  "ResourceBlockETag", json_get_str(o->block, "@odata.etag", NULL),
                  "ComputerSystemETag", json_get_str(o->system, "@odata.etag", NULL));
    return redfish_post(r->session, json_get_str(action, "target", NULL), body, e);
}

/* A reply may be lost or wrong, so only the state that is read afterwards counts. */
static int set_attached(struct fabric *f, const char *uri, bool attach, struct err *e)
{
    struct redfish *r = (struct redfish *)f;
    struct err refusal = {0};
    bool accepted = false;
    redfish_session_begin(r->session);
    for (int attempts = 0;;) {
        __attribute__((cleanup(free_observation))) struct observation o = {0};
        int rc = observe_block(r, uri, attach, &o, e);
        if (rc < 0)
            return rc;
        bool is_linked = o.state == BLOCK_ATTACHED || o.state == BLOCK_PARTIAL;
        bool is_changing = o.state == BLOCK_CHANGING;
        if (attach ? o.state == BLOCK_ATTACHED : !is_linked && !is_changing)
            return 0;
        if (attach && is_linked)
            return err_set(e, ERR_IO, "%s applied the change only in part", r->url);
        if (attach && !is_changing && o.state != BLOCK_FREE)
            return err_set(e, ERR_CONFLICT, "it is no longer free");
        if (is_changing || accepted) {
            rc = redfish_pause(r->session, e);
        } else if (attempts++ == REDFISH_ATTEMPTS) {
            rc = err_set(e, refusal.code, "%s", refusal.msg);
        } else {
            accepted = post_action(r, &o, attach, &refusal) == 0;
            if (!accepted &&
                (!redfish_is_transient(refusal.code) || redfish_pause(r->session, NULL) < 0))
                rc = err_set(e, refusal.code, "%s", refusal.msg);
        }
        if (rc < 0)
            return rc;
    }
}

/* ---- life cycle ---- */

static void interrupt_calls(struct fabric *f)
{
    redfish_session_interrupt(((struct redfish *)f)->session);
}

static void close_rack(struct fabric *f)
{
    struct redfish *r = (struct redfish *)f;
    redfish_session_close(r->session);
    json_decref(r->devices);
    free(r->url);
    free(r->system_name);
    free(r->blocks_uri);
    free(r->system_uri);
    free(r);
}

int redfish_open(const struct redfish_conf *conf, struct fabric **ret, struct err *e)
{
    static const struct fabric_ops ops = {discover_blocks, set_attached, interrupt_calls,
                                          close_rack};
    struct redfish_session *session;
    int rc = redfish_session_open(conf, &session, e);
    if (rc < 0)
        return rc;
    struct redfish *r = xcalloc(1, sizeof *r);
    *r = (struct redfish){.fabric.ops = &ops,
                          .session = session,
                          .url = xstrdup(conf->url),
                          .system_name = xstrdup(conf->system)};
    *ret = &r->fabric;
    return 0;
}
