/* Routes by which another server reports that it renamed or deleted a file, or connected a notebook
 * to the kernel of another, so that version history follows the notebook. Loop thread only. */
#ifndef REITOS_DAEMON_NOTEBOOK_MOVES_H
#define REITOS_DAEMON_NOTEBOOK_MOVES_H

#include "gateway/core/gw.h"

extern const struct route notebook_moves_routes[];

#endif
