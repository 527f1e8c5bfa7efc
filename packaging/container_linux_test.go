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

// containerArg makes the test binary act as the first process of a container. It then reads a containerSpec from
// stdin.
const containerArg = "be-a-container"

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == containerArg {
		fmt.Fprintln(os.Stderr, "start the container:", enterContainer())
		os.Exit(1)
	}
	m.Run()
}

// containerSpec describes a container for the minimal runtime in this file. The process that reads it already has new
// network, mount, PID and UTS namespaces.
type containerSpec struct {
	Hostname string
	Network  []string // commands for ip -batch
	Root     string   // mounted read-only as /
	Mounts   []bindMount
	User     int
	Group    int
	Groups   []int
	Dir      string
	Command  []string
	Env      []string
}

type bindMount struct {
	Source   string
	Target   string
	ReadOnly bool
}

// enterContainer executes the container's command, and returns only on failure.
func enterContainer() error {
	runtime.LockOSThread() // prctl applies to a single thread.
	var c containerSpec
	err := json.NewDecoder(os.Stdin).Decode(&c)
	if err != nil {
		return err
	}
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader(strings.Join(c.Network, "\n") + "\n")
	_, err = commandOutput(ip)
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
		unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0), // Changing the user clears this setting.
		os.Chdir(c.Dir),
	)
	if err != nil {
		return err
	}
	err = syscall.Exec(c.Command[0], c.Command, c.Env)
	return fmt.Errorf("execute %s: %w", c.Command[0], err)
}

func (c *containerSpec) changeRoot() error {
	err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	if err != nil {
		return err
	}
	for _, m := range append([]bindMount{{c.Root, "/", true}}, c.Mounts...) {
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

// makeMountPoints creates the mount points that are missing from the container's root.
func (c *containerSpec) makeMountPoints(t *testing.T) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Join(c.Root, "proc"), 0o755))
	for _, m := range c.Mounts {
		source, err := os.Stat(m.Source)
		must(t, err)
		if source.IsDir() {
			must(t, os.MkdirAll(filepath.Join(c.Root, m.Target), 0o755))
		} else {
			must(t, fileTree{m.Target: nil}.writeToDir(c.Root))
		}
	}
}
