#include "audit/program.h"

#include <elf.h>
#include <string.h>

static void copy_interpreter(const char *line, size_t len, char out[PROGRAM_INTERPRETER_MAX])
{
    size_t at = 0, n = 0;
    while (at < len && (line[at] == ' ' || line[at] == '\t'))
        at++;
    while (at < len && n < PROGRAM_INTERPRETER_MAX - 1 && !strchr(" \t\n", line[at]))
        out[n++] = line[at++];
    out[n] = '\0';
}

enum program_kind program_classify(const char *head, size_t len,
                                   char interpreter[PROGRAM_INTERPRETER_MAX], uint64_t *ret_loader)
{
    static const char go_note[] = "\4\0\0\0Go\0"; /* Go makes system calls without libc */
    Elf64_Ehdr elf;
    Elf64_Phdr segment;
    if (len >= 2 && !memcmp(head, "#!", 2)) {
        copy_interpreter(head + 2, len - 2, interpreter);
        return PROGRAM_SCRIPT;
    }
    if (!memchr(head, '\0', len)) { /* execvp() and shells take text for a shell script */
        memcpy(interpreter, "/bin/sh", sizeof "/bin/sh");
        return PROGRAM_SCRIPT;
    }
    if (len < sizeof elf || memcmp(head, ELFMAG, SELFMAG) != 0 || head[EI_CLASS] != ELFCLASS64 ||
        memmem(head, len, go_note, sizeof go_note))
        return PROGRAM_UNTRACEABLE;
    memcpy(&elf, head, sizeof elf);
    size_t at = elf.e_phoff;
    for (unsigned i = 0; i < elf.e_phnum && at <= len - sizeof segment; i++, at += sizeof segment) {
        memcpy(&segment, head + at, sizeof segment);
        if (segment.p_type == PT_INTERP) {
            *ret_loader = segment.p_offset;
            return PROGRAM_DYNAMIC;
        }
    }
    return PROGRAM_UNTRACEABLE;
}
