/* Notices: what REITOS itself writes into a cell's output, styled apart from the cell's own.
 * python/reitos/state/common/notices.py builds the same output in a kernel. Thread-safe.
 */
#ifndef REITOS_WIRE_NOTICE_H
#define REITOS_WIRE_NOTICE_H

#include "base/formats/json.h"

enum notice_level { NOTICE_INFO, NOTICE_WARNING };

/* A new reference to the content of a display_data message; NULL if `text` is not UTF-8. `text`
 * is plain text, and stays text in the HTML. With a `display_id`, which may be NULL,
 * update_display_data can replace the notice. */
json_t *notice_content(enum notice_level level, const char *text, const char *display_id);
/* Adds a code of base/messages.h to `content`, a result of notice_content(), and returns it. */
json_t *notice_with_code(const char *code, json_t *content);
/* Adds a field of that message to `content` in the same way. */
json_t *notice_with_field(const char *name, const char *value, json_t *content);
/* Removes the notices from an array of a cell's outputs. Ignores any other value. */
void notice_remove(json_t *outputs);

#endif
