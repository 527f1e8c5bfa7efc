//go:build cgo && linux

package gctune

// This file limits glibc's malloc to a single arena. In a cgo build, the state store allocates its cache with malloc.
// glibc gives each thread its own arena, and goroutines migrate between threads, so every arena would grow to hold much
// of the cache. The limit is set in a C constructor, because it must take effect before Go starts its threads.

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
