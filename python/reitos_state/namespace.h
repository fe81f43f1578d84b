/* Scans of a namespace. Code that runs after every cell uses them instead of a loop in Python,
 * which takes about a millisecond per 10,000 variables. Results are new objects, in the order of
 * the dict. No other thread runs during a scan, unless a key has a __hash__ or __eq__ in Python.
 *
 *   without_inputs(names)       a copy without IPython's numbered inputs (_i1, _i2, ...)
 *   odd_keys(names)             the keys that are not identifiers, or not exactly of type str
 *   result_names(names)         _1, _2, ...
 *   special_keys(names)         odd keys, and those with a leading underscore other than results
 *   classes_in(names)           the values that are classes
 *   names_bound_to(names, list) the keys whose value is one of these objects
 *   absent_from(names, dict)    the keys of the dict that `names` lacks
 *   rebound(names, identities)  compares with {key: Identity}, ignoring numbered inputs. Returns
 *                               ({key: value} of what is new or differs, the keys that are gone).
 *                               It may reorder `identities`.
 */
#ifndef REITOS_STATE_NAMESPACE_H
#define REITOS_STATE_NAMESPACE_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

/* Adds the functions to the module. Needs the GIL. Returns -1 with an exception on failure. */
int namespace_register(PyObject *module);

#endif
