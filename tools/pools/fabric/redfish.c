/* A rack that is managed through Redfish. The host is an existing ComputerSystem, and devices are
 * resource blocks that its actions AddResourceBlock and RemoveResourceBlock attach and detach. */
#include <string.h>

#include "base/alloc.h"
#include "pools/fabric/redfish_resource.h"
#include "pools/fabric/redfish_session.h"

struct redfish {
    struct fabric fabric;
    struct redfish_session *session;
    struct fabric_http *http;
    char *url, *system_name;
    char *user;       /* NULL: no login */
    char *blocks_uri; /* NULL until the service has been explored */
    char *system_uri;
    bool can_expand;
    json_t *devices; /* by the URI of their block, each with that block's ETag */
};

/* ---- discovery ---- */

static int find_system(struct redfish *r, const json_t *root, struct err *e)
{
    autojson json_t *systems = NULL;
    int rc = redfish_get_members(r->session, redfish_id(json_object_get(root, "Systems")),
                                 r->can_expand, &systems, e);
    free(STEAL(r->system_uri));
    json_foreach_item(system, systems) {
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
    /* An expansion box lists its blocks in the service root. */
    const char *blocks = redfish_id(json_object_get(service, "ResourceBlocks"));
    if (!*blocks)
        blocks = redfish_id(json_object_get(root, "ResourceBlocks"));
    if (!*blocks || !json_get_bool(service, "ServiceEnabled", 1))
        return err_set(e, ERR_UNSUPPORTED, "%s has no enabled CompositionService or ResourceBlocks",
                       r->url);
    rc = find_system(r, root, e);
    if (rc == 0)
        r->blocks_uri = xstrdup(blocks);
    return rc;
}

/* A block that is assigned to this client is as free as one that is assigned to none. */
static void forget_own_client(const struct redfish *r, json_t *block)
{
    const char *client = json_get_str(block, "Client", "");
    if ((r->user && !strcmp(client, r->user)) || !strcmp(client, r->system_name))
        json_object_del(block, "Client");
}

/* Appends the links to the block's processors and drives, also those behind a controller. */
static int list_devices(struct redfish *r, const json_t *block, json_t *links, struct err *e)
{
    const json_t *controllers = json_object_get(block, "Storage");
    redfish_add_links(links, json_object_get(block, "Processors"));
    redfish_add_links(links, json_object_get(block, "Drives"));
    for (size_t i = 0; i < json_array_size(controllers) && json_array_size(links) < 2; i++) {
        autojson json_t *storage = NULL;
        int rc = redfish_get(r->session, redfish_id(json_array_get(controllers, i)), &storage, e);
        if (rc < 0 && rc != ERR_NOT_FOUND)
            return rc;
        redfish_add_links(links, json_object_get(storage, "Drives"));
    }
    return 0;
}

/* Sets *ret to the block's only device, or else to an object whose "@reitos.reason" says why. */
static int fetch_device(struct redfish *r, const json_t *block, json_t **ret, struct err *e)
{
    autojson json_t *links = json_array();
    const char *reason = FABRIC_OTHER_KIND;
    int rc = list_devices(r, block, links, e);
    if (rc < 0)
        return rc;
    if (json_array_size(links) == 1) {
        rc = redfish_get(r->session, redfish_id(json_array_get(links, 0)), ret, e);
        if (rc != ERR_NOT_FOUND)
            return rc;
        reason = "the link to its device is broken";
    } else if (json_array_size(links) > 1) {
        reason = "several processors or drives in one block";
    }
    *ret = json_pack("{s:s}", "@reitos.reason", reason);
    return 0;
}

/* A block's ETag need not change when its card fails or is replaced, so the device of a block that
 * could be chosen is always read again. */
static int cache_device(struct redfish *r, const json_t *block, const json_t *system, json_t *cache,
                        struct err *e)
{
    const char *etag = json_get_str(block, "@odata.etag", "");
    json_t *device = json_object_get(r->devices, redfish_id(block));
    int rc = 0;
    if (*etag && !strcmp(json_get_str(device, "@reitos.block", ""), etag) &&
        redfish_block_state(block, system) != BLOCK_FREE)
        json_incref(device);
    else if ((rc = fetch_device(r, block, &device, e)) < 0)
        return rc;
    json_set_str(device, "@reitos.block", etag);
    json_object_set_new(cache, redfish_id(block), device);
    return 0;
}

/* The zones of the blocks that make up the host itself, which are all but its devices. */
static json_t *collect_host_zones(const json_t *members, const json_t *system, const json_t *cache)
{
    json_t *zones = json_array();
    struct block device;
    json_foreach_item(block, members) {
        const char *uri = redfish_id(block);
        if (redfish_block_state(block, system) == BLOCK_ATTACHED &&
            !redfish_read_block(block, json_object_get(cache, uri), NULL, NULL, &device))
            json_array_extend(zones, (json_t *)redfish_links(block, "Zones"));
    }
    return zones;
}

static int read_blocks(struct redfish *r, const json_t *members, const json_t *system,
                       struct block *blocks, json_t *ignored, struct err *e)
{
    size_t listed = json_array_size(members);
    autojson json_t *cache = json_object();
    struct block block;
    int count = 0;
    for (size_t i = 0; i < listed; i++) {
        forget_own_client(r, json_array_get(members, i));
        int rc = cache_device(r, json_array_get(members, i), system, cache, e);
        if (rc < 0)
            return rc;
    }
    autojson json_t *zones = collect_host_zones(members, system, cache);
    for (size_t i = 0; i < listed; i++) {
        const json_t *member = json_array_get(members, i);
        const json_t *device = json_object_get(cache, redfish_id(member));
        if (!redfish_read_block(member, device, system, zones, &block)) {
            fabric_ignore(ignored, json_get_str(member, "Id", redfish_id(member)),
                          json_get_str(device, "@reitos.reason", FABRIC_OTHER_KIND));
            continue;
        }
        if (count == FABRIC_BLOCKS_MAX)
            return err_set(e, ERR_TOO_LARGE, "%s has over %d devices", r->url, FABRIC_BLOCKS_MAX);
        blocks[count++] = block;
    }
    json_decref(r->devices);
    r->devices = STEAL(cache);
    return count;
}

static int discover_blocks(struct fabric *f, struct block *blocks, json_t *ignored, struct err *e)
{
    struct redfish *r = (struct redfish *)f;
    autojson json_t *system = NULL;
    autojson json_t *members = NULL;
    fabric_http_begin(r->http);
    int rc = r->blocks_uri ? 0 : explore_service(r, e);
    if (rc == 0)
        rc = redfish_get(r->session, r->system_uri, &system, e);
    if (rc == 0)
        rc = redfish_get_members(r->session, r->blocks_uri, r->can_expand, &members, e);
    if (rc == 0)
        rc = read_blocks(r, members, system, blocks, ignored, e);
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
    forget_own_client(r, o->block);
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
    fabric_http_begin(r->http);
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
            rc = fabric_http_pause(r->http, e);
        } else if (attempts++ == FABRIC_ATTEMPTS) {
            rc = err_set(e, refusal.code, "%s", refusal.msg);
        } else {
            accepted = post_action(r, &o, attach, &refusal) == 0;
            if (!accepted &&
                (!fabric_http_is_transient(refusal.code) || fabric_http_pause(r->http, NULL) < 0))
                rc = err_set(e, refusal.code, "%s", refusal.msg);
        }
        if (rc < 0)
            return rc;
    }
}

/* ---- life cycle ---- */

static void interrupt_calls(struct fabric *f)
{
    fabric_http_interrupt(((struct redfish *)f)->http);
}

static void close_rack(struct fabric *f)
{
    struct redfish *r = (struct redfish *)f;
    redfish_session_close(r->session);
    json_decref(r->devices);
    free(r->url);
    free(r->user);
    free(r->system_name);
    free(r->blocks_uri);
    free(r->system_uri);
    free(r);
}

int redfish_open(const struct fabric_conf *conf, struct fabric **ret, struct err *e)
{
    static const struct fabric_ops ops = {discover_blocks, set_attached, interrupt_calls,
                                          close_rack, NULL};
    struct redfish_session *session;
    int rc = redfish_session_open(conf, &session, e);
    if (rc < 0)
        return rc;
    struct redfish *r = xcalloc(1, sizeof *r);
    *r = (struct redfish){.fabric.ops = &ops,
                          .session = session,
                          .http = redfish_session_http(session),
                          .user = xstrdup(conf->user),
                          .url = xstrdup(conf->url),
                          .system_name = xstrdup(conf->system)};
    *ret = &r->fabric;
    return 0;
}
