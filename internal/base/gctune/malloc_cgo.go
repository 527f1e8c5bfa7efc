//go:build cgo && linux

package gctune

// With cgo, the store takes its cache from malloc. glibc gives each thread an arena, and goroutines wander between threads, so each
// arena would grow to hold much of the cache. The limit must be set before Go starts its threads.

/*
#include <malloc.h>
#include <stdlib.h>

__attribute__((constructor)) static void share_arena(void) {
#ifdef M_ARENA_MAX
	if (!getenv("MALLOC_ARENA_MAX")) {
		mallopt(M_ARENA_MAX, 1);
	}
#endif
}
*/
import "C"
