#include "s3/profile.h"

#include <pwd.h>
#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "s3/aws_file.h"

#define FILE_MAX ((size_t)4 << 20)
#define ACCOUNT_MAX 16384

const char *profile_variable(const char *variable)
{
    const char *value = sys.env(variable);
    return value && *value ? value : NULL;
}

const char *profile_value(const json_t *section, const char *name)
{
    const char *value = json_string_value(json_object_get(section, name));
    return value && *value ? value : NULL;
}

const char *profile_setting(const struct profile *p, const char *variable, const char *name)
{
    const char *value = variable ? profile_variable(variable) : NULL;
    if (!value)
        value = profile_value(p->credentials, name);
    return value ? value : profile_value(p->config, name);
}

static char *expand_home(const char *path)
{
    char storage[ACCOUNT_MAX];
    struct passwd account, *found = NULL;
    const char *home = profile_variable("HOME");
    if (!text_starts_with(path, "~/"))
        return xstrdup(path);
    if (!home && getpwuid_r(geteuid(), &account, storage, sizeof storage, &found) == 0 && found)
        home = account.pw_dir;
    return xasprintf("%s%s", home ? home : "", path + 1);
}

/* Leaves *ret NULL if there is no such file. */
static int load_file(const char *variable, const char *usual, json_t **ret, struct err *e)
{
    const char *chosen = profile_variable(variable);
    autofree char *path = expand_home(chosen ? chosen : usual);
    autobuf struct buf text = BUF_INIT(FILE_MAX);
    struct stat st;
    struct err why;
    if (stat(path, &st) < 0 || !S_ISREG(st.st_mode)) /* /dev/null disables a file */
        return 0;
    if (fs_read_path(path, FILE_MAX, &text, &why) < 0)
        return err_set(e, ERR_CONFIG, "%s", why.msg);
    if (aws_file_parse((struct slice){buf_str(&text), text.len}, ret, &why) < 0)
        return err_set(e, ERR_CONFIG, "%s: %s", path, why.msg);
    return 0;
}

static json_t *find_section(const json_t *file, const char *kind, const char *name)
{
    autofree char *heading = xasprintf("%s %s", kind, name);
    return json_incref(json_object_get(file, heading));
}

int profile_load(struct profile *ret, struct err *e)
{
    autojson json_t *credentials = NULL, *config = NULL;
    int rc = load_file("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials", &credentials, e);
    if (rc == 0)
        rc = load_file("AWS_CONFIG_FILE", "~/.aws/config", &config, e);
    if (rc < 0)
        return rc;
    const char *name = profile_variable("AWS_PROFILE");
    if (!name)
        name = profile_variable("AWS_DEFAULT_PROFILE");
    if (!name)
        name = "default";
    bool is_default = !strcmp(name, "default");
    struct profile p = {.credentials = json_incref(json_object_get(credentials, name)),
                        .config = find_section(config, "profile", name)};
    if (!p.config && is_default)
        p.config = json_incref(json_object_get(config, name));
    if (!p.credentials && !p.config && !is_default)
        return err_set(e, ERR_CONFIG,
                       "the profile %s is in neither ~/.aws/credentials nor ~/.aws/config; add it, "
                       "or unset AWS_PROFILE",
                       name);
    const char *services = profile_value(p.config, "services");
    if (services)
        p.services = find_section(config, "services", services);
    p.name = xstrdup(name);
    *ret = p;
    return 0;
}

void profile_free(struct profile *p)
{
    free(p->name);
    json_decref(p->credentials);
    json_decref(p->config);
    json_decref(p->services);
    *p = (struct profile){0};
}
