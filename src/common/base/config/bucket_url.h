/* The form s3://BUCKET/PATH of the option `mirror`. Pure functions; any thread. */
#ifndef REITOS_BASE_BUCKET_URL_H
#define REITOS_BASE_BUCKET_URL_H

#include <stdbool.h>

#include "base/err.h"

#define BUCKET_SCHEME "s3://"

/* Whether the text starts with SCHEME://, and so is no folder. */
bool bucket_url_has_scheme(const char *text);
/* Whether a text without a scheme was probably meant to name a server, as s3:/b and host:/p are. */
bool bucket_url_is_mistyped(const char *text);
/* Sets *ret (heap) to the URL without trailing slashes. ERR_CONFIG; the message never repeats the
 * text, which may hold a key. */
int bucket_url_normalize(const char *text, char **ret, struct err *e) WARN_UNUSED;

#endif
