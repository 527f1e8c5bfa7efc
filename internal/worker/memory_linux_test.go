//go:build !portable

package worker

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

// When the node and its program together run out of memory, the program is killed and its record fails, even though the
// node uses more.
func TestOutOfMemory(t *testing.T) {
	tier.In(t, tier.E2E)
	const memory = "/sys/fs/cgroup/memory"
	if group := os.Getenv("WEIR_TEST_OOM"); group != "" {
		runMemoryHeavyNode(t, group)
		return
	}
	tier.Need(t, "python3")
	group := filepath.Join(memory, fmt.Sprintf("weir-test-%d", os.Getpid()))
	if err := os.Mkdir(group, 0o755); err != nil {
		t.Skipf("only root can make a memory cgroup (v1): %v", err)
	}
	defer func() {
		err := os.Remove(group)
		for began := time.Now(); errors.Is(err, unix.EBUSY) && time.Since(began) < time.Minute; err = os.Remove(group) {
			time.Sleep(10 * time.Millisecond) // the node's cleanup process exits after it, and there is no event to wait for
		}
		if err != nil {
			t.Error(err)
		}
	}()
	if err := os.WriteFile(filepath.Join(group, "memory.limit_in_bytes"), []byte(strconv.Itoa(200<<20)), 0); err != nil {
		t.Skipf("this kernel has no memory cgroup (v1): %v", err)
	}
	node := exec.Command(os.Args[0], "-test.run", "^TestOutOfMemory$", "-test.v")
	node.Env = append(os.Environ(), "WEIR_TEST_OOM="+group)
	out, err := node.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "handled: sh: killed by SIGKILL, perhaps for lack of memory") {
		t.Errorf("the node: %v\n%s", err, out)
	}
}

// runMemoryHeavyNode plays the node, and holds most of the cgroup's memory.
func runMemoryHeavyNode(t *testing.T, group string) {
	if err := os.WriteFile(filepath.Join(group, "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0); err != nil {
		t.Fatal(err)
	}
	ballast, err := unix.Mmap(-1, 0, 120<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_POPULATE)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(ballast) }()
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: `read x; test "$x" = bad || { echo ok; exit; }; sleep 0.1; exec ` + memoryHogScript})
	t.Log("handled:", p.HandleOne(ctx, workertest.Record("bad"), &workertest.Emitter{}))
	var em workertest.Emitter
	if err := p.HandleOne(ctx, workertest.Record("good"), &em); err != nil || workertest.Format(&em) != `"ok"` {
		t.Errorf("emitted %s, error %v", workertest.Format(&em), err)
	}
}
