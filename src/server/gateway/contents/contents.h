/* Jupyter's contents service: what its files share.
 *
 * contents.c holds the routes and the jobs; the work itself (contents_model.c, contents_save.c,
 * contents_ops.c, checkpoints.c) runs on the thread pool with a `struct cenv` and knows neither
 * HTTP nor the loop. Paths are API paths: UTF-8, relative to the root, cleaned by cpath_clean().
 */
#ifndef REITOS_GATEWAY_CONTENTS_H
#define REITOS_GATEWAY_CONTENTS_H

#include "base/files/fs.h"
#include "base/formats/json.h"
#include "gateway/core/gw.h"
#include "gateway/notebooks/cenv.h"
#include "gateway/notebooks/notebook.h"
#include "gateway/notebooks/pathlock.h"
#include "gateway/notebooks/pins.h"

struct merge_hold;

const struct cenv *contents_env(const struct contents *c);
/* Writers of one path take turns. Loop thread. */
struct pathlocks *contents_locks(struct contents *c);

int cpath_hidden(const char *path); /* some part begins with a dot */
const char *cpath_name(const char *path);
char *cpath_parent(const char *path);                /* heap */
char *cpath_join(const char *dir, const char *name); /* heap */

/* Models (contents_model.c). `reason` is Jupyter's machine-readable word for some errors, or NULL;
 * it points to static text. */
struct cget {
    const char *type, *format; /* NULL: by name, by content */
    int content, hash;
};
int model_get(const struct cenv *env, const char *path, const struct cget *g, json_t **ret,
              const char **reason, struct err *e) WARN_UNUSED;
/* The times are nanoseconds since 1970. */
json_t *model_time(int64_t ns);

/* Saving (contents_save.c). `model` is the parsed body; it is changed. `hold` may be NULL. */
int contents_save(const struct cenv *env, const char *path, json_t *model, struct merge_hold *hold,
                  json_t **ret, const char **reason, struct err *e) WARN_UNUSED;
/* Model fields that a new file gets when the client leaves them out. */
void contents_defaults(const char *path, json_t *model);

/* Other changes (contents_ops.c). Those that return a model give it without content. */
int contents_untitled(const struct cenv *env, const char *dir, const char *type, const char *ext,
                      json_t **ret, struct err *e) WARN_UNUSED;
int contents_copy(const struct cenv *env, const char *from, const char *to, json_t **ret,
                  struct err *e) WARN_UNUSED;
int contents_rename(const struct cenv *env, const char *from, const char *to,
                    struct err *e) WARN_UNUSED;
int contents_delete(const struct cenv *env, const char *path, struct err *e) WARN_UNUSED;
int contents_trust(const struct cenv *env, const char *path, struct err *e) WARN_UNUSED;
/* Replaces `to`, or makes it with the mode of `from`; times are kept when `times`. */
int contents_copy_file(const struct cenv *env, const char *from, const char *to, int times,
                       struct err *e) WARN_UNUSED;

/* Checkpoints (checkpoints.c): one per file, where Jupyter keeps it. */
int checkpoint_list(const struct cenv *env, const char *path, json_t **ret,
                    struct err *e) WARN_UNUSED;
int checkpoint_create(const struct cenv *env, const char *path, json_t **ret,
                      struct err *e) WARN_UNUSED;
int checkpoint_restore(const struct cenv *env, const char *path, const char *id,
                       struct err *e) WARN_UNUSED;
int checkpoint_delete(const struct cenv *env, const char *path, const char *id,
                      struct err *e) WARN_UNUSED;
void checkpoint_rename(const struct cenv *env, const char *from, const char *to);

struct contents *contents_new(struct gw *gw, struct err *e); /* NULL on error */
void contents_free(struct contents *c);

extern const struct route contents_routes[], files_routes[], nbconvert_routes[];

#endif
