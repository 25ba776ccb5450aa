/* Adds CLOCK_SHIFT_S seconds, which may be negative, to the wall clock. Loaded before the C library (LD_PRELOAD).
 *
 * It must not allocate, because jemalloc reads the clock while it starts.
 */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
  if (syscall(SYS_clock_gettime, clock, now) != 0) return -1;
  const char *shift_s = getenv("CLOCK_SHIFT_S");
  if (shift_s && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += atoll(shift_s);
  return 0;
}
