// Forwards IPv4 packets between TUN devices, with delay, loss and rate limits.
//
// usage: forwarder DESCRIPTOR...
//
// Each descriptor is an open, non-blocking TUN device. The Nth belongs to the host whose address
// ends in N. The program ends with its stdin. Each line there shapes one direction of a link:
//
//     FROM TO DELAY_SECONDS LOSS BYTES_PER_SECOND
//
// A rate of 0 means no limit. The answer is an empty line; the next command must wait for it.
#define _GNU_SOURCE
#include <err.h>
#include <math.h>
#include <netinet/ip.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    HOSTS_MAX = 8,
    MTU = 1500,
    // So that one busy host cannot delay the packets of the others.
    READS_PER_TURN = 64,
    PACKETS_PER_LINK_MAX = 65536,
};

// A link with a rate drops the packets that would wait longer than this.
static const double QUEUE_SECONDS = 0.1;

struct packet {
    struct packet *next;
    double arrival;
    size_t length;
    unsigned char bytes[];
};

// One direction between two hosts. Packets never overtake each other.
struct link {
    double delay, loss, rate;
    // When the last bit of the newest packet leaves the queue.
    double idle_at;
    struct packet *oldest, *newest;
    int packets;
};

static int hosts;
static struct link links[HOSTS_MAX + 1][HOSTS_MAX + 1];
// Stdin, and then the device of each host.
static struct pollfd inputs[HOSTS_MAX + 1];

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static int is_host(int number) { return number >= 1 && number <= hosts; }

static void enqueue(struct link *link, const void *bytes, size_t length) {
    double time = now();
    int is_full = link->idle_at > time + QUEUE_SECONDS || link->packets == PACKETS_PER_LINK_MAX;
    if (is_full || drand48() < link->loss) return;
    link->idle_at = fmax(time, link->idle_at) + (link->rate > 0 ? length / link->rate : 0);

    struct packet *packet = malloc(sizeof *packet + length);
    if (!packet) err(1, "cannot store a packet");
    *packet = (struct packet){.arrival = link->idle_at + link->delay, .length = length};
    memcpy(packet->bytes, bytes, length);
    if (link->oldest) {
        link->newest->next = packet;
    } else {
        link->oldest = packet;
    }
    link->newest = packet;
    link->packets++;
}

static void read_packets(int from) {
    union {
        struct iphdr header;
        unsigned char bytes[MTU];
    } packet;
    for (int count = 0; count < READS_PER_TURN; count++) {
        ssize_t length = read(inputs[from].fd, &packet, sizeof packet);
        if (length < (ssize_t)sizeof packet.header) return;
        int to = ntohl(packet.header.daddr) & 0xff;
        if (packet.header.version == 4 && is_host(to)) enqueue(&links[from][to], &packet, length);
    }
}

// Writes the packets that have arrived by `time`. Returns the arrival of the next one.
static double deliver(struct link *link, int device, double time) {
    while (link->oldest && link->oldest->arrival <= time) {
        struct packet *packet = link->oldest;
        if (write(device, packet->bytes, packet->length) < 0) warn("a packet is lost");
        link->oldest = packet->next;
        link->packets--;
        free(packet);
    }
    return link->oldest ? link->oldest->arrival : INFINITY;
}

static void read_command(void) {
    char line[256];
    if (!fgets(line, sizeof line, stdin)) exit(0);
    int from, to;
    double delay, loss, rate;
    int fields = sscanf(line, "%d %d %lf %lf %lf", &from, &to, &delay, &loss, &rate);
    if (fields != 5 || !is_host(from) || !is_host(to)) errx(2, "invalid command: %s", line);
    links[from][to].delay = delay;
    links[from][to].loss = loss;
    links[from][to].rate = rate;
    putchar('\n');
    fflush(stdout);
}

int main(int count, char **arguments) {
    hosts = count - 1;
    if (hosts < 2 || hosts > HOSTS_MAX) errx(2, "expected 2 to %d descriptors", HOSTS_MAX);
    inputs[0] = (struct pollfd){.fd = STDIN_FILENO, .events = POLLIN};
    for (int host = 1; host <= hosts; host++) {
        inputs[host] = (struct pollfd){.fd = atoi(arguments[host]), .events = POLLIN};
    }
    srand48(getpid());

    for (;;) {
        double time = now();
        double wake_at = time + 0.5;
        for (int from = 1; from <= hosts; from++) {
            for (int to = 1; to <= hosts; to++) {
                wake_at = fmin(wake_at, deliver(&links[from][to], inputs[to].fd, time));
            }
        }
        struct timespec timeout = {.tv_nsec = fmax(0, wake_at - now()) * 1e9};
        if (ppoll(inputs, hosts + 1, &timeout, NULL) < 0) err(1, "cannot wait for packets");
        for (int host = 1; host <= hosts; host++) {
            if (inputs[host].revents & ~POLLIN) errx(1, "the device of host %d has failed", host);
            if (inputs[host].revents) read_packets(host);
        }
        if (inputs[0].revents) read_command();
    }
}
