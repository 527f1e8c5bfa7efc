package platform

import (
	"os"
	"runtime"
	"sync"
	"sync/atomic"
)

// spareProcs covers the two syncs that a file sink makes at once.
const spareProcs = 2

var spare atomic.Int32

// Workers is how many goroutines should compute at once.
func Workers() int { return max(runtime.GOMAXPROCS(0)-int(spare.Load()), 1) }

// AddSpareProcs raises GOMAXPROCS but not Workers, unless the user has set it. A goroutine keeps its processor for the first part
// of a blocking system call, so on a small machine each fsync would leave the cores idle.
var AddSpareProcs = sync.OnceFunc(func() {
	if os.Getenv("GOMAXPROCS") == "" {
		spare.Store(spareProcs)
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + spareProcs)
	}
})
