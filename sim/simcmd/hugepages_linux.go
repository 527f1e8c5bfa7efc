//go:build linux && !portable

package simcmd

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// hugePageHeapBytes is roughly the heap size of the simulator's default scenario.
const hugePageHeapBytes = 256 << 20

// useHugePages requests transparent huge pages for the addresses into which the heap will grow next. A simulation
// switches between thousands of goroutines, and takes about 10% less time with huge pages. The function allocates a
// slice, advises the kernel about it and frees it again; the advice stays attached to the addresses.
func useHugePages() {
	_ = unix.Madvise(make([]byte, hugePageHeapBytes), unix.MADV_HUGEPAGE) // On failure, small pages work too.
	runtime.GC()
}
