/* Puts the wall clock of a node a day ahead. Loaded before the C library (LD_PRELOAD).
 *
 * libfaketime cannot do this: it allocates while jemalloc, which is starting, reads the clock, and both wait forever.
 */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { DAY_S = 24 * 60 * 60 };

int clock_gettime(clockid_t clock, struct timespec *now) {
  if (syscall(SYS_clock_gettime, clock, now) != 0) return -1;
  if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) now->tv_sec += DAY_S;
  return 0;
}
