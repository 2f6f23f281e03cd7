/* Loaded before the C library while samples are recorded: resolves their host name to loopback. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <string.h>

int getaddrinfo(const char *host, const char *port, const struct addrinfo *hints,
                struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    if (host && strcmp(host, RECORDED_HOST) == 0) host = "127.0.0.1";
    return real(host, port, hints, found);
}
