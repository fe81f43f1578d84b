/* A dump has the crashing thread's stack, from its innermost frame. Unless that is the main thread,
 * the stacks of all threads follow, with the main thread's last:
 *
 *   Fatal Python error: Segmentation fault
 *
 *   Stack (most recent call first):
 *     File "/tmp/ipykernel_71/2354412189.py", line 3 in decode_image
 *   Current thread 0x00007f02 (most recent call first):
 *     File "/tmp/ipykernel_71/2354412189.py", line 3 in decode_image
 *
 *   Thread 0x00007f01 (most recent call first):
 *     File "/usr/lib/python3.11/threading.py", line 324 in wait
 *
 * No thread is the current one if the crash was in a thread that Python does not know. */
#include "shim/crash_report.h"

#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/formats/utf8.h"
#include "base/messages.h"

#define FRAMES_MAX 100 /* as in faulthandler */
#define END_FRAMES 8   /* shown from each end of a deep stack */
#define SOURCE_MAX 200 /* bytes of a source line */
#define LINE_MARK "\", line "

struct frame {
    const char *file;
    const char *function;
    long line; /* 0: unknown */
};

struct stack {
    struct frame frames[FRAMES_MAX]; /* innermost first */
    size_t count;
};

/* ---- reading ---- */

/* Adds the frame that `line` describes, if any. The frame points into `line`, which is changed. */
static void add_frame(struct stack *stack, char *line)
{
    static const char prefix[] = "  File \"";
    if (stack->count == FRAMES_MAX || !text_starts_with(line, prefix))
        return;
    char *file = line + strlen(prefix);
    char *file_end = strstr(file, LINE_MARK);
    if (!file_end)
        return;
    const char *function = strstr(file_end, " in ");
    if (!function)
        return;
    long number = strtol(file_end + strlen(LINE_MARK), NULL, 10);
    *file_end = '\0';
    stack->frames[stack->count++] = (struct frame){file, function + strlen(" in "), number};
}

/* `waiting` gets the main thread's frames, unless that thread has crashed itself. */
static void read_stacks(char *dump, struct stack *crashed, struct stack *waiting)
{
    struct stack *current = NULL;
    for (char *line; (line = strsep(&dump, "\n"));) {
        if (text_starts_with(line, "Fatal Python error")) {
            current = NULL; /* a second one is a consequence of the first */
        } else if (text_starts_with(line, "Current thread ") || text_starts_with(line, "Stack (")) {
            waiting->count = 0;
            current = crashed->count ? NULL : crashed;
        } else if (text_starts_with(line, "Thread ")) {
            waiting->count = 0;
            current = waiting;
        } else if (current) {
            add_frame(current, line);
        }
    }
}

/* ---- cells ---- */

static uint32_t little_endian(const unsigned char *bytes, size_t count)
{
    uint32_t word = 0;
    for (size_t i = 0; i < count; i++)
        word |= (uint32_t)bytes[i] << (8 * i);
    return word;
}

/* Returns the number after which ipykernel names a cell's file: MurmurHash2 of its source, with the
 * seed that the kernel also tells debuggers. */
static uint32_t hash_source(const char *source)
{
    const uint32_t factor = 0x5BD1E995;
    const unsigned char *bytes = (const unsigned char *)source;
    size_t left = strlen(source);
    uint32_t hash = 0xC70F6907 ^ (uint32_t)left;
    for (; left >= 4; left -= 4, bytes += 4) {
        uint32_t word = little_endian(bytes, 4) * factor;
        hash = (hash * factor) ^ ((word ^ (word >> 24)) * factor);
    }
    if (left)
        hash = (hash ^ little_endian(bytes, left)) * factor;
    hash = (hash ^ (hash >> 13)) * factor;
    return hash ^ (hash >> 15);
}

/* A cell's file is TMP/ipykernel_PID/HASH.py. */
static bool is_in_cell(const struct frame *frame)
{
    const char *folder = strstr(frame->file, "/ipykernel_");
    if (!folder)
        return false;
    const char *pid = folder + strlen("/ipykernel_");
    return pid[strspn(pid, "0123456789")] == '/';
}

