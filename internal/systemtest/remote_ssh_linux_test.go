package systemtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/run/ssh"
	"weir/internal/tier"
)

// manyFiles is the number of input files where that number matters, and fewFiles is used elsewhere.
const manyFiles, fewFiles = 200, 12

// uppercaseScript prints its input in upper case. While the file "hold" exists, it starts a daemon, records the name of
// its host, and blocks.
const uppercaseScript = `#!/usr/bin/python3 -IS
import os, sys, time
lab, host = os.path.split(os.environ["HOME"])
if os.path.exists(lab + "/hold"):
    os.system("setsid sleep 1000 </dev/null >/dev/null 2>&1 &")
    open(lab + "/marks/" + host, "w").close()
while os.path.exists(lab + "/hold"):
    time.sleep(0.02)
sys.stdout.write((open(sys.argv[1]) if sys.argv[1:] else sys.stdin).read().upper())
`

const uppercasePipeline = `
pipeline: capitals
graph: in -> work -> out
roles:
  in:   {tap: {glob: 'in/*'}, records: file}
  work: {exec: [./capitals.py]}
  out:  {sink: {directory: out, name: '{stem}.out'}}
`

// newUppercaseLab returns a lab whose caller has the script, the pipeline and a few input files.
func newUppercaseLab(t *testing.T, weir string) *sshLab {
	l := newSSHLab(t, weir)
	l.write("capitals.py", uppercaseScript)
	l.write("weir.yaml", uppercasePipeline)
	l.writeInputFiles(fewFiles)
	return l
}

// writeInputFiles creates the given number of input files.
func (l *sshLab) writeInputFiles(files int) {
	for i := range files {
		l.write(fmt.Sprint("in/", i), fmt.Sprintln("file", i))
	}
}

// checkFiles checks that dir has the result for each input file, and nothing else.
func (l *sshLab) checkFiles(dir string, files int) {
	l.t.Helper()
	if all, _ := filepath.Glob(l.path("caller", dir, "[^.]*.*")); len(all) != files {
		l.t.Errorf("%d results, want %d", len(all), files)
	}
	for i := range files {
		if got, err := os.ReadFile(l.path("caller", dir, fmt.Sprint(i, ".out"))); string(got) != fmt.Sprintln("FILE", i) {
			l.t.Fatalf("result %d is %q: %v", i, got, err)
		}
	}
}

// startAndBlock starts the pipeline on hosts, and returns once one of them, busy, is blocked in the middle of a file.
func (l *sshLab) startAndBlock(hosts string) (cmd *exec.Cmd, busy string, stderr *strings.Builder) {
	l.t.Helper()
	l.sh(`cd "$LAB"; rm -rf caller/out marks/*; touch hold`)
	cmd, stderr = l.userCommand("exec weir run weir.yaml --on "+hosts), new(strings.Builder)
	cmd.Stderr = stderr
	if err := cmd.Start(); err != nil {
		l.t.Fatal(err)
	}
	var marks []os.DirEntry
	if !clitest.Eventually(func() bool { marks, _ = os.ReadDir(l.path("marks")); return len(marks) > 0 }) {
		_ = cmd.Process.Kill()
		l.t.Fatalf("no host runs the script: %v\n%s", cmd.Wait(), stderr)
	}
	return cmd, marks[0].Name(), stderr
}

// killNode kills the weir node on host.
func (l *sshLab) killNode(host string) {
	l.t.Helper()
	for pid, line := range l.processes(host) {
		if strings.HasSuffix(line, "/weir "+ssh.Subcommand+" ") && syscall.Kill(pid, syscall.SIGKILL) == nil {
			return
		}
	}
	l.t.Fatalf("host %s has no node: %v", host, l.processes(host))
}

// expectExit waits for cmd. It checks the exit code, that stderr has each message once, and that no process is left.
func (l *sshLab) expectExit(cmd *exec.Cmd, stderr fmt.Stringer, code int, messages ...string) {
	l.t.Helper()
	defer time.AfterFunc(clitest.WaitTimeout, func() { _ = cmd.Process.Kill() }).Stop()
	if _ = cmd.Wait(); cmd.ProcessState.ExitCode() != code {
		l.t.Errorf("%v, want exit code %d:\n%s", cmd.ProcessState, code, stderr)
	}
	for _, s := range messages {
		if strings.Count(stderr.String(), s) != 1 {
			l.t.Errorf("stderr does not have %q once:\n%s", s, stderr)
		}
	}
	l.awaitIdle("caller", "a", "b", "c")
}

