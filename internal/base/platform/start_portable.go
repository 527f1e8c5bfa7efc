//go:build !linux || portable

package platform

import (
	"fmt"
	"io"
	"os/exec"
	"sync"
	"syscall"
)

// watchdogScript emulates Linux's parent-death signal, so that children do not outlive weir on other systems.
//
// The script keeps a list of SIGNAL:PID entries. The input line "+ ENTRY" adds one, and "- ENTRY" removes it. The
// script's stdin reaches end of file when this process dies, however it dies. The script then sends the signals.
const watchdogScript = `trap '' HUP INT QUIT TERM
all=' '
while read -r op p; do
	case $op in
	+) all="$all$p " ;;
	-) all="${all%% $p *} ${all#* $p }" ;;
	esac
done
for p in $all; do kill -"${p%:*}" "${p#*:}"; done`

// watchdog is the single shell that runs watchdogScript for this process. It is launched just before the first child.
var watchdog struct {
	mu sync.Mutex // protects the fields below

	shell   *exec.Cmd
	stdin   io.Writer            // nil if no shell is running
	entries map[*exec.Cmd]string // the SIGNAL:PID entry of each child that has not been waited for
}

// startWithDeathSignal starts cmd, and has the watchdog send it sig when this process dies.
func startWithDeathSignal(cmd *exec.Cmd, sig syscall.Signal) error {
	watchdog.mu.Lock()
	// Send an empty line, so that the watchdog is running before the child starts. If this process crashes between starting
	// the child and registering it, the child is left running. This way, that gap is only as long as one write.
	err := sendToWatchdog("")
	watchdog.mu.Unlock()
	if err != nil {
		return fmt.Errorf("start the shell that ends it with this process: %v", err) // Not %w, so that callers do not mistake it for an error of cmd.
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	entry := fmt.Sprintf("%d:%d", sig, cmd.Process.Pid)
	watchdog.mu.Lock()
	defer watchdog.mu.Unlock()
	_ = sendToWatchdog("+ " + entry) // If this fails, the next shell gets the entry from watchdog.entries.
	watchdog.entries[cmd] = entry
	return nil
}

// cancelDeathSignal removes a child that has exited from the watchdog's list.
func cancelDeathSignal(cmd *exec.Cmd) {
	watchdog.mu.Lock()
	defer watchdog.mu.Unlock()
	if entry, ok := watchdog.entries[cmd]; ok {
		_ = sendToWatchdog("- " + entry) // If this fails, the next shell simply never gets the entry.
		delete(watchdog.entries, cmd)
	}
}

// sendToWatchdog writes a line to the watchdog shell. If there is no shell, or it has been killed, sendToWatchdog first
// starts a new one and sends it all entries. The caller holds watchdog.mu.
func sendToWatchdog(line string) error {
	if watchdog.stdin != nil {
		if _, err := fmt.Fprintln(watchdog.stdin, line); err == nil {
			return nil
		}
		_ = watchdog.shell.Wait() // The shell was killed; reap it.
		watchdog.stdin = nil
	}
	shell := &exec.Cmd{
		Path: "/bin/sh", Args: []string{"sh", "-c", watchdogScript, "weir-warden"}, Dir: "/", Env: []string{},
		SysProcAttr: &syscall.SysProcAttr{Setpgid: true}, // The shell must survive a kill of our process group.
	}
	in, err := shell.StdinPipe()
	if err == nil {
		err = shell.Start()
	}
	if err != nil {
		return err
	}
	if watchdog.entries == nil {
		watchdog.entries = make(map[*exec.Cmd]string)
	}
	watchdog.shell, watchdog.stdin = shell, in
	for _, entry := range watchdog.entries {
		fmt.Fprintln(in, "+", entry) // The final write below reports any error.
	}
	_, err = fmt.Fprintln(in, line)
	return err
}

// RaiseOOMScore does nothing here. On Linux, it makes a process a preferred victim of the out-of-memory killer, which
// other systems do not allow.
func RaiseOOMScore(int) {}
