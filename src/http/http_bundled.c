/* Linked into the wheel's reitosd only. libwebsockets loads its libuv plugin from a folder that is
 * fixed when it is compiled. The bundled library must load the bundled plugin instead: the system's
 * may be absent, and would bring in a second libuv. This definition overrides the library's own. */
#include <assert.h>
#include <dlfcn.h>
#include <libgen.h>
#include <libwebsockets.h>

#include "base/alloc.h"

#ifdef LWS_WITH_EVLIB_PLUGINS
int lws_plugins_init(struct lws_plugin **pplugin, const char *const *d, const char *_class,
                     const char *filter, each_plugin_cb_t each, void *each_user)
{
    __typeof__(lws_plugins_init) *original = dlsym(RTLD_NEXT, "lws_plugins_init");
    assert(original);
    Dl_info library;
    autofree char *path = xstrdup(dladdr(original, &library) ? library.dli_fname : "/");
    const char *const beside_library[] = {dirname(path), NULL};
    return original(pplugin, strstr(beside_library[0], "/reitos.libs") ? beside_library : d, _class,
                    filter, each, each_user);
}
#endif
