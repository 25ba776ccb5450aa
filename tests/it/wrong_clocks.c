/* Puts the wall clock of a node a day ahead while the file AHEAD_WHILE exists. Loaded before the C library (LD_PRELOAD).
 *
 * libfaketime cannot do this: it allocates while jemalloc, which is starting, reads the clock, and both wait forever.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { DAY_S = 24 * 60 * 60 };

static int is_ahead(void) {
  const char *file = getenv("AHEAD_WHILE");
  int before = errno, exists = file && access(file, F_OK) == 0;
  errno = before;
  return exists;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
  if (syscall(SYS_clock_gettime, clock, now) != 0) return -1;
  if ((clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) && is_ahead()) now->tv_sec += DAY_S;
  return 0;
}
