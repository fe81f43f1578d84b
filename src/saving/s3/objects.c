#include "s3/objects.h"

#include <inttypes.h>
#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/text.h"
#include "s3/xml.h"

#define PAGES_MAX 10000
/* Any other document, such as a proxy's page, must not look like an empty listing. */
#define OBJECT_LISTING "ListBucketResult|IsTruncated|KeyCount|MaxKeys|Contents"
#define UPLOAD_LISTING "ListMultipartUploadsResult|IsTruncated|MaxUploads|Upload"
#define OTHER_ETAG "\"00000000000000000000000000000000\""

/* ---- listings ---- */

struct listing_walk {
    const char *prefix;
    s3_visitor visit;
    void *arg;
    char *marker, *upload_marker; /* where the next page starts; NULL: at the first item */
};

static int report_malformed(struct err *e)
{
    return err_set(e, ERR_PROTOCOL, "the S3 server sent a malformed listing");
}

static int visit_item(const struct listing_walk *w, const struct xml_element *element,
                      struct err *e)
{
    autofree char *key = xml_text(element, "Key"), *size = xml_trimmed_text(element, "Size");
    autofree char *upload_id = xml_text(element, "UploadId");
    int64_t bytes = 0;
    if (!key || (xml_is(element, "Upload") ? !upload_id || !*upload_id : !size))
        return report_malformed(e);
    if (size && number_decimal(size, strlen(size), 1, INT64_MAX, &bytes) < 0)
        return report_malformed(e);
    size_t len = strlen(w->prefix);
    if (strncmp(key, w->prefix, len) != 0 || strchr(key + len, '/'))
        return 0;
    return w->visit(w->arg, &(struct s3_item){key + len, (uint64_t)bytes, upload_id}, e);
}

/* Returns 1 if another page follows. */
static int visit_page(struct listing_walk *w, const struct xml_element *page, const char *item_name,
                      const char *marker_name, struct err *e)
{
    struct xml_element child;
    for (struct slice rest = page->content; xml_next(&rest, &child) == 1;) {
        int rc = xml_is(&child, item_name) ? visit_item(w, &child, e) : 0;
        if (rc < 0)
            return rc;
    }
    autofree char *is_truncated = xml_trimmed_text(page, "IsTruncated");
    if (is_truncated && !strcasecmp(is_truncated, "false"))
        return 0;
    free(w->marker);
    free(w->upload_marker);
    w->marker = xml_text(page, marker_name);
    w->upload_marker = xml_text(page, "NextUploadIdMarker");
    if (w->marker && *w->marker)
        return 1;
    return is_truncated && *is_truncated ? report_malformed(e) : 0; /* the flag is optional */
}

static int list_page(struct s3 *c, struct listing_walk *w, bool of_uploads, struct err *e)
{
    const char *objects[] = {"continuation-token",
                             w->marker,
                             "delimiter",
                             "/",
                             "list-type",
                             "2",
                             "prefix",
                             w->prefix,
                             NULL};
    const char *uploads[] = {"key-marker",     w->marker, "prefix", w->prefix, "upload-id-marker",
                             w->upload_marker, "uploads", "",       NULL};
    struct s3_request q = {.method = "GET",
                           .key = "",
                           .query = of_uploads ? uploads : objects,
                           .result = of_uploads ? UPLOAD_LISTING : OBJECT_LISTING};
    autoresponse struct httpc_response r = s3_response(S3_XML_MAX);
    struct xml_element page;
    int rc = s3_call(c, &q, &r, e);
    if (rc < 0 && rc != ERR_NOT_FOUND)
        return rc;
    if (rc == ERR_NOT_FOUND && of_uploads) /* NoSuchUpload in place of an empty listing */
        return 0;
    if (!xml_result(&r.body, q.result, &page))
        return report_malformed(e);
    if (of_uploads)
        return visit_page(w, &page, "Upload", "NextKeyMarker", e);
    return visit_page(w, &page, "Contents", "NextContinuationToken", e);
}

static int list_pages(struct s3 *c, struct listing_walk w, bool of_uploads, struct err *e)
{
    int rc = 1;
    for (int page = 0; page < PAGES_MAX && rc == 1; page++)
        rc = list_page(c, &w, of_uploads, e);
    free(w.marker);
    free(w.upload_marker);
    return rc == 1 ? err_set(e, ERR_PROTOCOL, "the S3 server's listing does not end") : rc;
}

int s3_list(struct s3 *c, const char *prefix, s3_visitor visit, void *arg, struct err *e)
{
    return list_pages(c, (struct listing_walk){prefix, visit, arg, NULL, NULL}, false, e);
}

int s3_list_uploads(struct s3 *c, const char *prefix, s3_visitor visit, void *arg, struct err *e)
{
    return list_pages(c, (struct listing_walk){prefix, visit, arg, NULL, NULL}, true, e);
}

/* ---- objects ---- */

/* A body that merely broke off must not look like a truncated object. rclone sends a range with
 * the status 200. */
