//go:build !portable

package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/base/platform"
	"weir/internal/exitcode"
	"weir/internal/tier"
	"weir/node/api"
)

// These tests need what only Linux has: /proc, pid namespaces, and a tmpfs.

// TestOneSocket looks at the sockets of the nodes of a run: each has one UDP socket and listens
// on no TCP port but that of --http.
func TestOneSocket(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	r, _ := upWhile(t, fmt.Sprintf(fourWorkers, generator(1_000_000, 200)))
	st := r.until("records at the sink", allServed)
	for _, n := range st.Nodes {
		udp, tcp := sockets(t, n.PID)
		listening := 0
		if slices.ContainsFunc(n.Roles, func(r string) bool { return strings.HasSuffix(r, "/in") }) {
			listening = 1
		}
		if udp != 1 || tcp != listening {
			t.Errorf("node %s has %d UDP sockets and listens on %d TCP ports, want 1 and %d", n.ID, udp, tcp, listening)
		}
	}
	_ = r.cmd.Process.Signal(syscall.SIGINT)
	_ = r.cmd.Wait() // 130
}

// sockets counts a process' UDP sockets and listening TCP ports.
func sockets(t *testing.T, pid int) (udp, listening int) {
	t.Helper()
	inodes := make(map[string]bool)
	fds, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	if err != nil || len(fds) == 0 {
		t.Fatalf("no open files of process %d: %v", pid, err)
	}
	for _, fd := range fds {
		to, _ := os.Readlink(fd)
		if inode, ok := strings.CutPrefix(to, "socket:["); ok {
			inodes[strings.TrimSuffix(inode, "]")] = true
		}
	}
	count := func(table string, state string) (n int) {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/%s", pid, table))
		if errors.Is(err, os.ErrNotExist) {
			return 0 // a kernel without IPv6
		}
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(b)) {
			f := strings.Fields(line)
			if len(f) > 9 && inodes[f[9]] && (state == "" || f[3] == state) {
				n++
			}
		}
		return n
	}
	const listen = "0A" // TCP_LISTEN of the kernel's tcp_states.h
	return count("udp", "") + count("udp6", ""), count("tcp", listen) + count("tcp6", listen)
}

const narrow = `
pipeline: narrow
graph: in -> work -> out
roles:
  in:   %s
  work: {exec: [cat], mode: line, nodes: 2}
  out:  {sink: {file: %s/out.txt}}
`

// TestDiskFull fills the disk of a sink: the run waits, says for what, and goes on within two seconds
// of there being space; each line is there once.
func TestDiskFull(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	sideBySide(t)
	if os.Getuid() != 0 {
		t.Skip("it mounts a file system of its own: root alone may")
	}
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=1m"); err != nil {
		t.Skip("no file system of its own:", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	r, dir := upWhile(t, fmt.Sprintf(narrow, counter(1000), disk))
	r.until("records at the sink", allServed)
	stuffing := filepath.Join(disk, "stuffing")
	if err := os.WriteFile(stuffing, make([]byte, 2<<20), 0o600); err == nil {
		t.Fatal("a disk of 1 MiB took 2")
	}
	st := r.until("the sink waits for space", func(st api.Status) bool {
		return st.Pipelines[0].State == "waiting" && strings.Contains(st.Pipelines[0].Reason, "no space left")
	})
	file, _ := strings.CutPrefix(st.Pipelines[0].Reason, "role out on out-1 tries again: write "+disk+"/")
	if file, ok := strings.CutSuffix(file, ": no space left on device: make room there, and the sink goes on"); !ok || file != "out.txt" && file != ".out.txt.seen.new" {
		t.Errorf("it waits for %q, want for space for its file, or for what it remembers of it", st.Pipelines[0].Reason)
	}
	time.Sleep(2 * time.Second) // so that the pauses are as long as they get
	st = r.until("a status", func(api.Status) bool { return true })
	if err := os.Remove(stuffing); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	before := st.Pipelines[0].RecordsOut
	r.until("more records at the sink", func(st api.Status) bool { return st.Pipelines[0].RecordsOut > before })
	took := time.Since(start)
	n := endCounter(t, dir)
	f := r.end()
	lines, again := linesOf(t, filepath.Join(disk, "out.txt"))
	t.Logf("it went on %v after there was space; %d lines, %d twice", took, lines, again)
	if lines != n || again > 0 || f.LinesOut != uint64(n) {
		t.Errorf("%d lines arrived, %d twice; %+v", lines, again, f)
	}
	tier.AtMost(t, "the first write with space", took, 2*time.Second)
}

// As process 1 of a container weir waits for the processes that programs leave behind.
func TestFirstProcessReaps(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "unshare")
	first := []string{"unshare", "--pid", "--fork", "--kill-child", "--mount-proc"}
	if exec.Command(first[0], append(first[1:], "true")...).Run() != nil {
		t.Skip("this kernel or container gives no pid namespace")
	}
	// Each record leaves a process in the background, and becomes the number of zombies that are there.
	n := startNode(t, `cat >/dev/null; (sleep 0.01 >/dev/null 2>&1 &); cat /proc/[0-9]*/stat 2>/dev/null | grep -c ") Z " || true`, first...)
	lines := n.awaitLines(t, 60)
	few := func(line string) bool {
		zombies, err := strconv.Atoi(line)
		return err == nil && zombies <= 10
	}
	if !slices.ContainsFunc(lines[30:60], few) { // on a busy machine the node may be late for a moment
		t.Errorf("zombies after each record: %v", lines)
	}
	// Its SIGTERM reaches the node, which drains. unshare does not hand signals on.
	var inner int
	for pid, parent := range platform.ParentPIDs() {
		if parent == n.cmd.Process.Pid {
			inner = pid
		}
	}
	if err := syscall.Kill(inner, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := n.cmd.Wait(); n.cmd.ProcessState.ExitCode() != exitcode.OK {
		t.Error(err)
	}
}

// Nobody finds the secret in /proc: a program may read the environment that any process of its user was started with.
func TestSecretIsInNoEnvironment(t *testing.T) {
	tier.In(t, tier.E2E)
	secret := strings.Repeat("0f", secretBytes)
	t.Setenv(secretEnv, secret)
	look := func(t *testing.T, processes int) {
		t.Helper()
		var found []string
		if !eventually(func() bool { found = marked(os.Getenv(markEnv)); return len(found) >= processes }) {
			t.Fatalf("%d processes, want %d", len(found), processes)
		}
		for _, p := range found {
			pid, _, _ := strings.Cut(p, ":")
			env, err := os.ReadFile("/proc/" + pid + "/environ")
			if err == nil && bytes.Contains(env, []byte(secretEnv)) && !bytes.Contains(env, []byte("\x00"+secretFDEnv+"=")) {
				t.Errorf("the secret is in the environment of %s", p)
			}
			if bytes.Contains(env, []byte(secret)) {
				t.Errorf("the secret is in the environment of %s", p)
			}
		}
	}
	n := startNode(t, hanging)
	touch(t, filepath.Join(n.dir, "hang"))
	waitForFile(t, filepath.Join(n.dir, "hangs"))
	look(t, 3) // the node, the shell, sleep
	waitForText(t, n.stderr, "with the same secret")
	n.signal(t, syscall.SIGHUP)
	_ = n.cmd.Wait()

	up, _ := startUp(t)
	look(t, 7) // up, three nodes with roles and a voter or more, programs
	if err := up.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = up.Wait()
	if err := awaitNone(os.Getenv(markEnv), patience); err != nil {
		t.Error(err)
	}
}
