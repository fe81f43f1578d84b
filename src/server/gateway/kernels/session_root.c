#include "gateway/kernels/session_root.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"

static json_int_t root_inode(const struct gw *gw)
{
    struct stat st;
    return fstat(gw->root.fd, &st) == 0 ? (json_int_t)st.st_ino : 0;
}

json_t *session_root_annotation(const struct gw *gw, json_t *sessions)
{
    if (*gw->conf->nodes) /* the roots of all nodes hold the same files */
        return json_pack("{s:o}", "sessions", sessions);
    return json_pack("{s:o,s:o*,s:I}", "sessions", sessions, "root", json_string(gw->root.path),
                     "root_inode", root_inode(gw));
}

static const char *without_slash(const char *root)
{
    return strcmp(root, "/") ? root : "";
}

void session_root_rebase(const struct gw *gw, json_t *model)
{
    const json_t *annotation = json_object_get(model, "annotation");
    const char *old = json_get_str(annotation, "root", gw->root.path);
    if (*gw->conf->nodes || !strcmp(old, gw->root.path))
        return;
    if (json_get_int(annotation, "root_inode", 0) == root_inode(gw) && access(old, F_OK) < 0)
        return; /* the root itself was renamed */
    autofree char *prefix = xasprintf("%s/", without_slash(gw->root.path));
    json_t *sessions = json_array();
    json_foreach_item(session, json_object_get(annotation, "sessions")) {
        autofree char *file =
            xasprintf("%s/%s", without_slash(old), json_get_str(session, "path", ""));
        if (!text_starts_with(file, prefix))
            continue;
        json_t *moved = json_copy(session);
        json_set_str(moved, "path", file + strlen(prefix));
        json_array_append_new(sessions, moved);
    }
    json_object_set_new(model, "annotation", session_root_annotation(gw, sessions));
}