static bool is_range(const struct httpc_response *r, uint64_t offset, size_t len)
{
    autofree char *range = httpc_header(r, "Content-Range");
    if (r->status == 200 && !range) { /* a server may answer so if the range covers the object */
        autofree char *length = httpc_header(r, "Content-Length");
        autofree char *encoding = httpc_header(r, "Transfer-Encoding");
        bool has_known_end = length || (encoding && !strcasecmp(encoding, "chunked"));
        return offset == 0 && has_known_end && r->body.len <= len;
    }
    uint64_t end = offset + r->body.len;
    autofree char *start = xasprintf("bytes %" PRIu64 "-%" PRIu64 "/", offset, end - 1);
    if (!range || !text_starts_with(range, start) || r->body.len > len)
        return false;
    return r->body.len == len || strtoull(range + strlen(start), NULL, 10) == end;
}

int s3_get_range(struct s3 *c, const char *key, uint64_t offset, size_t len,
                 struct httpc_response *r, struct err *e)
{
    autofree char *range = xasprintf("Range: bytes=%" PRIu64 "-%" PRIu64, offset, offset + len - 1);
    struct s3_request q = {.method = "GET", .key = key, .headers = {range}};
    struct err why;
    buf_clear(&r->body);
    int rc = len ? s3_call(c, &q, r, &why) : 0;
    if (!len || r->status == 416) { /* the object ends before the range */
        buf_clear(&r->body);
        return 0;
    }
    if (rc < 0)
        return err_set(e, rc, "%s", why.msg);
    if (!is_range(r, offset, len))
        return err_set(e, ERR_PROTOCOL, "the S3 server sent another range than was requested");
    return 0;
}

int s3_get(struct s3 *c, const char *key, struct httpc_response *r, struct err *e)
{
    return s3_call(c, &(struct s3_request){.method = "GET", .key = key}, r, e);
}

int s3_put(struct s3 *c, const char *key, struct slice body, const char *condition, struct err *e)
{
    autoresponse struct httpc_response r = s3_response(0);
    struct s3_request q = {.method = "PUT", .key = key, .headers = {condition}, .body = body};
    return s3_call(c, &q, &r, e);
}

static char *if_match(const struct s3 *c, const char *etag)
{
    if (*etag == '"' && s3_needs_bare_etags(c))
        return xasprintf("If-Match: %.*s", (int)strcspn(etag + 1, "\""), etag + 1);
    return xasprintf("If-Match: %s", etag);
}

char *s3_if_unchanged(const struct s3 *c, const struct httpc_response *r)
{
    autofree char *etag = httpc_header(r, "ETag");
    return etag && *etag ? if_match(c, etag) : NULL;
}

int s3_delete(struct s3 *c, const char *key, const char *upload_id, struct err *e)
{
    const char *query[] = {"uploadId", upload_id, NULL};
    autoresponse struct httpc_response r = s3_response(0);
    struct err why;
    int rc = s3_call(c, &(struct s3_request){"DELETE", key, .query = query}, &r, &why);
    return rc < 0 && rc != ERR_NOT_FOUND ? err_set(e, rc, "%s", why.msg) : 0;
}

/* ---- conditions ---- */

/* Returns 1 if the server answers a conditional write with `expected`. */
static int try_condition(struct s3 *c, const char *key, const char *condition, int expected,
                         struct err *e)
{
    int rc = s3_put(c, key, (struct slice){"probe", 5}, condition, e);
    bool is_answer = rc == 0 || rc == ERR_EXISTS || rc == ERR_UNSUPPORTED || rc == ERR_PROTOCOL;
    return is_answer ? rc == expected : rc;
}

/* Returns 1 if the server accepts the ETag of `written` in this form, and refuses another one. */
static int try_etags(struct s3 *c, const char *key, const struct httpc_response *written,
                     bool are_bare, struct err *e)
{
    s3_set_bare_etags(c, are_bare);
    autofree char *is_unchanged = s3_if_unchanged(c, written);
    autofree char *is_other = if_match(c, OTHER_ETAG);
    int rc = is_unchanged ? try_condition(c, key, is_unchanged, 0, e) : 0;
    return rc == 1 ? try_condition(c, key, is_other, ERR_EXISTS, e) : rc;
}

int s3_probe_conditions(struct s3 *c, const char *key, struct err *e)
{
    autoresponse struct httpc_response r = s3_response(0);
    struct s3_request q = {.method = "PUT", .key = key, .body = {"probe", 5}};
    struct err why;
    int rc = s3_call(c, &q, &r, e);
    if (rc < 0)
        return rc;
    rc = try_etags(c, key, &r, false, &why);
    if (rc == 0) /* some releases of Ceph take the quotes for a part of the ETag */
        rc = try_etags(c, key, &r, true, &why);
    if (rc == 1)
        rc = try_condition(c, key, S3_IF_ABSENT, ERR_EXISTS, &why);
    if (rc < 0)
        return err_set(e, rc, "%s", why.msg);
    IGNORE_RESULT(s3_delete(c, key, NULL, NULL)); /* the caller's garbage collection finds it */
    return rc;
}
