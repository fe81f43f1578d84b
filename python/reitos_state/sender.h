/* Sends the buffers of a save to the daemon while the kernel runs on. A process has one sender,
 * which takes one save at a time:
 *
 *     sender_begin(bytes, keep, spare, 0);
 *     sender_add_cloned(data, len);  ...  sender_add_staged(data, len);  ...
 *     sender_start(&writer);
 *
 * The GIL is held throughout. Functions that return int give 0 or an errno value.
 */
#ifndef REITOS_STATE_SENDER_H
#define REITOS_STATE_SENDER_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdint.h>

#include "frame_writer.h"

/* `staged` and `keep` are for staging_reserve(). The save is abandoned if the kernel's growth and
 * the clone's memory exceed `spare` bytes. False if the sender is busy or has no memory.
 * With a `serial` other than 0, all data is staged in the shared area and handed over there. */
bool sender_begin(size_t staged, bool keep, uint64_t spare, uint64_t serial);
/* Private anonymous memory, which is sent as it is at sender_start(). Before any staged data. */
void sender_add_cloned(const void *data, size_t len);
/* Copies the data, at the latest in sender_flush() or sender_start(). */
int sender_add_staged(const void *data, size_t len);
void sender_flush(void);
/* Adds staged data that the caller fills in. NULL if it exceeds what sender_begin() was told. */
char *sender_add_space(size_t len);
/* The sender gets its own descriptor of the writer's socket. If the system refuses a thread or a
 * clone, this call sends everything itself, and can fail as the writer does. */
int sender_start(const struct frame_writer *w);
void sender_cancel(void); /* instead of sender_start() */

int sender_register(PyObject *module); /* adds its functions; -1 with an exception */

#endif
