package systemtest

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// twoProgramsPipeline copies each file twice. While the file "hold" exists, the second program blocks, and leaves a mark.
const twoProgramsPipeline = `
pipeline: p
graph: in -> first -> second -> out
record-max: 64KiB
roles:
  in:     {tap: {glob: 'in/*'}, records: file}
  first:  {sh: 'echo "$WEIR_HEADER_NAME" >>$SHARED/calls; cat', procs: 1}
  second:
    sh: |
      while [ -e $SHARED/hold ] && [ "$WEIR_HEADER_NAME" -ge 4 ]; do touch $SHARED/held; sleep 0.05; done
      if [ -e $SHARED/reject ] && [ "$WEIR_HEADER_NAME" -eq 2 ]; then exit 65; fi
      cp "$WEIR_INPUT" "$WEIR_OUTPUT"
    input: path
    output: files
    procs: 1
  out:    {sink: {directory: out}}
`

// isolatedNodes is a cluster on loopback in which each process sees only the directory of its own machine.
type isolatedNodes struct {
	t       *testing.T
	dir     string
	addr    string // of the voter, which runs no programs
	workers map[string]*exec.Cmd
}

var isolatedWorkers = []string{"a", "b", "c"}

// newIsolatedNodes creates input files of the given sizes, and starts the voter.
func newIsolatedNodes(t *testing.T, sizes ...int64) *isolatedNodes {
	if exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("this user or container may not create mount namespaces")
	}
	n := &isolatedNodes{t: t, dir: clitest.ShortTempDir(t), addr: servertest.FreeAddr(), workers: make(map[string]*exec.Cmd)}
	n.sh("mkdir -p a b c voter caller/in; umask 077; weir cluster secret >secret")
	n.must(os.WriteFile(n.path("caller/p.yaml"), []byte(twoProgramsPipeline), 0o600))
	for i, size := range sizes {
		f, err := os.Create(n.path(fmt.Sprintf("caller/in/%02d", i)))
		n.must(err)
		_, err = io.CopyN(f, rand.NewChaCha8([32]byte{byte(i)}), size)
		n.must(err)
		n.must(f.Close())
	}
	n.start("voter", "exec weir start --secret-file ../secret --id voter --voters 1 --listen "+n.addr)
	return n
}

func (n *isolatedNodes) path(name string) string { return filepath.Join(n.dir, name) }

func (n *isolatedNodes) must(err error) {
	n.t.Helper()
	if err != nil {
		out, _ := n.trySh("tail -n 20 *.log")
		n.t.Fatalf("%v\n%s", err, out)
	}
}

func (n *isolatedNodes) trySh(script string) (string, error) {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = n.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return string(out), err
}

func (n *isolatedNodes) sh(script string) {
	n.t.Helper()
	_, err := n.trySh(script)
	n.must(err)
}

// await waits until a script succeeds.
func (n *isolatedNodes) await(script string) {
	n.t.Helper()
	var err error
	clitest.Eventually(func() bool {
		time.Sleep(100 * time.Millisecond) // Poll less often, since each poll starts processes.
		_, err = n.trySh(script)
		return err == nil
	})
	n.must(err)
}

// start runs a script on a machine.
func (n *isolatedNodes) start(machine, script string) *exec.Cmd {
	const isolate = `for m in a b c caller; do [ $m = $0 ] || mount -t tmpfs hidden $m; done; exec >$0.log 2>&1; cd $0; `
	cmd := exec.Command("unshare", "--mount", "sh", "-ec", isolate+script, machine)
	cmd.Dir, cmd.Env = n.dir, append(os.Environ(), "XDG_CACHE_HOME="+n.path(machine+"/cache"), "XDG_RUNTIME_DIR="+n.path(machine),
		"SHARED="+n.dir, slowPathEnv)
	n.must(cmd.Start())
	n.t.Cleanup(func() { killAndWait(cmd) })
	return cmd
}

func killAndWait(cmd *exec.Cmd) {
	_ = cmd.Process.Kill() // The process may have exited already.
	_ = cmd.Wait()
}

// startWorkers runs the script prepare on each machine, starts its node, and waits until that has joined.
func (n *isolatedNodes) startWorkers(prepare string, machines ...string) {
	for _, machine := range machines {
		n.workers[machine] = n.start(machine, prepare+"\nexec weir start --secret-file ../secret --allow-exec --listen 127.0.0.1:0 --join "+n.addr)
	}
	for _, machine := range machines {
		n.await("XDG_RUNTIME_DIR=$PWD/" + machine + " weir status | grep -q leads")
	}
}