// expectOutput runs command to completion and checks its stdout.
func (l *sshLab) expectOutput(command, want string, messages ...string) {
	l.t.Helper()
	l.sh(`rm -f "$LAB/hold"`)
	var stdout, stderr strings.Builder
	cmd := l.userCommand(command)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Start(); err != nil {
		l.t.Fatal(err)
	}
	if l.expectExit(cmd, &stderr, exitcode.OK, messages...); stdout.String() != want {
		l.t.Errorf("it prints %q, want %q", &stdout, want)
	}
}

// sshCases are the subtests of TestOn. Each gets its own lab.
var sshCases = map[string]func(l *sshLab){
	"a node is killed": func(l *sshLab) {
		l.writeInputFiles(manyFiles)
		cmd, busy, stderr := l.startAndBlock("a,b,c")
		l.killNode(busy)
		l.awaitIdle(busy)
		l.sh(`rm "$LAB/hold"`)
		l.expectExit(cmd, stderr, exitcode.OK, "host "+busy+" is lost")
		l.checkFiles("out", manyFiles)
	},
	"a lost host returns": func(l *sshLab) {
		l.writeInputFiles(manyFiles)
		cmd, busy, stderr := l.startAndBlock("a,b")
		if !clitest.Eventually(func() bool { marks, _ := os.ReadDir(l.path("marks")); return len(marks) == 2 }) {
			l.t.Error("only one host runs the script")
		}
		l.killNode(busy)
		l.awaitIdle(busy)
		l.sh(`rm "$LAB/marks/` + busy + `"`)
		if !clitest.Eventually(func() bool { _, err := os.Stat(l.path("marks", busy)); return err == nil }) {
			l.t.Errorf("host %s has not returned", busy)
		}
		l.sh(`rm "$LAB/hold"`)
		l.expectExit(cmd, stderr, exitcode.OK, "host "+busy+" is lost", "host "+busy+" has joined the run", "  host   a: ", "  host   b: ")
		l.checkFiles("out", manyFiles)
	},
	"a host has a number of cores, and a home": func(l *sshLab) {
		l.write("cores.py", "import os, sys\ndef describe(n): return os.environ['OMP_NUM_THREADS'] + sys.executable.replace(os.environ['HOME'], ' ~')\n")
		l.write("cores.yaml", `{pipeline: p, graph: in -> work -> out, roles: {in: {tap: stdin}, out: {sink: stdout},
  work: {function: 'cores.py:describe', cpus: 300, interpreter: ~/python}}}`)
		l.sh(`ln -s /usr/bin/python3 "$LAB/a/python"`)
		l.expectOutput(`echo 1 | weir run cores.yaml --on 300/a`, "\"300 ~/python\"\n")
	},
	"the run is ended": func(l *sshLab) {
		cmd, _, stderr := l.startAndBlock("a,b")
		_ = cmd.Process.Kill()
		l.expectExit(cmd, stderr, -1)

		cmd, _, stderr = l.startAndBlock("a")
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGINT)
		l.sh(`rm "$LAB/hold"`)
		if l.expectExit(cmd, stderr, exitcode.Interrupted); strings.Contains(stderr.String(), "is lost") {
			l.t.Errorf("Ctrl-C has ended the node before the run:\n%s", stderr)
		}

		cmd, _, stderr = l.startAndBlock("a")
		l.killNode("a")
		l.expectExit(cmd, stderr, exitcode.Unreachable, "no host of --on is left: host a is lost")
	},
	"hosts have only ssh": func(l *sshLab) {
		l.sh(`ip netns exec $NET-c nft 'add table inet t; add chain inet t in { type filter hook input priority 0; }; add rule inet t in meta l4proto udp drop'`)
		l.expectOutput(`seq 2 | weir pipe --each 1 --on c 'sed "s/$/ ${HOME##*/}/"'`, "1 c\n2 c\n")
		l.sh(`ip -n $NET-caller route add prohibit 10.77.0.2; ip -n $NET-b route add prohibit 10.77.0.9`)
		// The shuffle needs a path between the two hosts.
		l.expectOutput(`seq 100000 | weir mapreduce --on behind,c --key line --map cat --reduce cat | sort -u | wc -l`, "100000\n")
	},
	"UDP stops during the run": func(l *sshLab) {
		cmd, _, stderr := l.startAndBlock("a")
		l.sh(`ip netns exec $NET-a nft 'add table inet t; add chain inet t in { type filter hook input priority 0; }; add rule inet t in meta l4proto udp drop'
			rm "$LAB/hold"`)
		l.expectExit(cmd, stderr, exitcode.OK)
		l.checkFiles("out", fewFiles)
	},
	"hosts do not work": func(l *sshLab) {
		l.expectOutput(`seq 3 | weir pipe --each 1 --on user@a,down 'sed "s/$/ ${HOME##*/}/"'`, "1 a\n2 a\n3 a\n", "host down ", "Connection refused")
		l.expectOutput(`seq 100 | weir mapreduce --on a -j 2 --key line --reduce 'wc -l; echo ${HOME##*/}'`, "100\na\n")
	},
	"the caller has an address for each host": func(l *sshLab) {
		l.sh(`ip -n $NET-caller addr add 10.77.0.10/24 dev switch
			ip -n $NET-caller route add 10.77.0.2 dev switch src 10.77.0.10
			ip -n $NET-a route add prohibit 10.77.0.10
			ip -n $NET-b route add prohibit 10.77.0.9`)
		cmd, busy, stderr := l.startAndBlock("a,behind") // "behind" is b, reached through the jump host a.
		l.killNode(busy)
		l.sh(`rm "$LAB/hold"`)
		l.expectExit(cmd, stderr, exitcode.OK)
		l.checkFiles("out", fewFiles)
	},
}

