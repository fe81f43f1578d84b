#include "gate/command_line.h"

#include <fcntl.h>
#include <regex.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "gate/named_gpus.h"

#define TEXT_MAX ((size_t)1 << 20)
/* An option such as --gpu, a GPU's number in an argument or a variable, or a device that the code
 * computes. */
#define CHOICE \
    "^-.*(gpu|device)s?([-_]ids?)?$|(gpu|device|cuda)s?(_ids?)?[ =(]+[0-9]|cuda:|set_device"

/* Returns the length, without the NUL that it appends. */
static size_t read_text(const char *path, char out[TEXT_MAX])
{
    struct stat st;
    ssize_t length = 0;
    int fd = stat(path, &st) == 0 && S_ISREG(st.st_mode) ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd >= 0) {
        length = read(fd, out, TEXT_MAX - 1);
        close(fd);
    }
    length = MAX(length, 0);
    out[length] = '\0';
    return (size_t)length;
}

static bool may_choose_gpu(const char *text)
{
    regex_t choice;
    if (regcomp(&choice, CHOICE, REG_EXTENDED | REG_ICASE | REG_NOSUB))
        return true;
    bool matches = !regexec(&choice, text, 0, NULL, 0);
    regfree(&choice);
    return matches;
}

unsigned command_line_named_gpus(bool counts_hints)
{
    char *arguments = malloc(2 * TEXT_MAX);
    if (!arguments)
        return 0;
    char *script = arguments + TEXT_MAX;
    const char *end = arguments + read_text("/proc/self/cmdline", arguments);
    unsigned most = 0;
    for (const char *word = arguments; word < end; word += strlen(word) + 1) {
        const char *suffix = strrchr(word, '.');
        bool is_script = suffix && !strcmp(suffix, ".py") && read_text(word, script);
        unsigned count = is_script ? named_gpus_in_code(script) : named_gpus_in_argument(word);
        most = MAX(most, count);
        if (!most && counts_hints)
            most = may_choose_gpu(is_script ? script : word);
    }
    free(arguments);
    return most;
}
