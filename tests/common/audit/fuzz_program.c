/* The first bytes of a program that an audited cell starts. */
#include <assert.h>
#include <stdint.h>
#include <string.h>

#include "audit/program.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char interpreter[PROGRAM_INTERPRETER_MAX];
    uint64_t loader;
    if (program_classify((const char *)data, size, interpreter, &loader) == PROGRAM_SCRIPT &&
        strcmp(interpreter, "/bin/sh") != 0)
        assert(!strchr(interpreter, '\n') && memmem(data, size, interpreter, strlen(interpreter)));
    return 0;
}
