/* A rack that is managed by Liqid's Director. The host is an existing machine, and the devices of
 * its group are attached in three steps: enter edit mode, relate the device, reprogram the fabric.
 *
 * An edit outlives its client, and may keep other machines from being edited. Every change
 * therefore starts by cancelling this machine's edit. A crash in mid-edit leaves a claim in the
 * journal whose rollback is such a change.
 */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "pools/fabric/fabric_http.h"
#include "pools/fabric/liqid_resource.h"
#include "pools/fabric/table.h"

#define LIQID_ROOT "/liqid/api/v2/"
#define REFUSED ERR_INTERNAL /* the Director has understood a request, and declined it */

struct liqid {
    struct fabric fabric;
    struct fabric_http *http;
    const char *origin;
    char *machine_name;
    char *authorization; /* NULL: no login */
    bool peer_to_peer;
};

/* ---- requests ---- */

/* Polls the link of a 202 reply. If its outcome cannot be read, the fabric's state will show it. */
static int await_operation(struct liqid *l, const char *uri, const json_t *accepted, struct err *e)
{
    const json_t *links = json_object_get(json_array_get(liqid_data(accepted), 0), "links");
    const char *link = json_get_str(json_array_get(links, 0), "href", NULL);
    const struct fabric_request request = {"GET", link, NULL, l->authorization};
    autoreply struct fabric_reply r = {0};
    int rc = 0;
    while (rc == 0 && link && fabric_http_send(l->http, &request, &r, NULL) == 0 &&
           r.status == 200) {
        const char *state = json_get_str(json_array_get(liqid_data(r.body), 0),
                                         "command_execution_state", "pending");
        if (!strcasecmp(state, "failure"))
            return err_set(e, REFUSED, "%s%s: the operation failed; see the Director's log",
                           l->origin, uri);
        if (strcasecmp(state, "pending") != 0)
            break;
        rc = fabric_http_pause(l->http, e);
    }
    return rc;
}

/* If `ret` is not NULL, it receives a new reference to the reply's array. */
static int call(struct liqid *l, const char *method, const char *route, const json_t *body,
                json_t **ret, struct err *e)
{
    autoreply struct fabric_reply r = {0};
    autofree char *uri = xasprintf(LIQID_ROOT "%s", route);
    const struct fabric_request request = {method, uri, body, l->authorization};
    int rc = fabric_http_send(l->http, &request, &r, e);
    if (rc < 0)
        return rc;
    /* A refused login may quote the password, and users read errors. */
    const char *refusal = r.status == 401 || r.status == 403 ? NULL : liqid_refusal(r.body);
    if (refusal && r.status != 404) {
        char text[200];
        pool_copy_text(text, sizeof text, refusal);
        return err_set(e, REFUSED, "%s%s: %s", l->origin, uri, text);
    }
    if ((rc = fabric_http_check(l->http, uri, r.status, "", e)) < 0)
        return rc;
    if (!json_is_object(json_object_get(r.body, "response")))
        return err_set(e, ERR_PROTOCOL, "%s%s: the reply is not from a Liqid Director", l->origin,
                       uri);
    if (r.status == 202 && (rc = await_operation(l, uri, r.body, e)) < 0)
        return rc;
    if (ret)
        *ret = liqid_data(r.body) ? json_incref(liqid_data(r.body)) : json_array();
    return 0;
}

static int get_rows(struct liqid *l, const char *route, json_t **ret, struct err *e)
{
    for (int attempt = 1;; attempt++) {
        int rc = call(l, "GET", route, NULL, ret, e);
        if (!fabric_http_is_transient(rc) || attempt == FABRIC_ATTEMPTS ||
            fabric_http_pause(l->http, NULL) < 0)
            return rc;
    }
}

