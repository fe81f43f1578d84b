/* Text as editors, spreadsheets and web pages produce it. Pure functions; any thread. */
#ifndef REITOS_BASE_TEXT_H
#define REITOS_BASE_TEXT_H

#include <stdbool.h>
#include <string.h>

#include "base/buf.h"

/* Sets *ret to the content of a text file without its byte-order mark. UTF-16 and UTF-32 are
 * converted to UTF-8 in `storage`; other input is borrowed unchanged. ERR_PARSE, ERR_TOO_LARGE. */
int text_decode(const char *text, size_t len, struct buf *storage, struct slice *ret,
                struct err *e) WARN_UNUSED;

/* Returns the line at *pos and advances past its LF, CRLF or CR. */
struct slice text_next_line(const char **pos, const char *end);

/* Returns the length in bytes of the white space character at `text`, or 0. Includes the
 * no-break, typographic and zero-width spaces that come with pasted text. */
size_t text_space_length(const char *text, size_t len);
struct slice text_trim(struct slice text);
/* Returns a trimmed heap copy in which each run of white space is one ASCII space. */
char *text_normalize_spaces(const char *text, size_t len);

static inline bool text_starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* Whether `word` is one of the alternatives in "a|b|c", in any ASCII letter case. */
bool text_is_one_of(const char *word, size_t len, const char *alternatives);
/* Returns a "%.*s" precision that quotes a short prefix without splitting a character or
 * including a line break. */
int text_excerpt_length(const char *text, size_t len);

#endif
