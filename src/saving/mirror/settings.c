#include "mirror/settings.h"

#include <string.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/files/fs.h"

#define SETTING_MAX 4096

static const struct {
    const char *name;
    bool editable;
} settings[] = {
    {"hashseed", false}, /* restored sets need the same one */
    {"history-limit.json", true},
    {"served", false},
};

json_t *settings_read(const char *data)
{
    json_t *files = json_object();
    for (size_t i = 0; i < COUNTOF(settings); i++) {
        autofree char *path = xasprintf("%s/%s", data, settings[i].name);
        autobuf struct buf text = BUF_INIT(SETTING_MAX);
        if (fs_read_path(path, SETTING_MAX, &text, NULL) == 0) /* each one is optional */
            json_set_str(files, settings[i].name, buf_str(&text));
    }
    return files;
}

static const char *text_of(const json_t *manifest, const char *name)
{
    return json_get_str(json_object_get(manifest, "files"), name, NULL);
}

static int64_t edited_at(const json_t *manifest, const char *name)
{
    return json_get_int(json_object_get(manifest, "edited"), name, 0);
}

static void set_edited(json_t *state, const char *name, int64_t time_us)
{
    if (!json_is_object(json_object_get(state, "edited")))
        json_object_set_new(state, "edited", json_object());
    json_set_int(json_object_get(state, "edited"), name, time_us);
}

bool settings_update(const char *data, json_t *state)
{
    json_t *files = settings_read(data);
    bool edited = false;
    for (size_t i = 0; i < COUNTOF(settings); i++) {
        const char *name = settings[i].name, *before = text_of(state, name);
        autofree char *path = xasprintf("%s/%s", data, name);
        struct stat st;
        if (!settings[i].editable || !before ||
            !strcmp(before, json_get_str(files, name, before)) || stat(path, &st) < 0)
            continue;
        int64_t time_us = (int64_t)st.st_mtim.tv_sec * 1000000 + st.st_mtim.tv_nsec / 1000;
        int64_t last_us = edited_at(state, name);
        if (time_us <= last_us && last_us < INT64_MAX) /* another machine's clock is ahead */
            time_us = last_us + 1;
        set_edited(state, name, time_us);
        edited = true;
    }
    json_object_set_new(state, "files", files);
    return edited;
}

int settings_adopt(const char *data, json_t *state, const json_t *theirs, bool is_new,
                   struct err *e)
{
    for (size_t i = 0; i < COUNTOF(settings); i++) {
        const char *name = settings[i].name, *text = text_of(theirs, name);
        bool is_default = is_new && !edited_at(state, name);
        bool is_later = edited_at(theirs, name) > edited_at(state, name);
        if (!text || (text_of(state, name) && !is_default && !is_later))
            continue;
        autofree char *path = xasprintf("%s/%s", data, name);
        int rc = fs_write_path(path, text, strlen(text), 0600, e);
        if (rc < 0)
            return rc;
        json_set_str(json_object_get(state, "files"), name, text);
        if (is_later)
            set_edited(state, name, edited_at(theirs, name));
    }
    return 0;
}
