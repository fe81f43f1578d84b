/* AWS Signature Version 4. libcurl's own needs release 7.87, which Ubuntu 22.04 and Colab lack.
 * Pure function; any thread.
 */
#ifndef REITOS_WIRE_SIGV4_H
#define REITOS_WIRE_SIGV4_H

#include "wire/httpc_signed.h"

#define SIGV4_HEADERS_MAX 8 /* of the request */

/* The headers to add to a request, each as "Name: value". */
struct sigv4 {
    char *host, *date, *authorization;
};

/* Signs the request with all its headers, at a time of the wall clock. */
struct sigv4 sigv4_sign(const struct httpc_signed *q, int64_t time_us);
void sigv4_free(struct sigv4 *signature);

#endif
