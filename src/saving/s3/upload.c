#include "s3/upload.h"

#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "s3/objects.h"
#include "s3/xml.h"

#define PART_BYTES ((size_t)8 << 20) /* S3 needs 5 MiB in each part but the last */
#define PARTS_MAX 10000
#define SLOTS 6
#define MARK_HEADER "x-amz-meta-reitos-upload"
#define MARK_BYTES 16

struct part {
    const struct s3_upload *upload;
    struct buf bytes;
    int number; /* from 1; 0 unless its thread has yet to be joined */
    pthread_t thread;
    char *etag;
    struct err error;
};

struct s3_upload {
    struct s3 *client;
    char *key, *id; /* the latter is NULL until a second part is needed */
    const char *condition;
    char mark[2 * MARK_BYTES + 1];
    struct part parts[SLOTS]; /* a ring */
    int started;              /* parts */
    struct buf finished;      /* their XML, in order */
};

struct s3_upload *s3_upload_new(struct s3 *c, const char *key, bool is_exclusive)
{
    struct s3_upload *u = xcalloc(1, sizeof *u);
    u->client = c;
    u->key = xstrdup(key);
    u->condition = is_exclusive ? S3_IF_ABSENT : NULL;
    sys_random_hex(u->mark, MARK_BYTES);
    buf_init(&u->finished, S3_XML_MAX);
    for (size_t i = 0; i < SLOTS; i++)
        u->parts[i] = (struct part){.upload = u, .bytes = BUF_INIT(PART_BYTES)};
    return u;
}

static int begin_multipart(struct s3_upload *u, struct err *e)
{
    autofree char *mark = xasprintf(MARK_HEADER ": %s", u->mark);
    autoresponse struct httpc_response r = s3_response(0);
    struct s3_request q = {.method = "POST",
                           .key = u->key,
                           .query = (const char *[]){"uploads", "", NULL},
                           .headers = {mark},
                           .result = "UploadId"};
    struct xml_element result;
    int rc = s3_call(u->client, &q, &r, e);
    if (rc < 0)
        return rc;
    autofree char *id =
        xml_result(&r.body, q.result, &result) ? xml_text(&result, "UploadId") : NULL;
    if (!id || !*id) /* aborting an empty ID could delete the object */
        return err_set(e, ERR_PROTOCOL, "the S3 server gave an upload no ID");
    u->id = STEAL(id);
    return 0;
}

static void *send_part(void *arg)
{
    struct part *p = arg;
    autofree char *number = xasprintf("%d", p->number);
    autoresponse struct httpc_response r = s3_response(0);
    const char *query[] = {"partNumber", number, "uploadId", p->upload->id, NULL};
    struct s3_request q = {"PUT", p->upload->key, query, .body = {p->bytes.data, p->bytes.len}};
    p->error.code = s3_call(p->upload->client, &q, &r, &p->error);
    p->etag = httpc_header(&r, "ETag");
    if (!p->error.code && !p->etag)
        err_set(&p->error, ERR_PROTOCOL, "the S3 server gave a part no ETag");
    return NULL;
}

/* Waits for the part in this slot, if any, and empties the slot. */
static int join_part(struct s3_upload *u, struct part *p, struct err *e)
{
    if (!p->number)
        return 0;
    pthread_join(p->thread, NULL);
    autofree char *etag = STEAL(p->etag);
    int number = p->number;
    p->number = 0;
    buf_clear(&p->bytes);
    if (p->error.code)
        return err_set(e, p->error.code, "%s", p->error.msg);
    if (buf_puts(&u->finished, "<Part><ETag>") < 0 || xml_escape(etag, &u->finished) < 0 ||
        buf_printf(&u->finished, "</ETag><PartNumber>%d</PartNumber></Part>", number) < 0)
        return err_set(e, ERR_PROTOCOL, "the S3 server's ETags are too long");
    return 0;
}

static struct part *current_part(struct s3_upload *u)
{
    return &u->parts[u->started % SLOTS];
}

