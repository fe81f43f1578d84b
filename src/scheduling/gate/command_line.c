#include "gate/command_line.h"

#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <regex.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "gate/named_gpus.h"

#define TEXT_MAX ((size_t)1 << 20)
/* A GPU's number outside a comment, as in `--gpu 1`, `device_ids: [1]` or an option's default; or
 * Hydra, whose settings are out of sight. A count such as `devices=1` names no GPU. Nor does a
 * computed number, which in most programs is the rank: it would keep all of them on GPU 0. */
#define CHOICE                                                                           \
    "^[^#]*(\\<(set_|cuda_)?(gpu|device|cuda)(s?[-_]ids?)?[] =(:[\"']+[0-9]"             \
    "|(gpu|device)s[] =:\"']*[[\"'] *[0-9]|--(gpu|device)(s[ =]|.*default[ =\"']+)[0-9]" \
    "|VISIBLE_DEVICES[] \"']*[=:]|hydra\\.main)"
#define SEPARATORS " \t\r\n\"'=,()"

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
    if (regcomp(&choice, CHOICE, REG_EXTENDED | REG_ICASE | REG_NOSUB | REG_NEWLINE))
        return true;
    bool matches = !regexec(&choice, text, 0, NULL, 0);
    regfree(&choice);
    return matches;
}

/* Checks the configuration files and the modules that `text` mentions, relative to the working
 * directory. `buffer` is overwritten. */
static bool refers_to_choice(const char *text, char buffer[TEXT_MAX])
{
    bool is_module = false;
    for (int length; *(text += strspn(text, SEPARATORS)); text += length) {
        char path[PATH_MAX];
        length = (int)strcspn(text, SEPARATORS);
        snprintf(path, sizeof path, "%.*s%s", length, text, is_module ? ".py" : "");
        for (char *dot; is_module && (dot = strchr(path, '.')) != strrchr(path, '.');)
            *dot = '/';
        bool is_read = is_module || !fnmatch("*.@(yaml|yml|json|toml|ini|cfg)", path, FNM_EXTMATCH);
        if (is_read && read_text(path, buffer) && may_choose_gpu(buffer))
            return true;
        is_module = !fnmatch("@(import|from|-m)", path, FNM_EXTMATCH);
    }
    return false;
}

unsigned command_line_named_gpus(bool counts_hints)
{
    char *arguments = malloc(3 * TEXT_MAX);
    if (!arguments)
        return 0;
    char *script = arguments + TEXT_MAX;
    char *other_file = script + TEXT_MAX;
    const char *end = arguments + read_text("/proc/self/cmdline", arguments);
    unsigned most = 0;
    for (char *word = arguments; word < end; word += strlen(word) + 1) {
        const char *suffix = strrchr(word, '.');
        bool is_script = suffix && !strcmp(suffix, ".py") && read_text(word, script);
        unsigned count = is_script ? named_gpus_in_code(script) : named_gpus_in_argument(word);
        most = MAX(most, count);
        if (!most && counts_hints && is_script)
            most = may_choose_gpu(script) || refers_to_choice(script, other_file);
        if (word > arguments)
            word[-1] = ' '; /* joins the words for the last check */
    }
    if (!most && counts_hints)
        most = may_choose_gpu(arguments) || refers_to_choice(arguments, other_file);
    free(arguments);
    return most;
}
