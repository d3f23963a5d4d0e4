/* A slow resolver, which .ci/checks/examples preloads. Every name is 127.0.0.1. The first lookup takes
 * FIRST_LOOKUP_SECONDS, and each later one longer than a session lasts. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    static atomic_int lookups;
    __typeof__(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
    (void)name;
    sleep(atomic_fetch_add(&lookups, 1) == 0 ? atoi(getenv("FIRST_LOOKUP_SECONDS")) : 30);
    return next("127.0.0.1", service, hints, found);
}
