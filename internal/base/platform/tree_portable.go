//go:build !linux || portable

package platform

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
)

// markedScript prints the processes with a mark of $token. The brackets keep grep from finding itself.
const markedScript = `ps axeww -o pid= -o command= | grep " WEIR_FAMILY_$token[=]" | while read -r pid rest; do echo "$pid"; done`

// mark does nothing: only Linux lets a process set the limits of another.
func (*ProcessTree) mark() {}

func seesProcesses() bool { return true }

// suspects lists the living processes of this machine; none where ps fails. With e, ps shows the environment behind the command.
func (f *ProcessTree) suspects() (all []suspect) {
	ps := &exec.Cmd{Path: "/bin/ps", Args: []string{"ps", "axeww"}, Env: []string{"LC_ALL=C"}}
	ps.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C does not end it
	for _, column := range []string{"pid", "ppid", "pgid", "state", "command"} {
		ps.Args = append(ps.Args, "-o", column+"=")
	}
	out, _ := ps.Output()
	for line := range strings.Lines(string(out)) {
		var p suspect
		var state, value string
		if _, err := fmt.Sscan(line, &p.pid, &p.parent, &p.group, &state); err != nil || state[0] == 'Z' {
			continue
		}
		if _, rest, has := strings.Cut(line, " "+markName+"="); has {
			_, _ = fmt.Sscan(rest, &value) // else it is no number of a tree
			p.marked = f.hasMark(value)
		}
		all = append(all, p)
	}
	return all
}
