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
)

// Where the memory of node and program together runs out, the program dies, though the node has more of
// it, and its record fails.
func TestOutOfMemory(t *testing.T) {
	tier.In(t, tier.E2E)
	const memory = "/sys/fs/cgroup/memory"
	if group := os.Getenv("WEIR_TEST_OOM"); group != "" {
		outOfMemory(t, group)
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
			time.Sleep(10 * time.Millisecond) // the node's sweeper ends after it, and nothing announces that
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
	if err != nil || !strings.Contains(string(out), "handled: sh: killed by SIGKILL, perhaps for want of memory") {
		t.Errorf("the node: %v\n%s", err, out)
	}
}

// outOfMemory is the node: it holds most of the group's memory.
func outOfMemory(t *testing.T, group string) {
	if err := os.WriteFile(filepath.Join(group, "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0); err != nil {
		t.Fatal(err)
	}
	ballast, err := unix.Mmap(-1, 0, 120<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_POPULATE)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(ballast) }()
	p, ctx := start(t, Config{Sh: `read x; test "$x" = bad || { echo ok; exit; }; sleep 0.1; exec ` + eats})
	t.Log("handled:", p.handle(ctx, record("bad"), &fakeEmitter{}))
	var em fakeEmitter
	if err := p.handle(ctx, record("good"), &em); err != nil || bodies(&em) != `"ok"` {
		t.Errorf("emitted %s, error %v", bodies(&em), err)
	}
}
