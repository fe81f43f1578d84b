/* What the kinds of fabric have in common. */
#include "pools/fabric/fabric.h"

#include <string.h>
#include <strings.h>

#include "base/formats/text.h"
#include "pools/fabric/table.h"

int fabric_open(const struct fabric_conf *conf, struct fabric **ret, struct err *e)
{
    const char *authority = strstr(conf->url, "//");
    const char *path = authority ? strchr(authority + 2, '/') : NULL;
    if (path && text_starts_with(path, "/liqid"))
        return liqid_open(conf, ret, e);
    if (conf->peer_to_peer)
        return err_set(e, ERR_CONFIG, "--pool-p2p works only with Liqid racks; omit it");
    return redfish_open(conf, ret, e);
}

bool fabric_host_matches(const char *host, const char *name)
{
    size_t length = strcspn(name, ".");
    if (strcspn(host, ".") != length || strncasecmp(host, name, length) != 0)
        return false;
    return !host[length] || !name[length] || !strcasecmp(host, name);
}

void fabric_copy_serial(struct block *b, const char *serial)
{
    pool_copy_text(b->identity, sizeof b->identity, serial + strspn(serial, " "));
    for (size_t n = strlen(b->identity); n && b->identity[n - 1] == ' '; n--)
        b->identity[n - 1] = '\0';
}

void fabric_ignore(json_t *ignored, const char *name, const char *reason)
{
    char id[FABRIC_TEXT_SIZE];
    pool_copy_text(id, sizeof id, name);
    if (json_array_size(ignored) < FABRIC_BLOCKS_MAX)
        json_array_append_new(ignored, json_pack("{s:s,s:s}", "id", id, "reason", reason));
}
