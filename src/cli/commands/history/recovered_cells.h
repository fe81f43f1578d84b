/* Turns the versions of a history into the cells of a notebook. Pure; any thread. */
#ifndef REITOS_CLI_RECOVERED_CELLS_H
#define REITOS_CLI_RECOVERED_CELLS_H

#include "base/formats/json.h"

/* Returns code cells of nbformat 4.5, as a new array. `versions` is the list in the answer to
 * "cells" (history/stateask.h). Each cell has the code with which it last ran, and the cells are in
 * the order of their first runs. */
json_t *recovered_cells_build(const json_t *versions);

#endif
