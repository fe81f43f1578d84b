#include "broker/identities.h"

#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/sys.h"
#include "broker/container.h"
#include "broker/token.h"
#include "sched/groups.h"

#define KEY_MIN 32
#define KEY_MAX 4096
#define FILE_MAX ((size_t)64 << 20)
#define USERS_MAX 65536
#define PODS_PER_USER 32 /* the oldest is forgotten, until it connects again */

struct identities {
    char *key, *path;
    json_t *users; /* [{name, groups, issued, pods}]; the position gives the ID */
    json_t *pods;  /* {UID: position} */
    bool is_unsaved;
};

static int read_key(struct identities *ids, const char *path, struct err *e)
{
    autobuf struct buf text = BUF_INIT(KEY_MAX);
    if (fs_read_path(path, text.max, &text, e) < 0)
        return err_wrap(e, "cannot read the token key");
    ids->key = xstrndup(buf_str(&text), strcspn(buf_str(&text), "\r\n"));
    if (strlen(ids->key) < KEY_MIN)
        return err_set(e, ERR_CONFIG,
                       "%s: the token key must be a line of at least %d characters; create one "
                       "with openssl rand -hex 32",
                       path, KEY_MIN);
    return 0;
}

static int load_users(struct identities *ids, struct err *e)
{
    autobuf struct buf text = BUF_INIT(FILE_MAX);
    struct err why = {0};
    size_t position;
    json_t *user;
    int rc = fs_read_path(ids->path, text.max, &text, &why);
    if (rc == ERR_NOT_FOUND) {
        ids->users = json_array();
        return 0;
    }
    if (rc < 0 || json_parse(buf_str(&text), text.len, &ids->users, &why) < 0)
        return err_set(e, why.code, "%s", why.msg);
    if (!json_is_array(ids->users))
        return err_set(e, ERR_PARSE, "expected a list of users");
    json_array_foreach(ids->users, position, user)
    {
        json_t *groups = json_object_get(user, "groups"), *pods = json_object_get(user, "pods");
        if (!*json_get_str(user, "name", "") || !json_is_array(groups) || !json_is_array(pods))
            return err_set(e, ERR_PARSE, "user %zu is incomplete", position + 1);
        groups_declare(json_get_str(user, "name", ""), groups);
        json_foreach_item(pod, pods) {
            json_set_int(ids->pods, json_string_value(pod), (json_int_t)position);
        }
    }
    return 0;
}

int identities_open(const char *data, const char *key_file, struct identities **ret, struct err *e)
{
    struct identities *ids = xcalloc(1, sizeof *ids);
    ids->path = xasprintf("%s/identities.json", data);
    ids->pods = json_object();
    groups_start_declaring();
    int rc = read_key(ids, key_file, e);
    if (rc == 0 && load_users(ids, e) < 0)
        rc = err_wrap(e, "cannot read %s; restore it, or remove it and %s/leases", ids->path, data);
    if (rc < 0) {
        identities_close(ids);
        return rc;
    }
    *ret = ids;
    return 0;
}

void identities_close(struct identities *identities)
{
    if (!identities)
        return;
    groups_stop_declaring();
    json_decref(identities->users);
    json_decref(identities->pods);
    free(identities->key);
    free(identities->path);
    free(identities);
}

/* Returns USERS_MAX if there are too many. */
static size_t find_or_add_user(struct identities *ids, const char *name)
{
    size_t position;
    json_t *user;
    json_array_foreach(ids->users, position, user)
    {
        if (!strcmp(json_get_str(user, "name", ""), name))
            return position;
    }
    if (position >= USERS_MAX)
        return USERS_MAX;
    json_array_append_new(ids->users, json_pack("{s:s,s:[],s:[]}", "name", name, "groups", "pods"));
    return position;
}

/* A pod that has run for long must not undo a change of groups that a newer pod has brought. */
static void update_groups(struct identities *ids, json_t *user, const json_t *claims)
{
    if (json_get_int(claims, "iat", 0) <= json_get_int(user, "issued", 0))
        return;
    json_object_set(user, "issued", json_object_get(claims, "iat"));
    json_object_set(user, "groups", json_object_get(claims, "groups"));
    groups_declare(json_get_str(user, "name", ""), json_object_get(user, "groups"));
    ids->is_unsaved = true;
}

static void add_pod(struct identities *ids, size_t position, const char *pod)
{
    json_t *pods = json_object_get(json_array_get(ids->users, position), "pods");
    if (json_get_int(ids->pods, pod, -1) == (int64_t)position)
        return;
    if (json_array_size(pods) >= PODS_PER_USER) {
        json_object_del(ids->pods, json_string_value(json_array_get(pods, 0)));
        json_array_remove(pods, 0);
    }
    json_array_append_new(pods, json_string(pod));
    json_set_int(ids->pods, pod, (json_int_t)position);
    ids->is_unsaved = true;
}

static int save_users(struct identities *ids, struct err *e)
{
    autofree char *text = json_text(ids->users);
    struct err why = {0};
    if (fs_write_path(ids->path, text, strlen(text), 0600, &why) < 0)
        return err_set(e, ERR_UNAVAILABLE, "the broker cannot record its users: %s", why.msg);
    ids->is_unsaved = false;
    return 0;
}

int identities_admit(struct identities *identities, const char *token, const char *pod,
                     uid_t *ret_id, struct err *e)
{
    autojson json_t *claims = NULL;
    int rc = token_verify(token, identities->key, sys.wall_us() / 1000000, &claims, e);
    if (rc < 0)
        return rc;
    if (strcmp(json_get_str(claims, "pod", ""), pod) != 0)
        return err_set(e, ERR_DENIED, "the token was issued for another pod");
    size_t position = find_or_add_user(identities, json_get_str(claims, "sub", ""));
    if (position == USERS_MAX)
        return err_set(e, ERR_LIMIT, "the broker knows %d users already", USERS_MAX);
    update_groups(identities, json_array_get(identities->users, position), claims);
    add_pod(identities, position, pod);
    rc = identities->is_unsaved ? save_users(identities, e) : 0;
    if (rc == 0)
        *ret_id = IDENTITY_FIRST_ID + (uid_t)position;
    return rc;
}

const char *identities_name(const struct identities *identities, uid_t id)
{
    if (!identities || id < IDENTITY_FIRST_ID)
        return NULL;
    return json_get_str(json_array_get(identities->users, id - IDENTITY_FIRST_ID), "name", NULL);
}

uid_t identities_owner(const struct identities *identities, pid_t pid, uid_t uid)
{
    char pod[POD_UID_SIZE];
    if (!identities || !container_read_pod(pid, pod))
        return uid;
    int64_t position = json_get_int(identities->pods, pod, -1);
    return position < 0 ? uid : IDENTITY_FIRST_ID + (uid_t)position;
}