static int start_part(struct s3_upload *u, struct err *e)
{
    struct part *p = current_part(u);
    assert(!p->number && p->bytes.len && u->started < PARTS_MAX);
    int rc = u->id ? 0 : begin_multipart(u, e);
    if (rc < 0)
        return rc;
    p->number = u->started + 1;
    int error = pthread_create(&p->thread, NULL, send_part, p);
    if (error) {
        p->number = 0;
        return err_set(e, ERR_MEMORY, "cannot start a thread: %s", strerror(error));
    }
    u->started++;
    return join_part(u, current_part(u), e);
}

int s3_upload_write(struct s3_upload *u, struct slice bytes, struct err *e)
{
    const char *next = bytes.data;
    for (size_t left = bytes.len; left > 0;) {
        int rc = current_part(u)->bytes.len == PART_BYTES ? start_part(u, e) : 0;
        if (rc < 0)
            return rc;
        struct buf *part = &current_part(u)->bytes;
        size_t len = left < PART_BYTES - part->len ? left : PART_BYTES - part->len;
        if (buf_append(part, next, len) < 0)
            return err_set(e, ERR_MEMORY, "out of memory for an upload");
        next += len;
        left -= len;
    }
    return 0;
}

static int put_whole(struct s3_upload *u, struct err *e)
{
    const struct buf *bytes = &current_part(u)->bytes;
    autofree char *mark = xasprintf(MARK_HEADER ": %s", u->mark);
    autoresponse struct httpc_response r = s3_response(0);
    struct s3_request q = {"PUT", u->key, NULL, {mark, u->condition}, {bytes->data, bytes->len},
                           NULL};
    return s3_call(u->client, &q, &r, e);
}

/* S3 sends the status 200 before it knows the outcome, so only the body tells it. */
static int complete_multipart(struct s3_upload *u, struct err *e)
{
    autofree char *body =
        xasprintf("<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">"
                  "%s</CompleteMultipartUpload>",
                  buf_str(&u->finished));
    autoresponse struct httpc_response r = s3_response(S3_XML_MAX);
    struct s3_request q = {.method = "POST",
                           .key = u->key,
                           .query = (const char *[]){"uploadId", u->id, NULL},
                           .headers = {u->condition},
                           .body = {body, strlen(body)},
                           .result = "CompleteMultipartUploadResult|ETag|Location"};
    int rc = s3_call(u->client, &q, &r, e);
    if (rc != ERR_UNSUPPORTED || !u->condition)
        return rc;
    q.headers[0] = NULL; /* only PutObject was probed; a pack's name is its writer's own anyway */
    return s3_call(u->client, &q, &r, e);
}

static bool has_own_object(const struct s3_upload *u)
{
    autoresponse struct httpc_response r = s3_response(0);
    if (s3_call(u->client, &(struct s3_request){.method = "HEAD", .key = u->key}, &r, NULL) < 0)
        return false;
    autofree char *mark = httpc_header(&r, MARK_HEADER);
    return mark && !strcmp(mark, u->mark);
}

static int create_object(struct s3_upload *u, struct err *e)
{
    struct err why;
    int rc = u->id ? complete_multipart(u, &why) : put_whole(u, &why);
    bool may_have_succeeded = rc == ERR_EXISTS || rc == ERR_NOT_FOUND || rc == ERR_PROTOCOL;
    if (rc == 0 || (may_have_succeeded && has_own_object(u)))
        return 0;
    return err_set(e, rc, "%s", why.msg);
}

int s3_upload_finish(struct s3_upload *u, int rc, struct err *e)
{
    if (rc == 0 && u->id)
        rc = start_part(u, e);
    for (int i = 0; i < SLOTS; i++) {
        int joined = join_part(u, &u->parts[(u->started + i) % SLOTS], rc == 0 ? e : NULL);
        rc = rc == 0 ? joined : rc;
    }
    if (rc == 0)
        rc = create_object(u, e);
    if (rc < 0 && u->id)
        IGNORE_RESULT(s3_delete(u->client, u->key, u->id, NULL)); /* `rc` is what went wrong */
    for (size_t i = 0; i < SLOTS; i++)
        buf_free(&u->parts[i].bytes);
    buf_free(&u->finished);
    free(u->key);
    free(u->id);
    free(u);
    return rc;
}
