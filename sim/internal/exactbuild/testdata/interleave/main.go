// Command interleave prints one line for each seed in its arguments. The line has a hash for each source of randomness
// that the edited runtime must control.
package main

import (
	"context"
	crypto "crypto/rand"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/exact"
)

var garbage []byte

func main() {
	if _, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_DGRAM, 0); err == nil {
		panic("a socket was created")
	}
	for _, seed := range os.Args[1:] {
		exact.Seed(uint64(crc32.ChecksumIEEE([]byte(seed))))
		synctest.Test(new(testing.T), func(*testing.T) { fmt.Println(interleave()) })
	}
}

func interleave() map[string]uint32 {
	var mu sync.Mutex
	hashes := make(map[string]uint32)
	record := func(source string, value any) {
		mu.Lock()
		defer mu.Unlock()
		runtime.Gosched()
		garbage = make([]byte, 64<<10)
		hashes[source] = crc32.Update(hashes[source], crc32.IEEETable, fmt.Append(nil, value))
	}
	parent, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var group sync.WaitGroup
	names := make(map[string]bool)
	for i := range 100 {
		names[fmt.Sprint(i)] = true
		group.Go(func() {
			ctx, cancel := context.WithCancel(parent)
			defer cancel()
			record("start", i)
			time.Sleep(time.Second)
			record("timer", i)
			<-ctx.Done()
			record("cancel", i)
			select {
			case <-ctx.Done():
				record("select", 0)
			case <-parent.Done():
				record("select", 1)
			}
		})
	}
	group.Wait()
	for range 10 {
		time.Sleep(time.Second)
		for name := range names {
			record("map", name)
		}
	}
	record("math", rand.Int())
	record("crypto", crypto.Text())
	return hashes
}
