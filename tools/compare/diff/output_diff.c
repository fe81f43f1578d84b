#include "compare/diff/output_diff.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "base/formats/text.h"

#define DIGITS "0123456789"
#define CONTEXT_BYTES 40
#define TIME_UNITS "ns|us|\u00b5s|\u03bcs|ms|s|sec|secs|second|seconds|min|it/s"

struct line {
    const char *at, *end;
};

enum token_kind { TOKEN_END, TOKEN_BYTE, TOKEN_NUMBER, TOKEN_FLOAT, TOKEN_VARIABLE };

struct token {
    enum token_kind kind;
    const char *at;
    size_t len;
};

/* A terminal shows only what follows the last carriage return of a progress line. */
static struct line take_line(const char **text)
{
    struct line line = {*text, *text + strcspn(*text, "\n")};
    *text = line.end + (*line.end != 0);
    while (line.end > line.at && line.end[-1] == '\r')
        line.end--;
    const char *last = memrchr(line.at, '\r', (size_t)(line.end - line.at));
    line.at = last ? last + 1 : line.at;
    return line;
}

/* Returns the end of the unit if one of time follows `p`, as in "3 ms" or "2s/step"; else NULL. */
static const char *skip_time_unit(const char *p)
{
    p += *p == ' ';
    size_t len = 0;
    while (isalpha((unsigned char)p[len]) || (unsigned char)p[len] >= 0x80)
        len++;
    len += text_starts_with(p, "it/s") ? 2 : 0;
    return len && !isupper((unsigned char)*p) && text_is_one_of(p, len, TIME_UNITS) ? p + len
                                                                                    : NULL;
}

static struct token read_number(const char *start)
{
    const char *digits = start + (*start == '-'), *p = digits + strspn(digits, DIGITS);
    enum token_kind kind = TOKEN_NUMBER;
    if (p - digits <= 2 && *p == ':' && strspn(p + 1, DIGITS) == 2) /* 12:03:44.5 */
        return (struct token){TOKEN_VARIABLE, start, (size_t)(p - start) + strspn(p, DIGITS ":.")};
    if (*p == '.') {
        kind = TOKEN_FLOAT;
        p += 1 + strspn(p + 1, DIGITS);
    }
    if (*p == 'e' && (p[1] == '-' || p[1] == '+') && isdigit((unsigned char)p[2])) {
        kind = TOKEN_FLOAT;
        p += 2 + strspn(p + 2, DIGITS);
    }
    const char *unit_end = skip_time_unit(p);
    if (unit_end)
        return (struct token){TOKEN_VARIABLE, start, (size_t)(unit_end - start)};
    return (struct token){kind, start, (size_t)(p - start)};
}

/* Spaces are skipped, because tables pad their numbers. No token spans a line end. */
static struct token take_token(struct line *line)
{
    while (line->at < line->end && *line->at == ' ')
        line->at++;
    const char *p = line->at;
    struct token token = {p < line->end ? TOKEN_BYTE : TOKEN_END, p, p < line->end};
    if (token.len && text_starts_with(p, "at 0x"))
        token = (struct token){TOKEN_VARIABLE, p, 5 + strspn(p + 5, DIGITS "abcdefABCDEF")};
    else if (token.len && isdigit((unsigned char)p[*p == '-']))
        token = read_number(p);
    line->at += token.len;
    return token;
}

static bool are_close(const struct token x[2], const struct tolerance *t)
{
    static const struct element_type type = {"float64", ELEMENT_FLOAT, 8};
    struct element_stats stats = {0};
    double numbers[2];
    if (x[0].kind != x[1].kind)
        return false;
    if (x[0].kind == TOKEN_VARIABLE ||
        (x[0].len == x[1].len && !memcmp(x[0].at, x[1].at, x[0].len)))
        return true;
    if (x[0].kind != TOKEN_FLOAT || !t->enabled)
        return false;
    for (int side = 0; side < 2; side++)
        numbers[side] = strtod(x[side].at, NULL);
    element_compare(&type, t, (const uint8_t *)&numbers[0], (const uint8_t *)&numbers[1], 1, 0,
                    &stats);
    return !stats.exceeding;
}

/* Sets where[] to the first tokens that differ. */
static enum output_verdict compare_lines(struct line a, struct line b, const struct tolerance *t,
                                         const char *where[2])
{
    where[0] = a.at;
    where[1] = b.at;
    if (a.end - a.at == b.end - b.at && !memcmp(a.at, b.at, (size_t)(a.end - a.at)))
        return OUTPUT_IDENTICAL;
    for (bool explained = false;;) {
        struct token x[] = {take_token(&a), take_token(&b)};
        if (!are_close(x, t)) {
            where[0] = x[0].at;
            where[1] = x[1].at;
            return OUTPUT_DIFFERENT;
        }
        explained |= x[0].len != x[1].len || memcmp(x[0].at, x[1].at, x[0].len) != 0;
        if (x[0].kind == TOKEN_END) /* spaces count unless something else changed their number */
            return explained ? OUTPUT_CLOSE : OUTPUT_DIFFERENT;
    }
}

static struct label excerpt(struct line line, const char *where)
{
    if (where - line.at > LABEL_MAX - CONTEXT_BYTES)
        line.at = where - CONTEXT_BYTES;
    while (line.at < where && (*line.at & 0xc0) == 0x80)
        line.at++;
    return label_of_text(line.at, (size_t)(line.end - line.at));
}

struct output_difference output_diff(const char *a, const char *b, const struct tolerance *t)
{
    struct output_difference found = {.verdict = OUTPUT_IDENTICAL};
    bool same_text = !strcmp(a, b);
    for (size_t number = 1; !same_text && (*a || *b) && found.verdict != OUTPUT_DIFFERENT;
         number++) {
        bool has_a = *a, has_b = *b;
        struct line x = take_line(&a), y = take_line(&b);
        const char *where[2];
        enum output_verdict verdict = compare_lines(x, y, t, where);
        verdict = has_a == has_b ? verdict : OUTPUT_DIFFERENT;
        if (verdict > found.verdict)
            found = (struct output_difference){
                verdict, number, {has_a, has_b}, {excerpt(x, where[0]), excerpt(y, where[1])}};
    }
    return found;
}