/* Returns the last run of the frame's cell, or NULL. */
static const json_t *find_cell(const struct frame *frame, const json_t *cells)
{
    if (!is_in_cell(frame))
        return NULL;
    for (size_t i = json_array_size(cells); i-- > 0;) {
        const json_t *cell = json_array_get(cells, i);
        char name[sizeof "/4294967295.py"];
        snprintf(name, sizeof name, "/%" PRIu32 ".py", hash_source(json_get_str(cell, "code", "")));
        if (strstr(frame->file, name))
            return cell;
    }
    return NULL;
}

/* Returns the number of frames up to the outermost one of a cell; 0 if there is none. */
static size_t depth_of_cells(const struct stack *stack)
{
    size_t depth = stack->count;
    while (depth && !is_in_cell(&stack->frames[depth - 1]))
        depth--;
    return depth;
}

static const struct frame *innermost_in_cell(const struct stack *stack)
{
    for (size_t i = 0; i < stack->count; i++)
        if (is_in_cell(&stack->frames[i]))
            return &stack->frames[i];
    return NULL;
}

/* ---- writing ---- */

static void add_place(struct buf *out, const struct frame *frame, const json_t *cell)
{
    if (cell)
        buf_add(out, "cell [%" PRId64 "]", json_get_int(cell, "execution_count", 0));
    else if (is_in_cell(frame))
        buf_add(out, "a cell");
    else
        buf_add(out, "%.500s", frame->file);
    if (frame->line > 0)
        buf_add(out, ", line %ld", frame->line);
    if (strcmp(frame->function, "<module>") != 0)
        buf_add(out, ", in %.500s", frame->function);
}

static void add_source(struct buf *out, const char *source, long line)
{
    source += strspn(source, " \t\r\n"); /* IPython does not count leading blank lines */
    for (long number = 1; number < line; number++) {
        source = strchr(source, '\n');
        if (!source)
            return;
        source++;
    }
    source += strspn(source, " \t");
    size_t length = strcspn(source, "\r\n");
    if (length > SOURCE_MAX)
        length = SOURCE_MAX;
    buf_add(out, "    %.*s\n", (int)length, source);
}

/* Leaves out the frames of the kernel that have called the cell. */
static void add_stack(struct buf *out, const char *title, const struct stack *stack,
                      const json_t *cells)
{
    size_t depth = depth_of_cells(stack);
    if (!depth)
        depth = stack->count;
    buf_add(out, "%s\n", title);
    for (size_t i = depth; i-- > 0;) {
        if (i >= END_FRAMES && i + END_FRAMES < depth) {
            if (i == END_FRAMES)
                buf_add(out, "  ...\n");
            continue;
        }
        const struct frame *frame = &stack->frames[i];
        const json_t *cell = find_cell(frame, cells);
        buf_add(out, "  ");
        add_place(out, frame, cell);
        buf_add(out, "\n");
        if (cell && frame->line > 0)
            add_source(out, json_get_str(cell, "code", ""), frame->line);
    }
}

static char *as_utf8(const struct buf *text)
{
    autobuf struct buf repaired = BUF_INIT(BUF_DEFAULT_MAX);
    IGNORE_RESULT(utf8_repair(text->data, text->len, &repaired)); /* it is far below the limit */
    return buf_steal(&repaired);
}

struct crash_report crash_report_make(const char *dump, const json_t *cells)
{
    autofree char *lines = xstrdup(dump);
    struct stack crashed = {0};
    struct stack waiting = {0};
    read_stacks(lines, &crashed, &waiting);
    const struct frame *culprit = innermost_in_cell(&crashed);
    if (!culprit && crashed.count)
        culprit = &crashed.frames[0];
    if (!culprit)
        culprit = innermost_in_cell(&waiting);
    if (!culprit)
        return (struct crash_report){0};

    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    if (depth_of_cells(&waiting))
        add_stack(&text, MSG_NATIVE_CRASH_BESIDE_CELL_TEXT, &waiting, cells);
    if (crashed.count)
        add_stack(&text, MSG_NATIVE_CRASH_TEXT, &crashed, cells);
    buf_add(&text, "%s", MSG_NATIVE_CRASH_ADVICE_TEXT);
    autobuf struct buf place = BUF_INIT(BUF_DEFAULT_MAX);
    add_place(&place, culprit, find_cell(culprit, cells));
    return (struct crash_report){.text = as_utf8(&text), .place = as_utf8(&place)};
}

void crash_report_clear(struct crash_report *report)
{
    free(report->text);
    free(report->place);
    *report = (struct crash_report){0};
}
