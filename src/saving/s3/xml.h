/* Reads the XML of S3's responses: elements and their text, without attributes or document
 * types. A namespace prefix is ignored. Slices point into the input. Pure functions; any thread.
 */
#ifndef REITOS_S3_XML_H
#define REITOS_S3_XML_H

#include <stdbool.h>

#include "base/buf.h"

struct xml_element {
    struct slice name, content;
};

/* Takes the next element off the front of *rest. Returns 1, 0 if there is none, or ERR_PARSE if it
 * is malformed or truncated. */
int xml_next(struct slice *rest, struct xml_element *ret) WARN_UNUSED;
bool xml_is(const struct xml_element *element, const char *name);
/* Whether the document's root is complete and has this name. */
bool xml_root(const struct buf *document, const char *name, struct xml_element *ret);
/* Whether the root is complete and no Error, and it or one of its children has one of the names in
 * "a|b|c". Servers name roots as they like, because the AWS SDKs ignore that name. */
bool xml_result(const struct buf *document, const char *names, struct xml_element *ret);
/* The decoded text of the first child with this name. Heap; NULL if there is none. */
char *xml_text(const struct xml_element *parent, const char *name);
/* The same without the white space of an indented document, for a number, a flag or a sentence. */
char *xml_trimmed_text(const struct xml_element *parent, const char *name);
/* Appends `text` with its markup characters escaped. */
int xml_escape(const char *text, struct buf *out) WARN_UNUSED;

#endif
