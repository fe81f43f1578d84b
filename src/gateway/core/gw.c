#include "gateway/core/gw.h"

#include "base/sys.h"

void gw_activity(struct gw *gw)
{
    gw->last_activity_us = sys.wall_us();
}
