package tier

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"
)

// Starved nodes take each other for dead, so all tests on a machine share one budget of nodes, whatever their binary and
// whatever -p and -parallel say.
//
// The budget is a directory with one file for each node. A test holds a node by locking its file, and the kernel
// releases the lock however the process exits. Only the test that has locked the file "queue" collects nodes. Two tests
// therefore never wait for each other's halves, and small tests cannot keep overtaking a large one.

const (
	nodesPerCore = 10
	// nodePollInterval is how often the first test in the queue looks for free nodes.
	nodePollInterval = 50 * time.Millisecond
)

// ReserveNodes waits until the machine has capacity for n more nodes in real processes, and holds it until the test ends.
// A test that needs more than the entire budget runs alone.
//
// Call it once, after t.Parallel, and not in a test whose subtests are parallel or reserve nodes: a test that holds
// nodes must never wait for one that wants them.
func ReserveNodes(t testing.TB, n int) {
	t.Helper()
	// The path ignores TMPDIR, which differs among tests.
	budget := nodeBudget{dir: fmt.Sprint("/tmp/weir-test-nodes-", os.Getuid()), size: nodesPerCore * runtime.NumCPU()}
	release, err := budget.reserve(n)
	if err != nil {
		t.Fatalf("reserve %d nodes: %v", n, err)
	}
	t.Cleanup(release)
}

type nodeBudget struct {
	dir  string
	size int // in nodes
}

func (b nodeBudget) reserve(n int) (release func(), _ error) {
	if err := os.MkdirAll(b.dir, 0o700); err != nil {
		return nil, err
	}
	queue, err := b.lock("queue", syscall.LOCK_EX)
	if err != nil {
		return nil, err
	}
	defer queue.Close()

	var held []*os.File
	release = func() {
		for _, file := range held {
			file.Close()
		}
	}
	for ; ; time.Sleep(nodePollInterval) {
		for node := range b.size {
			if len(held) == min(n, b.size) {
				break
			}
			// A node that this test already holds is locked like any other.
			file, err := b.lock(strconv.Itoa(node), syscall.LOCK_EX|syscall.LOCK_NB)
			if err == nil {
				held = append(held, file)
			} else if err != syscall.EWOULDBLOCK {
				release()
				return nil, err
			}
		}
		if len(held) == min(n, b.size) {
			return release, nil
		}
	}
}

// lock opens a file of the budget, and calls flock(2) on it. Closing the file unlocks it.
func (b nodeBudget) lock(name string, how int) (*os.File, error) {
	file, err := os.OpenFile(filepath.Join(b.dir, name), os.O_RDONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	for err = syscall.EINTR; err == syscall.EINTR; {
		err = syscall.Flock(int(file.Fd()), how)
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}
