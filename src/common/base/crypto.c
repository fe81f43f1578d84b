#include "base/crypto.h"

#include <limits.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <pthread.h>
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"

#define NONCE 12
#define TAG 16
#define CHECKSUM_ROUNDS 20000 /* as in python/reitos/resources/known_keys.py */

static void hex(const unsigned char *in, size_t n, char *out)
{
    static const char digits[] = "0123456789abcdef";
    for (size_t i = 0; i < n; i++) {
        out[2 * i] = digits[in[i] >> 4];
        out[2 * i + 1] = digits[in[i] & 15];
    }
    out[2 * n] = '\0';
}

/* Fetched once: a fetch per call costs more than hashing a small message. */
static EVP_MD *fetched_md;

static void fetch_md(void)
{
    fetched_md = EVP_MD_fetch(NULL, "SHA256", NULL);
}

static const EVP_MD *sha256_md(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, fetch_md);
    return fetched_md;
}

void short_checksum_hex(const char *secret, char out[SHORT_CHECKSUM_HEX])
{
    unsigned char sum[4];
    if (!PKCS5_PBKDF2_HMAC(secret, -1, (const unsigned char *)"key", 3, CHECKSUM_ROUNDS,
                           sha256_md(), sizeof sum, sum))
        abort();
    hex(sum, sizeof sum, out);
}

struct sha256 {
    EVP_MD_CTX *ctx;
};

struct sha256 *sha256_new(void)
{
    struct sha256 *h = xmalloc(sizeof *h);
    h->ctx = EVP_MD_CTX_new();
    if (!h->ctx || !EVP_DigestInit_ex2(h->ctx, sha256_md(), NULL))
        abort();
    return h;
}

void sha256_update(struct sha256 *h, const void *data, size_t len)
{
    if (!EVP_DigestUpdate(h->ctx, data, len))
        abort();
}

void sha256_final(struct sha256 *h, uint8_t out[SHA256_BYTES])
{
    if (!EVP_DigestFinal_ex(h->ctx, out, NULL))
        abort();
    EVP_MD_CTX_free(h->ctx);
    free(h);
}

void sha256_final_hex(struct sha256 *h, char out[SHA256_HEX])
{
    uint8_t d[SHA256_BYTES];
    sha256_final(h, d);
    hex(d, sizeof d, out);
}

void sha256_hex(const void *data, size_t len, char out[SHA256_HEX])
{
    struct sha256 *h = sha256_new();
    sha256_update(h, data, len);
    sha256_final_hex(h, out);
}

void sha1(const void *data, size_t len, uint8_t out[SHA1_BYTES])
{
    if (!EVP_Digest(data, len, out, NULL, EVP_sha1(), NULL))
        abort();
}

/* HMAC by its definition (RFC 2104) on the digest: OpenSSL 3's EVP_MAC costs several times more
 * per short message because it allocates and fetches. */
void hmac_sha256_hex(const void *key, size_t keylen, const struct slice *parts, size_t n,
                     char out[SHA256_HEX])
{
    unsigned char block[64] = {0}, inner[SHA256_BYTES];
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    if (!ctx)
        abort();
    if (keylen > sizeof block)
        EVP_Digest(key, keylen, block, NULL, sha256_md(), NULL);
    else if (keylen)
        memcpy(block, key, keylen);
    for (size_t i = 0; i < sizeof block; i++)
        block[i] ^= 0x36;
    EVP_DigestInit_ex2(ctx, sha256_md(), NULL);
    EVP_DigestUpdate(ctx, block, sizeof block);
    for (size_t i = 0; i < n; i++)
        EVP_DigestUpdate(ctx, parts[i].data, parts[i].len);
    EVP_DigestFinal_ex(ctx, inner, NULL);
    for (size_t i = 0; i < sizeof block; i++)
        block[i] ^= 0x36 ^ 0x5c;
    EVP_DigestInit_ex2(ctx, sha256_md(), NULL);
    EVP_DigestUpdate(ctx, block, sizeof block);
    EVP_DigestUpdate(ctx, inner, sizeof inner);
    EVP_DigestFinal_ex(ctx, inner, NULL);
    hex(inner, sizeof inner, out);
    OPENSSL_cleanse(block, sizeof block);
    EVP_MD_CTX_free(ctx);
}

int crypto_equal(const void *a, const void *b, size_t n)
{
    return CRYPTO_memcmp(a, b, n) == 0;
}

int crypto_streq(const char *a, const char *b)
{
    size_t n = strlen(a);
    return strlen(b) == n && crypto_equal(a, b, n);
}