static int get_machine(struct liqid *l, json_t **ret, struct err *e)
{
    autojson json_t *machines = NULL;
    json_t *found = NULL;
    int rc = get_rows(l, "machine", &machines, e);
    if (rc < 0)
        return rc;
    json_foreach_item(machine, machines) {
        if (!liqid_machine_matches(machine, l->machine_name))
            continue;
        if (found)
            return err_set(e, ERR_CONFIG, "%s has several machines named %s; set --pool-system",
                           l->origin, l->machine_name);
        found = machine;
    }
    if (!found)
        return err_set(e, ERR_CONFIG, "%s has no machine named %s; set --pool-system", l->origin,
                       l->machine_name);
    *ret = json_incref(found);
    return 0;
}

/* The devices of all groups. Some Directors list them only by group. */
static int get_predevices(struct liqid *l, json_t **ret, struct err *e)
{
    autojson json_t *groups = NULL;
    autojson json_t *all = json_array();
    int rc = get_rows(l, "group", &groups, e);
    for (size_t i = 0; rc == 0 && i < json_array_size(groups); i++) {
        autojson json_t *rows = NULL;
        long long id = liqid_group_id(json_array_get(groups, i));
        autofree char *route = xasprintf("predevice?grp_id=%lld", id);
        if (id >= 0 && (rc = get_rows(l, route, &rows, e)) == 0)
            json_array_extend(all, rows);
    }
    if (rc == 0)
        *ret = STEAL(all);
    return rc;
}

/* ---- discovery ---- */

/* Models and serial numbers. Older Directors have them elsewhere, and the pool works without. */
static int get_details(struct liqid *l, json_t *details, struct err *e)
{
    static const char *const routes[] = {"device/info/gpu", "device/info/ssd"};
    for (size_t i = 0; i < COUNTOF(routes); i++) {
        autojson json_t *rows = NULL;
        int rc = get_rows(l, routes[i], &rows, e);
        if (rc == 0)
            json_array_extend(details, rows);
        else if (rc != ERR_NOT_FOUND)
            return rc;
    }
    return 0;
}

static int discover_blocks(struct fabric *f, struct block *blocks, json_t *ignored, struct err *e)
{
    struct liqid *l = (struct liqid *)f;
    autojson json_t *machine = NULL;
    autojson json_t *devices = NULL;
    autojson json_t *predevices = NULL;
    autojson json_t *details = json_array();
    int rc, count = 0;
    fabric_http_begin(l->http);
    if ((rc = get_machine(l, &machine, e)) < 0 || (rc = get_rows(l, "status", &devices, e)) < 0 ||
        (rc = get_details(l, details, e)) < 0 || (rc = get_predevices(l, &predevices, e)) < 0)
        return rc;
    json_foreach_item(status, devices) {
        const char *name = json_get_str(status, "name", "");
        struct block block;
        if (!liqid_read_block(status, liqid_find_device(details, name),
                              liqid_find_device(predevices, name), machine, &block))
            fabric_ignore(ignored, name, FABRIC_OTHER_KIND);
        else if (count == FABRIC_BLOCKS_MAX)
            return err_set(e, ERR_TOO_LARGE, "%s has over %d devices", l->origin, count);
        else
            blocks[count++] = block;
    }
    return count;
}

/* ---- attach and detach ---- */

struct change {
    json_t *machine;
    const char *const *uris; /* of the devices */
    size_t count;
    bool attach;
    bool is_shown[FABRIC_BLOCKS_MAX]; /* for each device, as last observed */
};

static const char *device_name(const char *uri)
{
    return strrchr(uri, '/') + 1;
}

/* The Director refuses this if the machine is not being edited, which is the usual case. */
static int cancel_edit(struct liqid *l, const struct change *c, struct err *e)
{
    struct err why = {0};
    int rc = call(l, "POST", "fabric/edit/cancel", c->machine, NULL, &why);
    if (rc == ERR_NOT_FOUND) /* the route of older Directors */
        rc = call(l, "POST", "fabric/cancel", c->machine, NULL, &why);
    if (rc == 0 || rc == REFUSED || rc == ERR_UNSUPPORTED)
        return 0;
    return err_set(e, rc, "%s", why.msg);
}

