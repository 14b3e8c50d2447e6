/*
 * A network between client and server, as slow as you like, on the loopback
 * interface.
 *
 *     wire PORT SERVER_PORT MICROSECONDS
 *
 * Every byte arrives half of the MICROSECONDS after it was sent, in each
 * direction.  Prints "ready", and a dot for each round trip: a question that
 * comes after an answer.
 */
#include <arpa/inet.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

/* What came in at once, on its way. */
typedef struct Parcel
{
	struct timespec arrives;
	size_t		length;
	char		bytes[4000];	/* a pipe takes 4096 bytes as a whole */
}			Parcel;

typedef struct Direction
{
	int			from;
	int			to;
	int			way[2];			/* the pipe with the parcels */
	bool		answers;
}			Direction;

static long delay;				/* ns, one way */
static atomic_bool answered = true;

static void *
take(void *argument)
{
	Direction  *direction = argument;
	Parcel		parcel;
	ssize_t		n;

	while ((n = read(direction->from, parcel.bytes, sizeof(parcel.bytes))) > 0)
	{
		if (atomic_exchange(&answered, direction->answers) &&
			!direction->answers && write(STDOUT_FILENO, ".", 1) < 0)
			break;
		clock_gettime(CLOCK_MONOTONIC, &parcel.arrives);
		parcel.arrives.tv_nsec += delay;
		parcel.arrives.tv_sec += parcel.arrives.tv_nsec / 1000000000;
		parcel.arrives.tv_nsec %= 1000000000;
		parcel.length = n;
		if (write(direction->way[1], &parcel, sizeof(parcel)) < 0)
			break;
	}
	close(direction->way[1]);
	return NULL;
}

static void *
bring(void *argument)
{
	Direction  *direction = argument;
	Parcel		parcel;

	while (read(direction->way[0], &parcel, sizeof(parcel)) == sizeof(parcel))
	{
		clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &parcel.arrives, NULL);
		if (write(direction->to, parcel.bytes, parcel.length) < 0)
			break;
	}
	shutdown(direction->to, SHUT_WR);
	return NULL;
}

static void
connect_them(int from, int to, bool answers)
{
	Direction  *direction = malloc(sizeof(Direction));
	pthread_t	thread;
	int			on = 1;

	*direction = (Direction)
	{
		.from = from,.to = to,.answers = answers
	};
	setsockopt(to, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
	if (pipe(direction->way) ||
		pthread_create(&thread, NULL, take, direction) ||
		pthread_create(&thread, NULL, bring, direction))
		exit(1);
}

int
main(int argc, char **argv)
{
	struct sockaddr_in here = {.sin_family = AF_INET};
	struct sockaddr_in server = {.sin_family = AF_INET};
	int			listener = socket(AF_INET, SOCK_STREAM, 0);
	int			on = 1;

	if (argc != 4)
		return 2;
	here.sin_port = htons(atoi(argv[1]));
	server.sin_port = htons(atoi(argv[2]));
	here.sin_addr.s_addr = server.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	delay = atol(argv[3]) * 1000 / 2;
	signal(SIGPIPE, SIG_IGN);
	prctl(PR_SET_TIMERSLACK, 1);	/* ns; 50 µs is the default */

	setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
	if (bind(listener, (struct sockaddr *) &here, sizeof(here)) ||
		listen(listener, 100))
	{
		perror(argv[1]);
		return 1;
	}
	puts("ready");
	fflush(stdout);
	for (;;)
	{
		int			client = accept(listener, NULL, NULL);
		int			backend = socket(AF_INET, SOCK_STREAM, 0);

		if (client < 0)
			continue;
		if (connect(backend, (struct sockaddr *) &server, sizeof(server)))
		{
			close(client);
			close(backend);
			continue;
		}
		connect_them(client, backend, false);
		connect_them(backend, client, true);
	}
}
