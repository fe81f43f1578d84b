/* URLs and request bodies of the KServe v2 (Open Inference) protocol over HTTP, including its
 * binary tensor extension. Pure; any thread. */
#ifndef REITOS_SERVING_KSERVE_H
#define REITOS_SERVING_KSERVE_H

#include <stdbool.h>

#include "base/json.h"

#define KSERVE_BODY_MAX ((size_t)64 << 20)

/* All strings are on the heap. */
struct kserve_url {
    char *base;   /* http://host:8000, with any path before /v2 */
    char *server; /* host:8000, with that path */
    char *model;  /* resnet, or resnet/versions/2 */
};

/* Accepts http[s]://HOST[/PREFIX]/v2/models/NAME[/versions/N][/infer]. ERR_INVALID. */
int kserve_parse_url(const char *text, struct kserve_url *ret, struct err *e) WARN_UNUSED;
void kserve_url_free(struct kserve_url *url);

struct kserve_body {
    struct buf data; /* the caller frees it, also after an error */
    size_t json_len; /* with binary tensors, the length of the JSON before them; otherwise 0 */
    unsigned batch;  /* inferences in the request */
};

/* Builds a request with synthetic data for the inputs in a model's metadata. A variable first
 * dimension becomes `batch`. ERR_UNSUPPORTED if the metadata does not determine a request;
 * ERR_TOO_LARGE. */
int kserve_synthesize_body(const json_t *metadata, unsigned batch, bool binary,
                           struct kserve_body *ret, struct err *e) WARN_UNUSED;
/* Validates the text of a user's request file. The batch size is its first dimension if the
 * metadata shows that to be variable, and otherwise `batch`. ERR_PARSE, ERR_TOO_LARGE. */
int kserve_read_body(const char *text, size_t len, const json_t *metadata, unsigned batch,
                     struct kserve_body *ret, struct err *e) WARN_UNUSED;
/* Describes a response whose status is not 200, in one printable line. Returns ERR_PROTOCOL. */
int kserve_describe_error(int status, const char *body, size_t len, struct err *e);

#endif
