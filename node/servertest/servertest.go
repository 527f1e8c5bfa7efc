// Package servertest, which programs that use weir do not need, runs servers of others for tests: Redis, Postgres, MinIO and two mocks of
// Kafka, on loopback, in a directory under the temporary one. Only tests and benchmarks import it. A server ends with its test, or with the
// test's process. The waits are polled: these servers tell nobody.
package servertest

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redis/rueidis"

	"weir/internal/base/platform"
)

// T is what a server needs of a *testing.T.
type T interface {
	Helper()
	Cleanup(func())
	Fatal(...any)
	Skip(...any)
}

// Server is a server that a test may stop, kill and start again, at the same address with the same
// data. One goroutine uses it.
type Server struct {
	Addr string // host:port
	Dir  string // its data, and what it logs

	t      T
	argv   []string
	env    []string // nil: the test's own
	stdin  io.Reader
	cred   *syscall.Credential // nil: the test's own
	ready  func() bool
	cmd    *exec.Cmd // nil: not running
	frozen bool
}

// readyWithin is how long a server may take until it answers: Postgres after a kill -9 waits for
// its children to end and reads its log, on a machine that does other work.
const readyWithin = 30 * time.Second

// missing is tier.Missing for a T: it fails where the variable CI is set, and skips elsewhere.
func missing(t T, server string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatal(server + " is not installed")
	}
	t.Skip(server + " is not installed")
}

// installed returns the path of a server's program.
func installed(t T, program string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		missing(t, program)
	}
	return path
}

func must(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Redis starts a redis-server that writes each command to its disk before it answers.
func Redis(t T, args ...string) *Server {
	t.Helper()
	path := installed(t, "redis-server")
	s := newServer(t)
	_, port, _ := net.SplitHostPort(s.Addr)
	s.argv = append([]string{path, "--port", port, "--bind", "127.0.0.1", "--dir", s.Dir,
		"--appendonly", "yes", "--appendfsync", "always", "--save", ""}, args...)
	s.ready = s.listens
	s.Start()
	return s
}

// RedisClient is a client of its own for a test, by which it sees what is in a Redis.
func RedisClient(t T, url string) rueidis.Client {
	t.Helper()
	opt, err := rueidis.ParseURL(url)
	must(t, err)
	opt.ForceSingleClient, opt.DisableCache = true, true
	c, err := rueidis.NewClient(opt)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// PostgresPassword is that of the user weir of a Postgres.
const PostgresPassword = "pa55word"

// Postgres starts a Postgres with the database postgres, whose owner is the user weir.
func Postgres(t T) *Server {
	t.Helper()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // where Debian has it
	if len(found) == 0 {
		missing(t, "postgresql")
	}
	bin := filepath.Dir(found[len(found)-1])
	s := newServer(t)
	if os.Getuid() == 0 { // it refuses to run so
		s.giveTo(t, "postgres")
	}
	password, data := filepath.Join(s.Dir, "password"), filepath.Join(s.Dir, "data")
	must(t, os.WriteFile(password, []byte(PostgresPassword), 0o644))
	cmd := s.command(filepath.Join(bin, "initdb"), "-D", data, "-U", "weir", "-A", "scram-sha-256",
		"--pwfile", password, "-E", "UTF8", "--locale", "C", "--no-sync")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatal("initdb: ", err, ": ", string(out))
	}
	_, port, _ := net.SplitHostPort(s.Addr)
	s.argv = []string{filepath.Join(bin, "postgres"), "-D", data, "-p", port, "-k", s.Dir,
		"-c", "listen_addresses=127.0.0.1", "-c", "fsync=on", "-c", "synchronous_commit=on", "-c", "shared_buffers=16MB"}
	s.ready = func() bool {
		return exec.Command(filepath.Join(bin, "pg_isready"), "-q", "-h", "127.0.0.1", "-p", port).Run() == nil
	}
	s.Start()
	return s
}

// URL is the address of a Postgres with its user, or of a Redis.
func (s *Server) URL() string {
	if strings.HasSuffix(s.argv[0], "postgres") {
		return "postgres://weir:" + PostgresPassword + "@" + s.Addr + "/postgres"
	}
	return "redis://" + s.Addr
}

// FreeAddr draws from portCount ports that begin at portFirst, and the next portCount ports are their locks.
// All of them are below the ports that a kernel assigns by itself.
const (
	portFirst = 10000
	portCount = 10000
)

// portLocks has the socket that locks each drawn port, so that the garbage collector does not close it.
var portLocks sync.Map

// FreeAddr returns an address of loopback on which nobody listens, by TCP or UDP. Until this process ends, no other
// call returns that address, here or in another process. So a test may use it late, or restart a server on it.
func FreeAddr() string {
	if runtime.GOOS == "linux" { // elsewhere package net takes this lock itself
		syscall.ForkLock.RLock() // a child that is forked meanwhile would keep the port until its exec
		defer syscall.ForkLock.RUnlock()
	}
	for {
		port := portFirst + rand.IntN(portCount)
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
		if !lockPort(port) {
			continue
		}
		stream, err := net.Listen("tcp", addr)
		if err != nil {
			continue
		}
		packets, err := net.ListenPacket("udp", addr)
		_ = stream.Close()
		if err == nil {
			_ = packets.Close()
			return addr
		}
	}
}

// lockPort reports whether the caller is the first to draw the port. The lock is a bound UDP socket, since the kernel
// releases that however the process ends.
func lockPort(port int) bool {
	lock, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port + portCount})
	if err != nil {
		return false
	}
	portLocks.Store(port, lock)
	return true
}

