/*
 * Preloaded before libfaketime: the calls in which a server waits, straight to
 * the kernel.
 *
 * libfaketime tells the true time for as long as a wait that it wraps lasts, to
 * signal handlers, too.  So a timeout of the server's would never be due; and
 * up to PostgreSQL 15 a signal handler starts the background workers, which
 * would live by the true time ever after.
 */
#define _GNU_SOURCE
#include <signal.h>
#include <sys/epoll.h>
#include <sys/select.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int
select(int nfds, fd_set *reads, fd_set *writes, fd_set *excepts,
	   struct timeval *timeout)
{
	struct timespec time = {0};

	if (timeout != NULL)
	{
		time.tv_sec = timeout->tv_sec;
		time.tv_nsec = timeout->tv_usec * 1000;
	}
	return syscall(SYS_pselect6, nfds, reads, writes, excepts,
				   timeout ? &time : NULL, NULL);
}

int
epoll_wait(int fd, struct epoll_event *events, int max, int timeout)
{
	return syscall(SYS_epoll_pwait, fd, events, max, timeout, NULL, _NSIG / 8);
}

int
nanosleep(const struct timespec *wanted, struct timespec *left)
{
	return syscall(SYS_nanosleep, wanted, left);
}
