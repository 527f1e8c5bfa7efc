package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// containerArg makes the test binary the first process of a container. It then reads the container from stdin.
const containerArg = "be-a-container"

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == containerArg {
		fmt.Fprintln(os.Stderr, "start the container:", enterContainer())
		os.Exit(1)
	}
	m.Run()
}

// container is what a runtime needs to know. The process that reads it has new network, mount, PID and UTS namespaces.
type container struct {
	Hostname string
	Network  []string // commands for ip -batch
	Root     string   // becomes a read-only /
	Mounts   []mount
	User     int
	Group    int
	Groups   []int
	Dir      string
	Command  []string
	Env      []string
}

type mount struct {
	Source   string
	Target   string
	ReadOnly bool
}

// enterContainer executes the container's command, and returns only if that fails.
func enterContainer() error {
	runtime.LockOSThread() // prctl acts on a thread.
	var c container
	err := json.NewDecoder(os.Stdin).Decode(&c)
	if err != nil {
		return err
	}
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader(strings.Join(c.Network, "\n") + "\n")
	_, err = output(ip)
	if err != nil {
		return err
	}
	err = c.changeRoot()
	if err != nil {
		return err
	}
	err = errors.Join(
		unix.Sethostname([]byte(c.Hostname)),
		syscall.Setgroups(c.Groups),
		syscall.Setgid(c.Group),
		syscall.Setuid(c.User),
		unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
		unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0), // A change of user clears it.
		os.Chdir(c.Dir),
	)
	if err != nil {
		return err
	}
	err = syscall.Exec(c.Command[0], c.Command, c.Env)
	return fmt.Errorf("execute %s: %w", c.Command[0], err)
}

func (c *container) changeRoot() error {
	err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	if err != nil {
		return err
	}
	for _, m := range append([]mount{{c.Root, "/", true}}, c.Mounts...) {
		target := filepath.Join(c.Root, m.Target)
		err = unix.Mount(m.Source, target, "", unix.MS_BIND, "")
		if err == nil && m.ReadOnly {
			err = unix.Mount("", target, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "")
		}
		if err != nil {
			return fmt.Errorf("mount %s: %w", m.Target, err)
		}
	}
	err = unix.Mount("proc", filepath.Join(c.Root, "proc"), "proc", 0, "")
	if err != nil {
		return fmt.Errorf("mount /proc: %w", err)
	}
	return unix.Chroot(c.Root)
}

// makeMountPoints creates what the container's root lacks.
func (c *container) makeMountPoints(t *testing.T) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Join(c.Root, "proc"), 0o755))
	for _, m := range c.Mounts {
		source, err := os.Stat(m.Source)
		check(t, err)
		if source.IsDir() {
			check(t, os.MkdirAll(filepath.Join(c.Root, m.Target), 0o755))
		} else {
			check(t, tree{m.Target: nil}.write(c.Root))
		}
	}
}
