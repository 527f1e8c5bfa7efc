//go:build !linux || portable

package platform

import (
	"fmt"
	"io"
	"os/exec"
	"sync"
	"syscall"
)

// wardenScript keeps a list of SIGNAL:PID, to which the line "+ ENTRY" adds and from which "- ENTRY" removes. Its input ends when the
// process that writes it has died, in whatever way. Then it sends the signals.
const wardenScript = `trap '' HUP INT QUIT TERM
all=' '
while read -r op p; do
	case $op in
	+) all="$all$p " ;;
	-) all="${all%% $p *} ${all#* $p }" ;;
	esac
done
for p in $all; do kill -"${p%:*}" "${p#*:}"; done`

// warden is the one shell that runs wardenScript for this process, from the first Start on.
var warden struct {
	mu sync.Mutex

	shell   *exec.Cmd
	in      io.Writer // nil: there is no shell
	entries map[*exec.Cmd]string
}

func start(cmd *exec.Cmd, sig syscall.Signal) error {
	warden.mu.Lock()
	err := tell("") // first, so that the process is unknown to the shell for one write only
	warden.mu.Unlock()
	if err != nil {
		return fmt.Errorf("start the shell that ends it with this process: %v", err) // not %w: the program is not at fault
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	entry := fmt.Sprintf("%d:%d", sig, cmd.Process.Pid)
	warden.mu.Lock()
	defer warden.mu.Unlock()
	_ = tell("+ " + entry) // the next shell learns it from entries
	warden.entries[cmd] = entry
	return nil
}

func forget(cmd *exec.Cmd) {
	warden.mu.Lock()
	defer warden.mu.Unlock()
	if entry, ok := warden.entries[cmd]; ok {
		_ = tell("- " + entry) // the next shell does not learn it
		delete(warden.entries, cmd)
	}
}

// tell writes a line to the shell. It starts one where there is none, or where it was killed. The caller has warden.mu.
func tell(line string) error {
	if warden.in != nil {
		if _, err := fmt.Fprintln(warden.in, line); err == nil {
			return nil
		}
		_ = warden.shell.Wait() // it was killed
		warden.in = nil
	}
	shell := &exec.Cmd{
		Path: "/bin/sh", Args: []string{"sh", "-c", wardenScript, "weir-warden"}, Dir: "/", Env: []string{},
		SysProcAttr: &syscall.SysProcAttr{Setpgid: true}, // it outlives a kill of our group
	}
	in, err := shell.StdinPipe()
	if err == nil {
		err = shell.Start()
	}
	if err != nil {
		return err
	}
	if warden.entries == nil {
		warden.entries = make(map[*exec.Cmd]string)
	}
	warden.shell, warden.in = shell, in
	for _, entry := range warden.entries {
		fmt.Fprintln(in, "+", entry) // the last write reports the error
	}
	_, err = fmt.Fprintln(in, line)
	return err
}

// RaiseOOMScore does nothing: only Linux lets a process say whom to kill when memory runs out.
func RaiseOOMScore(int) {}
