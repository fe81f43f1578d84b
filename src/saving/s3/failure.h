/* Classifies the response of an S3 server. Of its text, only the code and the message are kept.
 * Servers echo access keys and tokens, so those are masked. Pure functions; any thread.
 */
#ifndef REITOS_S3_FAILURE_H
#define REITOS_S3_FAILURE_H

#include <stdbool.h>

#include "s3/credentials.h"
#include "wire/httpc.h"

enum remedy {
    REMEDY_NONE,
    REMEDY_REPEAT,    /* after a pause */
    REMEDY_RENEW_KEYS /* and repeat, if there are new ones */
};

/* Returns 0, or an error of s3/client.h. `result` and `keys` are those of the request. */
int failure_of(const struct httpc_response *r, const char *result, const struct credentials *keys,
               enum remedy *ret_remedy, struct err *e) WARN_UNUSED;
/* The region that a refusal names as the bucket's. Heap, or NULL. */
char *failure_region(const struct httpc_response *r);

#endif
