/* Requests to the broker on behalf of an administrator. */
#include <poll.h>
#include <pwd.h>
#include <string.h>
#include <unistd.h>

#include "base/formats/text.h"
#include "base/sys.h"
#include "cli/commands/admin/admin.h"
#include "lease/broker_call.h"

#define STOP_TIMEOUT_US 60000000
#define STOP_POLL_MS 200

static int call_quietly(const struct cli *c, json_t *request, json_t **ret, struct err *e)
{
    autojson json_t *owned = request;
    if (!owned)
        return err_set(e, ERR_INVALID, "arguments must be valid UTF-8");
    return broker_call_blocking(c->conf.broker, &BROKER_CALL_ADMIN, owned, ret, e);
}

int admin_call(const struct cli *c, json_t *request, json_t **ret, struct err *e)
{
    int rc = call_quietly(c, request, ret, e);
    if (rc < 0)
        return rc;
    json_foreach_item(host, json_object_get(*ret, "omitted")) {
        fprintf(stderr, "reitos %s: %s is omitted: %s\n", c->command->name,
                json_get_str(host, "host", ""), json_get_str(host, "reason", ""));
    }
    return 0;
}

json_t *admin_list_other_users(const struct cli *c)
{
    json_t *others = json_array();
    autojson json_t *list = NULL;
    struct err e = {0};
    if (geteuid() != 0 || !*c->conf.broker)
        return others;
    if (admin_call(c, json_pack("{s:s}", "verb", "list"), &list, &e) < 0)
        fprintf(stderr, "reitos %s: other users are omitted: %s\n", c->command->name, e.msg);
    const struct passwd *root = getpwuid(0);
    json_foreach_item(row, json_object_get(list, "kernels")) {
        if (strcmp(json_get_str(row, "user", ""), root ? root->pw_name : "0") != 0)
            json_array_append(others, row);
    }
    return others;
}

int admin_pick(const json_t *workloads, const char *id, const char *user, json_t **ret,
               struct err *e)
{
    json_t *found = NULL;
    size_t prefixes = 0, equals = 0;
    json_foreach_item(row, workloads) {
        const char *candidate = json_get_str(row, "id", "");
        if (!*id || !text_starts_with(candidate, id) ||
            (user && strcmp(json_get_str(row, "user", ""), user) != 0))
            continue;
        prefixes++;
        equals += !strcmp(candidate, id);
        if (!equals || !strcmp(candidate, id))
            found = row;
    }
    int length = text_excerpt_length(id, strlen(id));
    if (!found)
        return err_set(e, ERR_NOT_FOUND, "no kernel or job \"%.*s\"; see reitos admin list", length,
                       id);
    if ((equals ? equals : prefixes) > 1)
        return err_set(e, ERR_INVALID,
                       "\"%.*s\" matches several kernels or jobs; give more of the ID, or use "
                       "reitos admin stop with --user or --host",
                       length, id);
    *ret = found;
    return 0;
}

/* Waits until the host answers with a list that lacks the workload. */
static int wait_until_gone(const struct cli *c, const json_t *row, int64_t deadline_us,
                           struct err *e)
{
    const char *id = json_get_str(row, "id", ""), *host = json_get_str(row, "host", "");
    while (sys.mono_us() < deadline_us) {
        autojson json_t *list = NULL;
        json_t *found = NULL;
        int rc = call_quietly(c, json_pack("{s:s,s:s}", "verb", "list", "host", host), &list, e);
        if (rc < 0)
            return rc;
        const json_t *workloads = json_object_get(list, "kernels");
        IGNORE_RESULT(/* leaves `found` alone if there is none */
                      admin_pick(workloads, id, json_get_str(row, "user", ""), &found, NULL));
        if (workloads && strcmp(json_get_str(found, "id", ""), id) != 0)
            return 0;
        poll(NULL, 0, STOP_POLL_MS);
    }
    return err_set(e, ERR_TIMEOUT, "%s is still listed after a minute; see the broker's log on %s",
                   id, host);
}

int admin_stop(const struct cli *c, const json_t *workloads, bool now, struct err *e)
{
    int64_t deadline_us = sys.mono_us() + STOP_TIMEOUT_US;
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < json_array_size(workloads); i++) {
        const json_t *row = json_array_get(workloads, i);
        autojson json_t *result = NULL;
        rc =
            admin_call(c,
                       json_pack("{s:s,s:s,s:s,s:s,s:b}", "verb", "stop", "subject",
                                 json_get_str(row, "id", ""), "user", json_get_str(row, "user", ""),
                                 "host", json_get_str(row, "host", ""), "now", now),
                       &result, e);
    }
    for (size_t i = 0; rc == 0 && i < json_array_size(workloads); i++) {
        rc = wait_until_gone(c, json_array_get(workloads, i), deadline_us, e);
        if (rc == 0 && !c->json)
            puts(json_get_str(json_array_get(workloads, i), "id", ""));
    }
    return rc;
}
