//go:build linux && !portable

package platform

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// ProcessTree and the cleanup script must find the same process. They must ignore the processes of another weir node,
// and a process that has the marker only in the value of a variable.
func TestOnlyOwnMarkerIsFound(t *testing.T) {
	ours, other := markerEnvVar+"=1", fmt.Sprintf("WEIR_FAMILY_%d=1", instanceToken+1)
	var pids []int
	for _, env := range [][]string{{other, ours}, {other}, {"SEEN=" + ours}, {"NOT_" + ours}, {}} {
		cat := exec.Command("cat")
		cat.Env = env
		in, _ := cat.StdinPipe()
		out, _ := cat.StdoutPipe()
		if err := cat.Start(); err != nil {
			t.Fatal(err)
		}
		defer cat.Wait()
		defer in.Close()
		fmt.Fprintln(in)
		if _, err := out.Read(make([]byte, 1)); err != nil { // Once cat echoes, it has called exec and has its environment.
			t.Fatal(err)
		}
		pids = append(pids, cat.Process.Pid)
	}
	if found := new(ProcessTree).listProcesses(); len(found) == 0 || slices.ContainsFunc(found, func(p processInfo) bool { return p.pid != pids[0] }) {
		t.Errorf("of %v the node finds %v, want the first", pids, found)
	}
	shell := exec.Command("sh", "-c", listMarkedScript)
	shell.Env = []string{"LC_ALL=C", "PATH=" + os.Getenv("PATH"), fmt.Sprint("token=", instanceToken)}
	if out, err := shell.Output(); strings.TrimSpace(string(out)) != strconv.Itoa(pids[0]) {
		t.Errorf("of %v the sweeper finds %q, %v, want the first", pids, out, err)
	}
}
