/* Hashes, message authentication and encodings: the only place that knows OpenSSL's digests.
 * Any thread. */
#ifndef REITOS_BASE_CRYPTO_H
#define REITOS_BASE_CRYPTO_H

#include <stddef.h>
#include <stdint.h>

#include "base/buf.h"

#define SHA256_BYTES 32
#define SHA256_HEX 65 /* with the NUL */

void sha256_hex(const void *data, size_t len, char out[SHA256_HEX]);

/* 32 bits of PBKDF2, which recognize a secret that is given again and are slow to guess from. */
#define SHORT_CHECKSUM_HEX 9 /* with the NUL */
void short_checksum_hex(const char *secret, char out[SHORT_CHECKSUM_HEX]);

/* Only for the WebSocket handshake, which prescribes it. */
#define SHA1_BYTES 20
void sha1(const void *data, size_t len, uint8_t out[SHA1_BYTES]);

/* HMAC-SHA256 over the concatenation of `n` slices, as lower-case hex. */
void hmac_sha256_hex(const void *key, size_t keylen, const struct slice *parts, size_t n,
                     char out[SHA256_HEX]);

/* Incremental SHA-256 for streams. */
struct sha256;
struct sha256 *sha256_new(void);
void sha256_update(struct sha256 *h, const void *data, size_t len);
void sha256_final(struct sha256 *h, uint8_t out[SHA256_BYTES]); /* frees h */
void sha256_final_hex(struct sha256 *h, char out[SHA256_HEX]);  /* frees h */

/* Encrypts, so that changes are seen (AES-256-GCM); appends to `out`. */
#define CRYPTO_KEY_BYTES 32
int crypto_seal(const uint8_t key[CRYPTO_KEY_BYTES], const void *data, size_t len,
                struct buf *out) WARN_UNUSED;
/* ERR_DENIED: it was sealed with another key, or has been changed. */
int crypto_open(const uint8_t key[CRYPTO_KEY_BYTES], const void *data, size_t len,
                struct buf *out) WARN_UNUSED;

int crypto_equal(const void *a, const void *b, size_t n); /* constant time */
int crypto_streq(const char *a, const char *b); /* constant time in the content of equal lengths */

int base64_encode(const void *data, size_t len, struct buf *out) WARN_UNUSED;
/* Accepts line breaks, as MIME does. ERR_PARSE on anything else. */
int base64_decode(const char *text, size_t len, struct buf *out) WARN_UNUSED;
int base64url_encode(const void *data, size_t len, struct buf *out) WARN_UNUSED; /* no padding */

/* Frees OpenSSL's state of this thread. A detached thread's own exit would race with the process's.
 */
void crypto_release_thread(void);

uint32_t crc32c(uint32_t crc, const void *data, size_t len);

#endif
