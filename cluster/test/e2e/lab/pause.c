// The process that holds a pod's namespaces open. Kubernetes normally pulls it from a registry.
#include <signal.h>
#include <unistd.h>

static void terminate(int signal_number) { _exit(0); }

int main(void) {
    signal(SIGTERM, terminate);
    signal(SIGCHLD, SIG_IGN);
    for (;;) pause();
}
