#include "gate/visible.h"

#include <assert.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct entry {
    const char *text;
    size_t length;
};

static unsigned split_list(const char *list, struct entry entries[GATE_DEVICES_MAX])
{
    unsigned count = 0;
    while (*list && count < GATE_DEVICES_MAX) {
        list += strspn(list, " \t");
        entries[count++] = (struct entry){list, strcspn(list, ", \t")};
        list += strcspn(list, ",");
        list += *list == ',';
    }
    return count;
}

static bool is_placeholder(const char *setting)
{
    return setting && !strncmp(setting, "00", 2);
}

const char *visible_placeholder(unsigned count, char out[GATE_TEXT_MAX])
{
    assert(count >= 1 && count <= GATE_DEVICES_MAX);
    size_t length = 0;
    for (unsigned i = 0; i < count; i++)
        length += (size_t)snprintf(out + length, GATE_TEXT_MAX - length, "%s0%u", i ? "," : "", i);
    return out;
}

unsigned visible_requested(const char *setting)
{
    struct entry entries[GATE_DEVICES_MAX];
    return is_placeholder(setting) ? split_list(setting, entries) : 1;
}

/* The index in `gpus` that an entry names; `count` if it names another GPU; -1 if it is invalid. */
static int find_gpu(struct entry wanted, const struct entry *gpus, unsigned count)
{
    if (*wanted.text >= '0' && *wanted.text <= '9') {
        unsigned long index = strtoul(wanted.text, NULL, 10);
        return (int)(index < count ? index : count);
    }
    if (strncmp(wanted.text, "GPU-", 4) != 0 && strncmp(wanted.text, "MIG-", 4) != 0)
        return -1;
    unsigned i = 0;
    while (i < count && strncmp(gpus[i].text, wanted.text, wanted.length) != 0)
        i++;
    return (int)i;
}

unsigned visible_map(const char *setting, const char *leased, char out[GATE_TEXT_MAX])
{
    assert(strlen(leased) < GATE_TEXT_MAX);
    struct entry gpus[GATE_DEVICES_MAX], wanted[GATE_DEVICES_MAX];
    unsigned ngpus = split_list(leased, gpus), count = 0;
    unsigned nwanted = split_list(!setting || is_placeholder(setting) ? leased : setting, wanted);
    uint64_t used = 0;
    size_t length = 0;
    *out = '\0';
    for (; count < nwanted && count < ngpus; count++) {
        int index = find_gpu(wanted[count], gpus, ngpus);
        if (index < 0)
            break;
        if (index == (int)ngpus || used >> index & 1)
            index = __builtin_ctzll(~used);
        used |= 1ULL << index;
        length += (size_t)snprintf(out + length, GATE_TEXT_MAX - length, "%s%.*s", count ? "," : "",
                                   (int)gpus[index].length, gpus[index].text);
    }
    return count;
}