func newServer(t T) *Server {
	t.Helper()
	dir, err := os.MkdirTemp("", "weir-server-")
	must(t, err)
	s := &Server{t: t, Dir: dir, Addr: FreeAddr()}
	t.Cleanup(func() {
		s.Kill()
		_ = os.RemoveAll(dir)
	})
	return s
}

// giveTo has the server run as the user.
func (s *Server) giveTo(t T, name string) {
	t.Helper()
	u, err := user.Lookup(name)
	must(t, err)
	uid, _ := strconv.ParseUint(u.Uid, 10, 32) // on Unix these are numbers
	gid, _ := strconv.ParseUint(u.Gid, 10, 32)
	s.cred = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	must(t, os.Chown(s.Dir, int(uid), int(gid)))
}

func (s *Server) command(argv ...string) *exec.Cmd {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdin = s.Dir, s.env, s.stdin
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.cred}
	return cmd
}

// Start starts the server, again where it was killed, and waits until it answers.
func (s *Server) Start() {
	s.t.Helper()
	log := filepath.Join(s.Dir, "log")
	for end := time.Now().Add(readyWithin); time.Now().Before(end); {
		out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		must(s.t, err)
		s.cmd = s.command(s.argv...)
		s.cmd.Stdout, s.cmd.Stderr = out, out
		err = platform.Start(s.cmd, syscall.SIGKILL)
		_ = out.Close() // the server has it
		must(s.t, err)
		for time.Now().Before(end) && s.alive() {
			if s.ready() {
				return
			}
			time.Sleep(20 * time.Millisecond)
		}
		s.Kill() // it found its port or memory still taken: again
		time.Sleep(50 * time.Millisecond)
	}
	text, _ := os.ReadFile(log)
	s.t.Fatal(fmt.Sprintf("%s does not answer: %s", filepath.Base(s.argv[0]), text))
}

// alive reports whether the process runs, and reaps one that has ended.
func (s *Server) alive() bool {
	var status syscall.WaitStatus
	pid, err := syscall.Wait4(s.cmd.Process.Pid, &status, syscall.WNOHANG, nil)
	return pid == 0 && err == nil
}

func (s *Server) listens() bool {
	c, err := net.DialTimeout("tcp", s.Addr, time.Second)
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}

// Kill ends the server as kill -9 does.
func (s *Server) Kill() {
	if s.cmd == nil {
		return
	}
	if s.frozen {
		s.signal(syscall.SIGKILL) // Frozen children would never notice that their parent has died.
	}
	_ = s.cmd.Process.Kill()
	_ = platform.Wait(s.cmd)
	s.cmd = nil
}

// Freeze stops the server and its children without ending them, until Thaw.
func (s *Server) Freeze() { s.signal(syscall.SIGSTOP) }

// Thaw lets a frozen server go on.
func (s *Server) Thaw() { s.signal(syscall.SIGCONT) }

func (s *Server) signal(sig syscall.Signal) {
	s.t.Helper()
	pid := s.cmd.Process.Pid
	pids := []int{pid}
	s.frozen = sig == syscall.SIGSTOP
	for child, parent := range platform.ParentPIDs() {
		if parent == pid {
			pids = append(pids, child)
		}
	}
	for _, p := range pids {
		if err := syscall.Kill(p, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
			s.t.Fatal(err)
		}
	}
}
