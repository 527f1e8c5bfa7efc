//go:build !linux || portable

package platform

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// listMarkedScript prints the PIDs of the programs that this weir process has started, and of their descendants. Each
// program and its descendants form a ProcessTree, and inherit a marker: an environment variable whose value is the
// tree's ID. The variable's name contains $token, a random number that identifies this weir process. The brackets keep
// grep from matching its own command line.
const listMarkedScript = `ps axeww -o pid= -o command= | grep " WEIR_FAMILY_$token[=]" | while read -r pid rest; do echo "$pid"; done`

// setRlimitMarker does nothing here. Its Linux version marks the tree in a second way, by giving the program a resource
// limit with a recognizable value. Only Linux lets a process set the limits of another.
func (*ProcessTree) setRlimitMarker() {}

func canListProcesses() bool { return true }

// candidates returns the processes that may belong to the tree, which here means all live processes on this machine. It
// flags those that carry the tree's marker, and returns nil if ps fails. The option e makes ps print the environment
// after the command.
func (t *ProcessTree) candidates() (all []processInfo) {
	ps := &exec.Cmd{Path: "/bin/ps", Args: []string{"ps", "axeww"}, Env: []string{"LC_ALL=C"}}
	ps.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // In its own process group, ps is not killed by Ctrl-C.
	for _, column := range []string{"pid", "ppid", "pgid", "state", "time", "command"} {
		ps.Args = append(ps.Args, "-o", column+"=")
	}
	out, _ := ps.Output()
	for line := range strings.Lines(string(out)) {
		var p processInfo
		var state, cpuTime, value string
		if _, err := fmt.Sscan(line, &p.pid, &p.parent, &p.group, &state, &cpuTime); err != nil || state[0] == 'Z' {
			continue
		}
		for field := range strings.SplitSeq(cpuTime, ":") { // [hours:]minutes:seconds
			part, _ := time.ParseDuration(field + "s")
			p.cpuTime = 60*p.cpuTime + part
		}
		if _, rest, found := strings.Cut(line, " "+markerEnvVar+"="); found {
			_, _ = fmt.Sscan(rest, &value) // On failure value stays empty, which is not a tree ID.
			p.hasMarker = t.matchesMarker(value)
		}
		all = append(all, p)
	}
	return all
}
