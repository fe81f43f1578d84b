#include "cli/core/served.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "cli/core/api.h"

/* A folder that the configuration names counts when no daemon runs. */
static char *find_root(const struct cli *c)
{
    autojson json_t *info = NULL;
    autofree char *last = xasprintf("%s/served", c->conf.data);
    autobuf struct buf text = BUF_INIT(PATH_MAX);
    int runs = api_daemon(c, &info, NULL) >= 0;
    const char *root = runs ? json_get_str(info, "root", "") : "";
    if (!*root && strcmp(c->conf.root, ".") != 0)
        root = c->conf.root;
    if (!*root && fs_read_path(last, text.max, &text, NULL) >= 0)
        root = buf_str(&text);
    char *real = *root ? realpath(root, NULL) : NULL;
    return real || !*root ? real : xstrdup(root);
}

/* With links of folders resolved, as far as these exist. */
static char *absolute(const char *name)
{
    const char *slash = strrchr(name, '/');
    autofree char *folder = !slash          ? xstrdup(".")
                            : slash == name ? xstrdup("/")
                                            : xstrndup(name, (size_t)(slash - name));
    char *real = realpath(folder, NULL);
    if (!real)
        real = slash && slash != name ? absolute(folder) : xstrdup("/");
    char *whole = xasprintf("%s/%s", strcmp(real, "/") ? real : "", slash ? slash + 1 : name);
    free(real);
    return whole;
}

static char *below(const char *root, const char *file)
{
    size_t n = root && strcmp(root, "/") ? strlen(root) : 0;
    return root && !strncmp(file, root, n) && file[n] == '/' ? xstrdup(file + n + 1) : NULL;
}

void served_find(const struct cli *c, const char *name, struct served *ret)
{
    *ret = (struct served){.root = find_root(c), .file = absolute(name)};
    if (!strstr(name, "./") && !strstr(name, "//")) { /* pages go by the names of links */
        autofree char *here = realpath(".", NULL);
        autofree char *plain =
            *name == '/' ? xstrdup(name) : xasprintf("%s/%s", here ? here : "", name);
        ret->path = below(ret->root, plain);
    }
    if (!ret->path)
        ret->path = below(ret->root, ret->file);
}

void served_free(struct served *s)
{
    free(s->root);
    free(s->file);
    free(s->path);
    *s = (struct served){0};
}

const char *served_kernel(const json_t *kernels, const char *path)
{
    json_foreach_item(k, kernels) {
        const char *proxied = json_get_str(json_object_get(k, "annotation"), "notebook", NULL);
        if (path && proxied && !strcmp(proxied, path))
            return json_get_str(k, "id", "");
        json_foreach_item(s, json_object_get(json_object_get(k, "annotation"), "sessions")) {
            if (path && !strcmp(json_get_str(s, "path", ""), path))
                return json_get_str(k, "id", "");
        }
    }
    return NULL;
}
