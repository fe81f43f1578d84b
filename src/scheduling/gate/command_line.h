/* A process's GPUs are fixed at cuInit, before it uses an ordinal, so the gate looks ahead. */
#ifndef REITOS_GATE_COMMAND_LINE_H
#define REITOS_GATE_COMMAND_LINE_H

#include <stdbool.h>

/* As named_gpus.h, for this process's arguments and the Python scripts among them, up to 1 MiB of
 * each. What cannot be read names nothing. With `counts_hints`, the result is at least 1 if the
 * program seems to choose a GPU in another way, as with `--gpu 1` or in a configuration file.
 * Any thread. */
unsigned command_line_named_gpus(bool counts_hints);

#endif
