#include "compare/align.h"

#include <string.h>

#include "base/alloc.h"

enum { UNRELATED, EDITED, EQUAL = 3 }; /* one equal cell outweighs two edited ones */

static uint32_t score_match(const struct align_cell *a, const struct align_cell *b)
{
    size_t len_a = strlen(a->source), len_b = strlen(b->source), head = 0, tail = 0;
    size_t shorter = len_a < len_b ? len_a : len_b, longer = len_a + len_b - shorter;
    while (head < shorter && a->source[head] == b->source[head])
        head++;
    if (head == longer)
        return EQUAL;
    while (head + tail < shorter && a->source[len_a - 1 - tail] == b->source[len_b - 1 - tail])
        tail++;
    return 2 * (head + tail) >= longer || (*a->id && !strcmp(a->id, b->id)) ? EDITED : UNRELATED;
}

/* A weighted longest common subsequence: best[i][j] is the best score of a[i..] and b[j..]. */
static void match_by_table(const struct align_cell *a, size_t count_a, const struct align_cell *b,
                           size_t count_b, size_t first, size_t *matches)
{
    size_t width = count_b + 1;
    autofree uint32_t *best = xcalloc((count_a + 1) * width, sizeof *best);
    for (size_t i = count_a; i-- > 0;) {
        for (size_t j = count_b; j-- > 0;) {
            uint32_t *at = &best[i * width + j], paired = score_match(&a[i], &b[j]) + at[width + 1];
            uint32_t skipped = at[1] > at[width] ? at[1] : at[width];
            *at = paired > skipped ? paired : skipped;
        }
    }
    for (size_t i = 0, j = 0; i < count_a && j < count_b;) {
        const uint32_t *at = &best[i * width + j];
        uint32_t score = score_match(&a[i], &b[j]);
        if (score != UNRELATED && *at == score + at[width + 1])
            matches[i++] = first + j++;
        else if (*at == at[width])
            i++;
        else
            j++;
    }
}

int align_cells(const struct align_cell *a, size_t count_a, const struct align_cell *b,
                size_t count_b, size_t *matches, struct err *e)
{
    size_t head = 0;
    while (head < count_a && head < count_b && !strcmp(a[head].source, b[head].source))
        head++;
    if (count_a - head + 1 > ALIGN_TABLE_MAX / (count_b - head + 1))
        return err_set(e, ERR_TOO_LARGE, "the runs have too many different cells to match them");
    for (size_t i = 0; i < count_a; i++)
        matches[i] = i < head ? i : ALIGN_NONE;
    match_by_table(a + head, count_a - head, b + head, count_b - head, head, matches + head);
    return 0;
}
