/* Operations on objects that take one request, or one for each page. Any thread; errors are those
 * of s3/client.h.
 */
#ifndef REITOS_S3_OBJECTS_H
#define REITOS_S3_OBJECTS_H

#include "s3/client.h"

#define S3_IF_ABSENT "If-None-Match: *"

struct s3_item {
    const char *name;      /* the key without the prefix */
    uint64_t bytes;        /* of an object */
    const char *upload_id; /* of an unfinished multipart upload */
};
/* An error ends the listing. */
typedef int (*s3_visitor)(void *arg, const struct s3_item *item, struct err *e);

/* Both visit what is directly below `prefix`, which ends with "/". After an error, the items that
 * were visited are not all. */
int s3_list(struct s3 *c, const char *prefix, s3_visitor visit, void *arg,
            struct err *e) WARN_UNUSED;
int s3_list_uploads(struct s3 *c, const char *prefix, s3_visitor visit, void *arg,
                    struct err *e) WARN_UNUSED;

/* Reads `len` bytes into r->body; fewer only if the object ends before. */
int s3_get_range(struct s3 *c, const char *key, uint64_t offset, size_t len,
                 struct httpc_response *r, struct err *e) WARN_UNUSED;
int s3_get(struct s3 *c, const char *key, struct httpc_response *r, struct err *e) WARN_UNUSED;
/* `condition` is a header, or NULL. */
int s3_put(struct s3 *c, const char *key, struct slice body, const char *condition,
           struct err *e) WARN_UNUSED;
/* The condition that the object is still the one of this response. Heap; NULL without an ETag. */
char *s3_if_unchanged(const struct s3 *c, const struct httpc_response *r);
/* With an `upload_id`, aborts that upload instead. It is no error if either is gone already. */
int s3_delete(struct s3 *c, const char *key, const char *upload_id, struct err *e) WARN_UNUSED;
/* Returns 1 if the server enforces both kinds of condition, else 0. Writes and deletes `key`. */
int s3_probe_conditions(struct s3 *c, const char *key, struct err *e) WARN_UNUSED;

#endif
