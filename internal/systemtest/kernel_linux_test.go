//go:build !portable

package systemtest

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
	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/tier"
	"weir/node/api"
)

// The tests in this file need Linux features: /proc, PID namespaces and tmpfs.

// TestNodeUsesOneUDPSocket checks that each node of a run has one UDP socket, and listens on no TCP port except that of
// --http.
func TestNodeUsesOneUDPSocket(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, nodesOfUp)
	r, _ := startUpRun(t, fmt.Sprintf(fourWorkerPipeline, generatorRole(1_000_000, 200)))
	st := r.awaitStatus("records at the sink", isDelivering)
	for _, n := range st.Nodes {
		udp, tcp := countSockets(t, n.PID)
		listening := 0
		if slices.ContainsFunc(n.Roles, func(r string) bool { return strings.HasSuffix(r, "/in") }) {
			listening = 1
		}
		if udp != 1 || tcp != listening {
			t.Errorf("node %s has %d UDP sockets and listens on %d TCP ports, want 1 and %d", n.ID, udp, tcp, listening)
		}
	}
	_ = r.cmd.Process.Signal(syscall.SIGINT)
	_ = r.cmd.Wait() // exits with 130
}

// countSockets counts the UDP sockets and the listening TCP sockets of a process.
func countSockets(t *testing.T, pid int) (udp, listening int) {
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
			return 0 // The kernel has no IPv6.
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
	const listen = "0A" // TCP_LISTEN in the kernel's tcp_states.h
	return count("udp", "") + count("udp6", ""), count("tcp", listen) + count("tcp6", listen)
}

const smallDiskPipeline = `
pipeline: narrow
graph: in -> work -> out
roles:
  in:   %s
  work: {exec: [cat], mode: line, nodes: 2}
  out:  {sink: {file: %s/out.txt}}
`

// TestDiskFull fills the disk of a sink. The run must wait and report why, continue within two seconds once there is
// space, and write each line exactly once.
func TestDiskFull(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	parallelWithNodes(t, nodesOfUp)
	if os.Getuid() != 0 {
		t.Skip("it mounts a file system of its own: root alone may")
	}
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=1m"); err != nil {
		t.Skip("no file system of its own:", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	r, dir := startUpRun(t, fmt.Sprintf(smallDiskPipeline, counterRole(1000), disk))
	r.awaitStatus("records at the sink", isDelivering)
	r.useSocket()
	filler := filepath.Join(disk, "stuffing")
	if err := os.WriteFile(filler, make([]byte, 2<<20), 0o600); err == nil {
		t.Fatal("a disk of 1 MiB took 2")
	}
	st := r.awaitStatus("the sink waits for space", func(st api.Status) bool {
		return st.Pipelines[0].State == "waiting" && strings.Contains(st.Pipelines[0].Reason, "no space left")
	})
	file, _ := strings.CutPrefix(st.Pipelines[0].Reason, "role out on out-1 tries again: write "+disk+"/")
	if file, ok := strings.CutSuffix(file, ": no space left on device: free some disk space, and the sink continues"); !ok || file != "out.txt" && file != ".out.txt.seen.new" {
		t.Errorf("it waits for %q, want for space for its file, or for what it remembers of it", st.Pipelines[0].Reason)
	}
	time.Sleep(2 * time.Second) // Let the retry backoff reach its maximum.
	st = r.awaitStatus("a status", func(api.Status) bool { return true })
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	before := st.Pipelines[0].RecordsOut
	r.awaitStatus("more records at the sink", func(st api.Status) bool { return st.Pipelines[0].RecordsOut > before })
	took := time.Since(start)
	n := stopCounter(t, dir)
	stats := r.waitForStats()
	lines, duplicates := countDistinctLines(t, filepath.Join(disk, "out.txt"))
	t.Logf("it went on %v after there was space; %d lines, %d twice", took, lines, duplicates)
	if lines != n || duplicates > 0 || stats.LinesOut != uint64(n) {
		t.Errorf("%d lines arrived, %d twice; %+v", lines, duplicates, stats)
	}
	tier.AtMost(t, "the first write with space", took, 2*time.Second)
}

// TestPID1ReapsOrphans checks that weir, as process 1 of a container, reaps the processes that programs leave behind.
func TestPID1ReapsOrphans(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "unshare")
	unshare := []string{"unshare", "--pid", "--fork", "--kill-child", "--mount-proc"}
	if exec.Command(unshare[0], append(unshare[1:], "true")...).Run() != nil {
		t.Skip("this kernel or container gives no pid namespace")
	}
	// For each record, the program leaves a background process behind and prints the current number of zombies.
	n := startNodeProcess(t, `cat >/dev/null; (sleep 0.01 >/dev/null 2>&1 &); cat /proc/[0-9]*/stat 2>/dev/null | grep -c ") Z " || true`, unshare...)
	lines := n.awaitLines(t, 60)
	few := func(line string) bool {
		zombies, err := strconv.Atoi(line)
		return err == nil && zombies <= 10
	}
	if !slices.ContainsFunc(lines[30:60], few) { // On a busy machine, reaping may lag briefly.
		t.Errorf("zombies after each record: %v", lines)
	}
	// A SIGTERM to process 1 must reach the node and drain it. Find that process, since unshare does not forward signals.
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

// TestSecretIsInNoEnvironment checks that the secret does not appear in /proc, where a program can read the initial
// environment of every process of its user.
func TestSecretIsInNoEnvironment(t *testing.T) {
	tier.In(t, tier.E2E)
	secret := strings.Repeat("0f", secretBytes)
	t.Setenv(secretEnv, secret)
	checkEnvirons := func(t *testing.T, processes int) {
		t.Helper()
		var found []string
		if !clitest.Eventually(func() bool {
			found = clitest.TaggedProcesses(os.Getenv(clitest.ProcessTagEnv))
			return len(found) >= processes
		}) {
			t.Fatalf("%d processes, want %d", len(found), processes)
		}
		for _, p := range found {
			pid, _, _ := strings.Cut(p, ":")
			env, err := os.ReadFile("/proc/" + pid + "/environ")
			if err == nil && bytes.Contains(env, []byte(secretEnv)) && !bytes.Contains(env, []byte("\x00"+secretEnv+"_FD=")) {
				t.Errorf("the secret is in the environment of %s", p)
			}
			if bytes.Contains(env, []byte(secret)) {
				t.Errorf("the secret is in the environment of %s", p)
			}
		}
	}
	n := startNodeProcess(t, hangingProgram)
	touch(t, filepath.Join(n.dir, "hang"))
	clitest.WaitForFile(t, filepath.Join(n.dir, "hangs"))
	checkEnvirons(t, 3) // the node, the shell and sleep
	waitForText(t, n.stderr, "with the same secret")
	n.signal(t, syscall.SIGQUIT)
	_ = n.cmd.Wait()

	up, _ := startSleepingUp(t)
	checkEnvirons(t, 7) // up, three nodes with roles, at least one voter, and programs
	if err := up.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = up.Wait()
	if err := clitest.AwaitTaggedExit(os.Getenv(clitest.ProcessTagEnv), clitest.WaitTimeout); err != nil {
		t.Error(err)
	}
}
