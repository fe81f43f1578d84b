/* /proxy/PORT/: web applications that the user runs on this host, such as TensorBoard. */
#ifndef REITOS_GATEWAY_PORT_PROXY_H
#define REITOS_GATEWAY_PORT_PROXY_H

#include "gateway/core/gw.h"

/* Tells kernels about the proxy through the environment. Call it before any thread starts. */
void port_proxy_export_url(const struct gw *gw);

extern const struct route port_proxy_routes[];

#endif
