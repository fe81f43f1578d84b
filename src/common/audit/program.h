/* Decides whether a program's file accesses pass through the preloaded library. A pure function. */
#ifndef REITOS_AUDIT_PROGRAM_H
#define REITOS_AUDIT_PROGRAM_H

#include <stddef.h>
#include <stdint.h>

#define PROGRAM_HEAD_BYTES 4096
#define PROGRAM_INTERPRETER_MAX 256

enum program_kind { PROGRAM_UNTRACEABLE, PROGRAM_DYNAMIC, PROGRAM_SCRIPT };

/* `head` holds the first `len` bytes of the file. For a script, `interpreter` receives the
 * NUL-terminated path of the program that runs it. For a dynamic program, *ret_loader receives
 * the offset in the file of its loader's path. */
enum program_kind program_classify(const char *head, size_t len,
                                   char interpreter[PROGRAM_INTERPRETER_MAX], uint64_t *ret_loader);

#endif