func (n *isolatedNodes) startRun(flags string) *exec.Cmd {
	return n.start("caller", "exec weir run p.yaml --secret-file ../secret --data-dir d --join "+n.addr+" "+flags)
}

// checkResult waits for a run, and checks that all files have arrived, and that no dead letter or scratch file is left.
func (n *isolatedNodes) checkResult(run *exec.Cmd) {
	n.t.Helper()
	defer time.AfterFunc(tier.Size(1, time.Duration(20))*clitest.WaitTimeout, func() { _ = run.Process.Kill() }).Stop()
	n.must(run.Wait())
	n.sh("diff -r caller/in caller/out; weir dead list --data-dir caller/d | grep 'no dead letters'")
	n.await(`! find . -path '*/ship/work/*' -o -path '*/dead-files/*' | grep .`)
}

func TestLargeFilesUnderFaults(t *testing.T) {
	tier.In(t, tier.E2E)
	sizes := append([]int64{0, 100}, slices.Repeat([]int64{2 << 20}, 10)...)
	t.Run("worker killed in a transfer", func(t *testing.T) {
		n := newIsolatedNodes(t, append(slices.Clone(sizes), 64<<20)...)
		n.startWorkers("", isolatedWorkers...)
		run, victim := n.startRun(""), ""
		// Only the last file makes a download grow beyond 2 MiB.
		if !clitest.Eventually(func() bool {
			downloads, _ := filepath.Glob(n.path("?/cache/weir/hosts/*/ship/work/*/download-*"))
			for _, path := range downloads {
				if info, err := os.Stat(path); err == nil && info.Size() > 2<<20 {
					victim = strings.TrimPrefix(path, n.dir+"/")[:1]
				}
			}
			return victim != ""
		}) {
			t.Fatal("no worker downloads the last file")
		}
		killAndWait(n.workers[victim])
		n.startWorkers("", victim) // deletes the scratch files
		n.checkResult(run)
	})
	t.Run("owner of outputs killed", func(t *testing.T) {
		n := newIsolatedNodes(t, sizes...)
		n.startWorkers("touch $SHARED/hold", isolatedWorkers...)
		run := n.startRun("")
		n.await("test $(wc -l <calls) -ge 9; ls ?/cache/weir/hosts/*/ship/work/*/*/stdout")
		killAndWait(n.workers["a"])
		killAndWait(n.workers["b"])
		n.startWorkers("rm -f $SHARED/hold", "a", "b")
		n.checkResult(run)
	})
	t.Run("caller killed, and a replay on other workers", func(t *testing.T) {
		n := newIsolatedNodes(t, sizes...)
		n.startWorkers("touch $SHARED/hold $SHARED/reject", "a")
		run := n.startRun("")
		n.await("test -e held")
		killAndWait(run)
		n.sh("rm hold")
		_ = n.startRun("").Wait() // The next line checks the outcome.
		n.sh("grep 'kept  *1 dead letter' caller.log; rm reject calls")
		n.must(n.workers["a"].Process.Signal(syscall.SIGTERM))
		n.must(n.workers["a"].Wait())
		n.startWorkers("", "b")
		n.checkResult(n.startRun("--replay-dead"))
		n.sh("! test -e calls")
	})
	t.Run("full disk", func(t *testing.T) {
		n := newIsolatedNodes(t, sizes...)
		n.startWorkers("mkdir cache; mount -t tmpfs -o size=3m small cache", "a")
		run := n.startRun("")
		n.await("grep 'scratch files of node .* is full' a.log")
		n.startWorkers("", "b")
		n.checkResult(run)
	})
}

// TestLargeFilesMemory sends 40 files of up to 2 GiB through two programs on three workers.
func TestLargeFilesMemory(t *testing.T) {
	tier.In(t, tier.Figures)
	sizes := []int64{0, 2 << 30}
	for i := range 38 {
		sizes = append(sizes, 1<<(i*28/37)+int64(i))
	}
	n := newIsolatedNodes(t, sizes...)
	n.sh("sed -i /record-max/d caller/p.yaml")
	n.startWorkers("", isolatedWorkers...)
	run := n.startRun("")
	n.checkResult(run)
	n.workers["caller"] = run
	for name, cmd := range n.workers {
		killAndWait(cmd)
		tier.AtMost(t, "MiB of RSS of node "+name, toMiB(int64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)<<10), 200)
	}
}
