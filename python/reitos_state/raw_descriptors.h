/* Records the descriptors that Python code has received as plain numbers, as from os.open().
 *
 * A savepoint restores such a number as it is, so it would name another file in the next process.
 * The operating system cannot tell these descriptors from those that native libraries keep.
 *
 * watch_raw_descriptors() returns two dicts. From then on, the first maps each such number to the
 * tuple (device, inode, access mode, name of the calling module). os.close() removes an entry. One
 * that was closed in another way stays, so the reader must compare it with the open descriptor. The
 * second has (device, inode) for the numbers that a file's fileno() has returned outside REITOS.
 *
 * keep_descriptors(table) takes a dict from numbers to (device, inode), which the caller keeps up
 * to date. In this process, but not in a forked one, os.close() skips those.
 *
 * The definitions of the functions are changed instead of the module's attributes, so they keep
 * their identity and add no frame. Their hashes change. Their results and errors stay as they were.
 */
#ifndef REITOS_STATE_RAW_DESCRIPTORS_H
#define REITOS_STATE_RAW_DESCRIPTORS_H

#include <Python.h>

PyObject *state_watch_raw_descriptors(PyObject *self, PyObject *unused);
PyObject *state_keep_descriptors(PyObject *self, PyObject *table);

#endif