static int encode64(const void *data, size_t len, struct buf *out, const char *alphabet, int pad)
{
    const unsigned char *p = data;
    char *w;
    int rc = buf_reserve(out, (len + 2) / 3 * 4, &w);
    if (rc < 0)
        return rc;
    char *start = w;
    for (size_t i = 0; i < len; i += 3) {
        size_t left = len - i;
        unsigned v = (unsigned)p[i] << 16;
        if (left > 1)
            v |= (unsigned)p[i + 1] << 8;
        if (left > 2)
            v |= p[i + 2];
        *w++ = alphabet[v >> 18];
        *w++ = alphabet[v >> 12 & 63];
        if (left > 1)
            *w++ = alphabet[v >> 6 & 63];
        else if (pad)
            *w++ = '=';
        if (left > 2)
            *w++ = alphabet[v & 63];
        else if (pad)
            *w++ = '=';
    }
    out->len += (size_t)(w - start);
    out->data[out->len] = '\0';
    return 0;
}

int base64_encode(const void *data, size_t len, struct buf *out)
{
    return encode64(data, len, out,
                    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/", 1);
}

int base64url_encode(const void *data, size_t len, struct buf *out)
{
    return encode64(data, len, out,
                    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_", 0);
}

static int value64(unsigned char c)
{
    if (c >= 'A' && c <= 'Z')
        return c - 'A';
    if (c >= 'a' && c <= 'z')
        return c - 'a' + 26;
    if (c >= '0' && c <= '9')
        return c - '0' + 52;
    return c == '+' ? 62 : c == '/' ? 63 : -1;
}

int base64_decode(const char *text, size_t len, struct buf *out)
{
    char *w;
    int rc = buf_reserve(out, len / 4 * 3 + 3, &w);
    if (rc < 0)
        return rc;
    char *start = w;
    unsigned acc = 0;
    int bits = 0, pad = 0;
    size_t digits = 0;
    for (size_t i = 0; i < len; i++) {
        unsigned char c = (unsigned char)text[i];
        if (c == '\n' || c == '\r')
            continue;
        digits++;
        if (c == '=') {
            pad++;
            continue;
        }
        int v = value64(c);
        if (v < 0 || pad)
            return ERR_PARSE;
        acc = acc << 6 | (unsigned)v;
        bits += 6;
        if (bits >= 8) {
            bits -= 8;
            *w++ = (char)(acc >> bits & 0xff);
        }
    }
    if (digits % 4 || pad > 2)
        return ERR_PARSE;
    out->len += (size_t)(w - start);
    out->data[out->len] = '\0';
    return 0;
}

/* Castagnoli's polynomial, reflected: what SSE 4.2 computes, too. */
static uint32_t crc_table[8][256];

static void crc_fill(void)
{
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t c = i;
        for (int k = 0; k < 8; k++)
            c = c & 1 ? c >> 1 ^ 0x82f63b78u : c >> 1;
        crc_table[0][i] = c;
    }
    for (int t = 1; t < 8; t++)
        for (int i = 0; i < 256; i++)
            crc_table[t][i] = crc_table[t - 1][i] >> 8 ^ crc_table[0][crc_table[t - 1][i] & 0xff];
}

/* Eight bytes a step, a table for each ("slicing by 8", Kounavis and Berry 2005). */
static uint32_t crc_soft(uint32_t crc, const unsigned char *p, size_t len)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, crc_fill);
    for (; len >= 8; len -= 8, p += 8) {
        uint32_t low = crc ^ ((uint32_t)p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16 |
                              (uint32_t)p[3] << 24);
        crc = crc_table[7][low & 0xff] ^ crc_table[6][low >> 8 & 0xff] ^
              crc_table[5][low >> 16 & 0xff] ^ crc_table[4][low >> 24] ^ crc_table[3][p[4]] ^
              crc_table[2][p[5]] ^ crc_table[1][p[6]] ^ crc_table[0][p[7]];
    }
    while (len--)
        crc = crc_table[0][(crc ^ *p++) & 0xff] ^ crc >> 8;
    return crc;
}

#ifdef __x86_64__
__attribute__((target("sse4.2"))) static uint32_t crc_sse42(uint32_t crc, const unsigned char *p,
                                                            size_t len)
{
    uint64_t wide = crc;
    for (; len >= 8; len -= 8, p += 8) {
        uint64_t word;
        memcpy(&word, p, 8);
        wide = __builtin_ia32_crc32di(wide, word);
    }
    crc = (uint32_t)wide;
    while (len--)
        crc = __builtin_ia32_crc32qi(crc, *p++);
    return crc;
}

#define CRC_LANE ((size_t)1024)
#define CRC_LANES 4