/* Returns 1 if the fabric shows the change, and 0 if it is still to be made. */
static int observe_change(struct liqid *l, struct change *c, struct err *e)
{
    autojson json_t *predevices = NULL;
    int rc = get_predevices(l, &predevices, e);
    if (rc < 0)
        return rc;
    bool is_complete = true;
    for (size_t i = 0; i < c->count; i++) {
        const json_t *predevice = liqid_find_device(predevices, device_name(c->uris[i]));
        enum block_state state = liqid_device_state(predevice, c->machine);
        if (c->attach && (!predevice || state == BLOCK_ELSEWHERE))
            return err_set(e, ERR_CONFLICT, "it is no longer free");
        c->is_shown[i] = c->attach == (state == BLOCK_ATTACHED);
        is_complete &= c->is_shown[i];
    }
    return is_complete;
}

/* Adds the request's body, by URI, for each device that is still to be changed. */
static int build_relations(struct liqid *l, const struct change *c, json_t *relations,
                           struct err *e)
{
    autojson json_t *devices = NULL;
    autojson json_t *groups = NULL;
    int rc = get_rows(l, "status", &devices, e);
    if (rc < 0 || (rc = get_rows(l, "group", &groups, e)) < 0)
        return rc;
    json_t *group = liqid_find_group(groups, c->machine);
    for (size_t i = 0; i < c->count; i++) {
        if (c->is_shown[i])
            continue;
        json_t *device = liqid_find_device(devices, device_name(c->uris[i]));
        if (!device || !group)
            return err_set(e, ERR_NOT_FOUND, "%s does not list %s", l->origin,
                           device ? "this host's group" : "the device");
        json_object_set_new(relations, c->uris[i],
                            json_pack("{s:{s:O,s:O},s:O}", "groupDeviceRelator", "deviceStatus",
                                      device, "group", group, "machine", c->machine));
    }
    return 0;
}

/* A refusal usually means that another machine is being edited, so it is worth waiting. It may also
 * be this machine, because libcurl repeats a request whose connection broke. */
static int begin_edit(struct liqid *l, const struct change *c, struct err *e)
{
    int rc;
    while ((rc = call(l, "POST", "fabric/edit", c->machine, NULL, e)) == REFUSED)
        if (fabric_http_pause(l->http, NULL) < 0 || cancel_edit(l, c, NULL) < 0)
            return err_wrap(e, "cannot enter edit mode");
    return rc;
}

static int apply_change(struct liqid *l, const struct change *c, struct err *e)
{
    autojson json_t *relations = json_object();
    int rc = build_relations(l, c, relations, e);
    if (rc < 0 || (rc = begin_edit(l, c, e)) < 0)
        return rc;
    const char *uri;
    json_t *relation;
    json_object_foreach(relations, uri, relation)
    {
        autofree char *route = xasprintf("relate%.*s", (int)(device_name(uri) - 1 - uri), uri);
        if ((rc = call(l, c->attach ? "POST" : "DELETE", route, relation, NULL, e)) < 0)
            return rc;
    }
    return call(l, "POST", "fabric/reprogram", c->machine, NULL, e);
}

static int await_change(struct liqid *l, struct change *c, struct err *e)
{
    int rc;
    while ((rc = observe_change(l, c, e)) == 0)
        if ((rc = fabric_http_pause(l->http, e)) < 0)
            return rc;
    return rc < 0 ? rc : 0;
}

/* A reply may be lost or wrong, so only the state that is read outside an edit counts. The last
 * round only cleans up and observes. */
static int make_change(struct liqid *l, struct change *c, struct err *e)
{
    struct err failure = {0};
    for (int round = 0;; round++) {
        bool is_clean = cancel_edit(l, c, e) == 0;
        int shown = is_clean ? observe_change(l, c, e) : 0;
        if (shown)
            return shown < 0 ? shown : 0;
        if (!is_clean && !failure.code)
            failure = *e;
        bool may_retry = failure.code == REFUSED || fabric_http_is_transient(failure.code);
        if (failure.code &&
            (!may_retry || round == FABRIC_ATTEMPTS || fabric_http_pause(l->http, NULL) < 0))
            return err_set(e, failure.code, "%s", failure.msg);
        if (is_clean && apply_change(l, c, &failure) == 0)
            return await_change(l, c, e);
    }
}