// TestOn runs the subcommands that accept --on through a real ssh and sshd.
func TestOn(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
	weir, err := exec.LookPath("weir")
	if err != nil {
		t.Fatal(err)
	}
	for name, try := range sshCases {
		t.Run(name, func(t *testing.T) {
			parallelWithNodes(t, 3)
			try(newUppercaseLab(t, weir))
		})
	}
}

// TestOnWithPartitionedHost checks that a host that loses its network stops its node, and that the caller notices.
func TestOnWithPartitionedHost(t *testing.T) {
	tier.In(t, tier.Soak)
	l := newUppercaseLab(t, buildWeir(t))
	cmd, _, stderr := l.startAndBlock("a")
	l.sh(`ip -n $NET-caller link set to-a down`)
	onlySSHD := func() bool {
		for _, line := range l.processes("a") {
			if !strings.HasPrefix(line, "sshd") {
				return false
			}
		}
		return true
	}
	if !clitest.Eventually(onlySSHD) {
		t.Errorf("processes are left: %v", l.processes("a"))
	}
	l.sh(`ip -n $NET-caller link set to-a up`)
	l.expectExit(cmd, stderr, exitcode.Unreachable, "no host of --on is left: host a is lost")
}

// TestOnFigures measures the time to the first result, with and without copying the binary to the hosts. It also
// compares the entire run with GNU parallel.
func TestOnFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	tier.Need(t, "parallel", "rsync")
	l := newUppercaseLab(t, buildWeir(t))
	l.writeInputFiles(manyFiles)
	var took []time.Duration
	for _, caches := range []string{"empty", "filled"} {
		l.sh(`rm -rf "$LAB/caller/out"`)
		cmd, stderr, began := l.userCommand("exec weir run weir.yaml --on a,b,c"), new(strings.Builder), time.Now()
		cmd.Stderr = stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		clitest.Eventually(func() bool { out, _ := filepath.Glob(l.path("caller", "out", "[^.]*.out")); return len(out) > 0 })
		tier.AtMost(t, "the first result of --on, with "+caches+" caches", time.Since(began).Round(time.Millisecond), 3*time.Second)
		l.expectExit(cmd, stderr, exitcode.OK)
		took = append(took, time.Since(began).Round(time.Millisecond))
		l.checkFiles("out", manyFiles)
	}
	// With -M, parallel uses one connection per host, which is its fastest mode. It removes an empty directory on a host
	// even while it sends the next file there, so each directory gets a permanent file.
	l.sh(`cd "$LAB"; for m in a b c; do mkdir $m/in; touch $m/in/stays; done; chown 64123 */in`)
	startedAt := time.Now()
	if out, err := l.userCommand(`parallel --will-cite -M -S a,b,c --basefile capitals.py --trc {}.out './capitals.py {} >{}.out' ::: in/*`).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	parallel := time.Since(startedAt).Round(time.Millisecond)
	l.checkFiles("in", manyFiles)
	tier.AtMost(t, "200 files by --on, with empty caches, beside parallel -M -S --trc", took[0], parallel)
	tier.AtMost(t, "the same with filled caches", took[1], parallel)
}
