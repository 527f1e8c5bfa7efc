//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"weir/internal/base/wait"
	"weir/internal/cli/benchharness"
)

// The tools weirRelayed and weirSSH give the sender an address to which the receiver has no route. A third node, in the
// sender's namespace, relays between them. With weirSSH, the receiver reaches that node only through an ssh session, as
// a host of --on reaches the hub.

const (
	// unroutedHost is an address in the sender's namespace that the receiver cannot reach.
	unroutedHost = "10.78.0.1"
	sshdProgram  = "/usr/sbin/sshd"
	// sshLoginTimeout bounds the start of sshd and the login.
	sshLoginTimeout = 20 * time.Second
)

// startIndirect launches the sender, the relay and the receiver. Each joins the previous one.
func (tp *toolProcesses) startIndirect(ctx context.Context, b benchRunner, cfg childConfig, e networkEndpoints) (err error) {
	relayHost := e.hosts[0]
	var relayEnd, receiverEnd *benchharness.Tunnel
	if tp.tool == weirSSH {
		relayHost = unroutedHost
		if relayEnd, receiverEnd, err = tp.startSSH(ctx, b.scratchDir, e); err != nil {
			return err
		}
	}
	start := func(namespace string, index int, host string, tunnel *benchharness.Tunnel) (*childProcess, error) {
		child, err := startProcess(ctx, namespace, b.weirPath, benchharness.ChildSubcommand)
		if err != nil {
			return nil, err
		}
		tp.all = append(tp.all, child)
		cfg.Index, cfg.Host, cfg.Tunnel = index, host, tunnel
		resp, err := child.roundTrip(cfg)
		cfg.Join = resp.Addr
		return child, err
	}
	if tp.sender, err = start(e.namespaces[0], 0, unroutedHost, nil); err != nil {
		return err
	}
	if _, err = start(e.namespaces[0], benchharness.RelayIndex, relayHost, relayEnd); err != nil {
		return err
	}
	tp.receiver, err = start(e.namespaces[1], 1, e.hosts[1], receiverEnd)
	return err
}

// sshdScript runs an sshd for one session, with its own /run. Its argument is a directory that has the key.
const sshdScript = `mount -t tmpfs -o mode=755 run /run && mkdir /run/sshd &&
exec ` + sshdProgram + ` -D -f /dev/null -E "$0/log" -h "$0/key" -o "AuthorizedKeysFile=$0/key.pub" -o StrictModes=no -o PidFile=none`

// startSSH opens an ssh session between the namespaces, and returns the stdin and stdout of its two ends. The remote
// command only holds those open, for as long as the client lives.
func (tp *toolProcesses) startSSH(ctx context.Context, scratch string, e networkEndpoints) (local, remote *benchharness.Tunnel, err error) {
	dir, err := os.MkdirTemp(scratch, "ssh")
	if err != nil {
		return nil, nil, err
	}
	key, pidFile := filepath.Join(dir, "key"), filepath.Join(dir, "pid")
	if err := exec.CommandContext(ctx, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).Run(); err != nil {
		return nil, nil, fmt.Errorf("ssh-keygen: %w", err)
	}
	server, err := startProcess(ctx, e.namespaces[1], "sh", "-c", sshdScript, dir)
	if err != nil {
		return nil, nil, err
	}
	tp.all = append(tp.all, server)
	client, err := startProcess(ctx, e.namespaces[0], "ssh", "-T", "-F", "/dev/null", "-i", key, "-o", "BatchMode=yes",
		"-o", "IdentitiesOnly=yes", "-o", "ConnectionAttempts=10", "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null",
		e.hosts[1], fmt.Sprintf("echo $$ >'%s'; while kill -0 $PPID; do sleep 1; done", pidFile))
	if err != nil {
		return nil, nil, err
	}
	tp.all = append(tp.all, client)
	ctx, cancel := context.WithTimeout(ctx, sshLoginTimeout)
	defer cancel()
	pipeOf := func(pid, fd int) string { return fmt.Sprintf("/proc/%d/fd/%d", pid, fd) }
	for wait.Sleep(ctx, 20*time.Millisecond) == nil {
		text, _ := os.ReadFile(pidFile) // The file appears after the login.
		var shell int
		if _, err := fmt.Sscanln(string(text), &shell); err == nil {
			self := os.Getpid()
			local = &benchharness.Tunnel{In: pipeOf(self, descriptorOf(client.Stdout)), Out: pipeOf(self, descriptorOf(client.Stdin))}
			return local, &benchharness.Tunnel{In: pipeOf(shell, 0), Out: pipeOf(shell, 1)}, nil
		}
	}
	return nil, nil, errors.New("ssh has not logged in")
}

// descriptorOf returns the file descriptor of a pipe from os/exec.
func descriptorOf(pipe any) int { return int(pipe.(*os.File).Fd()) }