static int change_devices(struct liqid *l, const char *const *uris, size_t count, bool attach,
                          struct err *e)
{
    assert(count > 0 && count <= FABRIC_BLOCKS_MAX);
    struct change c = {.uris = uris, .count = count, .attach = attach};
    struct err why = {0};
    fabric_http_begin(l->http);
    int rc = get_machine(l, &c.machine, &why);
    if (rc == 0)
        rc = make_change(l, &c, &why);
    json_decref(c.machine);
    return rc < 0 ? err_set(e, rc, "%s", why.msg) : 0;
}

/* The mode takes effect only with two GPUs, and setting it again is an error. */
static int enable_peer_to_peer(struct liqid *l, struct err *e)
{
    for (int attempt = 0;; attempt++) {
        autojson json_t *machine = NULL;
        autojson json_t *predevices = NULL;
        int rc = get_machine(l, &machine, e);
        if (rc < 0 || (rc = get_predevices(l, &predevices, e)) < 0)
            return rc;
        if (liqid_count_gpus(predevices, machine) < 2 ||
            !strcmp(json_get_str(machine, "p2p", ""), "on"))
            return 0;
        if (attempt == FABRIC_ATTEMPTS)
            return err_set(e, REFUSED, "%s leaves it off; see the Director's log", l->origin);
        json_set_str(machine, "p2p", "on");
        rc = call(l, "POST", "machine/p2p", machine, NULL, e);
        if (rc < 0 && rc != REFUSED && !fabric_http_is_transient(rc))
            return rc;
        if ((rc = fabric_http_pause(l->http, e)) < 0)
            return rc;
    }
}

static int set_attached(struct fabric *f, const char *uri, bool attach, struct err *e)
{
    struct liqid *l = (struct liqid *)f;
    struct err why = {0};
    int rc = change_devices(l, &uri, 1, attach, e);
    if (rc == 0 && attach && l->peer_to_peer && (rc = enable_peer_to_peer(l, &why)) < 0)
        return err_set(e, rc, "cannot enable peer-to-peer mode: %s", why.msg);
    return rc;
}

static int detach_batch(struct fabric *f, const char *const *uris, size_t count, struct err *e)
{
    return change_devices((struct liqid *)f, uris, count, false, e);
}

/* ---- life cycle ---- */

static void interrupt_calls(struct fabric *f)
{
    fabric_http_interrupt(((struct liqid *)f)->http);
}

static void close_rack(struct fabric *f)
{
    struct liqid *l = (struct liqid *)f;
    fabric_http_close(l->http);
    free(l->machine_name);
    free(l->authorization);
    free(l);
}

static int format_authorization(const struct fabric_conf *conf, char **ret, struct err *e)
{
    autofree char *login = xasprintf("%s:%s", conf->user, conf->password);
    autobuf struct buf header = BUF_INIT(8192);
    buf_add(&header, "Authorization: Basic ");
    if (base64_encode(login, strlen(login), &header) < 0)
        return err_set(e, ERR_CONFIG, "the credentials are too long");
    *ret = buf_steal(&header);
    return 0;
}

int liqid_open(const struct fabric_conf *conf, struct fabric **ret, struct err *e)
{
    static const struct fabric_ops ops = {discover_blocks, set_attached, interrupt_calls,
                                          close_rack, detach_batch};
    autofree char *authorization = NULL;
    struct fabric_http *http;
    int rc = conf->user ? format_authorization(conf, &authorization, e) : 0;
    if (rc < 0 || (rc = fabric_http_open(conf, LIQID_ROOT, &http, e)) < 0)
        return rc;
    struct liqid *l = xcalloc(1, sizeof *l);
    *l = (struct liqid){.fabric.ops = &ops,
                        .http = http,
                        .peer_to_peer = conf->peer_to_peer,
                        .origin = fabric_http_origin(http),
                        .machine_name = xstrdup(conf->system),
                        .authorization = STEAL(authorization)};
    *ret = &l->fabric;
    return 0;
}
