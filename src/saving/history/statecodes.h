/* The codes that accompany failures and notices on the state channel (docs/internals/formats.md).
 * Kernels act on these, and only display the text. A released code never changes; kernels list
 * them in state/daemon/codes.py. */
#ifndef REITOS_HISTORY_STATECODES_H
#define REITOS_HISTORY_STATECODES_H

#define STATECODE_OVER_BUDGET "over-budget"       /* the space budget refused the save */
#define STATECODE_MEASURED "measured"             /* the stream fits, and must be sent again */
#define STATECODE_NO_VERSION "no-version"         /* it is absent, as opposed to unreadable */
#define STATECODE_BUDGET_WARNING "budget-warning" /* closed notebooks may lose their state */

#endif