/* What each byte of a checksum becomes after a lane of zeros. */
static uint32_t crc_shift_table[4][256];

static void crc_fill_shifts(void)
{
    static const unsigned char zeros[CRC_LANE];
    for (int t = 0; t < 4; t++)
        for (uint32_t i = 0; i < 256; i++)
            crc_shift_table[t][i] = crc_sse42(i << 8 * t, zeros, sizeof zeros);
}

static uint32_t crc_shift(uint32_t crc)
{
    return crc_shift_table[0][crc & 0xff] ^ crc_shift_table[1][crc >> 8 & 0xff] ^
           crc_shift_table[2][crc >> 16 & 0xff] ^ crc_shift_table[3][crc >> 24];
}

/* The instruction takes three cycles, but one can start in each. So adjacent lanes are summed
 * independently, and combined by the checksum's linearity. */
__attribute__((target("sse4.2"))) static uint32_t crc_lanes(uint32_t crc, const unsigned char *p,
                                                            size_t len)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    for (; len >= CRC_LANES * CRC_LANE; len -= CRC_LANES * CRC_LANE, p += CRC_LANES * CRC_LANE) {
        uint64_t sums[CRC_LANES] = {0}, word;
        pthread_once(&once, crc_fill_shifts);
        for (size_t at = 0; at < CRC_LANE; at += 8) {
#pragma GCC unroll 4
            for (size_t k = 0; k < CRC_LANES; k++) {
                memcpy(&word, p + k * CRC_LANE + at, 8);
                sums[k] = __builtin_ia32_crc32di(sums[k], word);
            }
        }
        for (size_t k = 0; k < CRC_LANES; k++)
            crc = crc_shift(crc) ^ (uint32_t)sums[k];
    }
    return crc_sse42(crc, p, len);
}
#endif

uint32_t crc32c(uint32_t crc, const void *data, size_t len)
{
#ifdef __x86_64__
    if (__builtin_cpu_supports("sse4.2"))
        return ~crc_lanes(~crc, data, len);
#endif
    return ~crc_soft(~crc, data, len);
}

/* ---- sealed: nonce, text, tag ---- */

int crypto_seal(const uint8_t key[CRYPTO_KEY_BYTES], const void *data, size_t len, struct buf *out)
{
    char *to;
    int n = 0, end = 0, rc = buf_reserve(out, NONCE + len + TAG + 1, &to);
    if (rc < 0 || len > INT_MAX)
        return rc < 0 ? rc : ERR_TOO_LARGE;
    unsigned char *nonce = (unsigned char *)to, *text = nonce + NONCE;
    EVP_CIPHER_CTX *c = EVP_CIPHER_CTX_new();
    sys.random(nonce, NONCE);
    int ok = c && EVP_EncryptInit_ex(c, EVP_aes_256_gcm(), NULL, key, nonce) == 1 &&
             EVP_EncryptUpdate(c, text, &n, data, (int)len) == 1 &&
             EVP_EncryptFinal_ex(c, text + n, &end) == 1 &&
             EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_GET_TAG, TAG, text + len) == 1;
    EVP_CIPHER_CTX_free(c);
    to[ok ? NONCE + len + TAG : 0] = '\0'; /* as all buffers end */
    out->len += ok ? NONCE + len + TAG : 0;
    return ok ? 0 : ERR_INTERNAL;
}

int crypto_open(const uint8_t key[CRYPTO_KEY_BYTES], const void *data, size_t len, struct buf *out)
{
    char *to;
    int n = 0, end = 0;
    if (len < NONCE + TAG || len > INT_MAX)
        return ERR_DENIED;
    size_t inner = len - NONCE - TAG;
    int rc = buf_reserve(out, inner + 1, &to);
    if (rc < 0)
        return rc;
    const unsigned char *nonce = data, *text = nonce + NONCE;
    unsigned char tag[TAG];
    memcpy(tag, text + inner, TAG);
    EVP_CIPHER_CTX *c = EVP_CIPHER_CTX_new();
    int ok = c && EVP_DecryptInit_ex(c, EVP_aes_256_gcm(), NULL, key, nonce) == 1 &&
             EVP_DecryptUpdate(c, (unsigned char *)to, &n, text, (int)inner) == 1 &&
             EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_SET_TAG, TAG, tag) == 1 &&
             EVP_DecryptFinal_ex(c, (unsigned char *)to + n, &end) == 1;
    EVP_CIPHER_CTX_free(c);
    to[ok ? inner : 0] = '\0';
    out->len += ok ? inner : 0;
    return ok ? 0 : ERR_DENIED;
}

void crypto_release_thread(void)
{
    OPENSSL_thread_stop();
}
