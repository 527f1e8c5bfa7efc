// Package servertest runs third-party servers for tests: Redis, Postgres, MinIO, Kafka and two mocks of it. Each listens on
// loopback, and stores its data in a temporary directory. A server stops when its test ends, or when the test's process
// exits. Readiness is detected by polling, because these servers do not announce it.
//
// Only tests and benchmarks import it. The clients of the servers are in kafkatest, redistest and miniotest, so that a
// test links only the client libraries that it uses.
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

	"weir/internal/base/platform"
)

// T is the part of *testing.T that this package needs.
type T interface {
	Helper()
	Cleanup(func())
	Fatal(...any)
	Skip(...any)
}

// Server is a server process that a test can freeze, kill and restart, at the same address and with the same data. It
// is not safe for concurrent use.
type Server struct {
	Addr string // host:port
	Dir  string // holds the server's data and its log

	t      T
	argv   []string
	env    []string // nil means the test's own environment
	stdin  io.Reader
	cred   *syscall.Credential // nil means the test's own user
	ready  func() bool         // reports whether the server accepts requests
	cmd    *exec.Cmd           // nil if the server is not running
	frozen bool                // suspended with SIGSTOP

	startupTimeout time.Duration
}

// startupTimeout is how long a server may take to become ready. It is generous, because after kill -9 Postgres waits
// for its old children to exit and replays its log, possibly on a busy machine.
const startupTimeout = 30 * time.Second

// skipNotInstalled handles a missing server program. It skips the test, or fails it if the environment variable CI is
// set.
func skipNotInstalled(t T, server string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatal(server + " is not installed")
	}
	t.Skip(server + " is not installed")
}

// requireProgram returns the path of a server's program, and calls skipNotInstalled if it is not on PATH.
func requireProgram(t T, program string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		skipNotInstalled(t, program)
	}
	return path
}

func must(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Redis starts a redis-server that syncs each command to disk before it responds.
func Redis(t T, args ...string) *Server {
	t.Helper()
	path := requireProgram(t, "redis-server")
	s := newServer(t)
	_, port, _ := net.SplitHostPort(s.Addr)
	s.argv = append([]string{path, "--port", port, "--bind", "127.0.0.1", "--dir", s.Dir,
		"--appendonly", "yes", "--appendfsync", "always", "--save", ""}, args...)
	s.ready = s.isListening
	s.Start()
	return s
}

// PostgresPassword is the password of the user "weir" on the servers that the function Postgres starts.
const PostgresPassword = "pa55word"

// Postgres starts a Postgres server with the database postgres, which the user weir owns.
func Postgres(t T) *Server {
	t.Helper()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // Debian's location
	if len(found) == 0 {
		skipNotInstalled(t, "postgresql")
	}
	bin := filepath.Dir(found[len(found)-1])
	s := newServer(t)
	if os.Getuid() == 0 { // Postgres does not run as root.
		s.runAsUser(t, "postgres")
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

// URL returns the connection URL of a Postgres server, including the credentials, or of a Redis server.
func (s *Server) URL() string {
	if strings.HasSuffix(s.argv[0], "postgres") {
		return "postgres://weir:" + PostgresPassword + "@" + s.Addr + "/postgres"
	}
	return "redis://" + s.Addr
}

// The addresses of test servers use the portCount ports that start at firstPort. A process reserves port p by binding
// port p+portCount (see lockPort). Both ranges are below the ports that the kernel assigns to outgoing connections.
const (
	firstPort = 10000
	portCount = 10000
)

// portLocks references the lock socket of each reserved port, so that the garbage collector does not close it.
var portLocks sync.Map

// FreeAddr reserves and returns a loopback address that is free for both TCP and UDP. Until this process exits, no
// other call returns the same address, in this process or in any other. A test can therefore bind it later, or restart
// a server on it.
func FreeAddr() string {
	// A child process that is forked while the test sockets below are open would keep the port bound until its exec.
	// ForkLock prevents such forks. On systems other than Linux, package net takes ForkLock itself.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	for {
		port := firstPort + rand.IntN(portCount)
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
		if !lockPort(port) {
			continue
		}
		tcpListener, err := net.Listen("tcp", addr)
		if err != nil {
			continue
		}
		udpConn, err := net.ListenPacket("udp", addr)
		_ = tcpListener.Close()
		if err == nil {
			_ = udpConn.Close()
			return addr
		}
	}
}

// lockPort tries to reserve a port, and reports whether it succeeded. The lock is a bound UDP socket, because the
// kernel releases that however the process exits.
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
	s := &Server{t: t, Dir: dir, Addr: FreeAddr(), startupTimeout: startupTimeout}
	t.Cleanup(func() {
		s.Kill()
		_ = os.RemoveAll(dir)
	})
	return s
}

// runAsUser makes the server run as the named user, and gives that user its directory.
func (s *Server) runAsUser(t T, name string) {
	t.Helper()
	u, err := user.Lookup(name)
	must(t, err)
	uid, _ := strconv.ParseUint(u.Uid, 10, 32) // On Unix, these IDs are numeric.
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

// Start starts the server, or restarts it after Kill, and waits until it is ready.
func (s *Server) Start() {
	s.t.Helper()
	log := filepath.Join(s.Dir, "log")
	for deadline := time.Now().Add(s.startupTimeout); time.Now().Before(deadline); {
		out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		must(s.t, err)
		s.cmd = s.command(s.argv...)
		s.cmd.Stdout, s.cmd.Stderr = out, out
		err = platform.Start(s.cmd, syscall.SIGKILL) // The server gets SIGKILL if this process dies.
		_ = out.Close()                              // The server has its own descriptor.
		must(s.t, err)
		for time.Now().Before(deadline) && s.isRunning() {
			if s.ready() {
				return
			}
			time.Sleep(20 * time.Millisecond)
		}
		s.Kill() // The server's port or shared memory was still in use, so try again.
		time.Sleep(50 * time.Millisecond)
	}
	text, _ := os.ReadFile(log)
	s.t.Fatal(fmt.Sprintf("%s does not answer: %s", filepath.Base(s.argv[0]), text))
}

// isRunning reports whether the process is running, and reaps it if it has exited.
func (s *Server) isRunning() bool {
	var status syscall.WaitStatus
	pid, err := syscall.Wait4(s.cmd.Process.Pid, &status, syscall.WNOHANG, nil)
	return pid == 0 && err == nil
}

func (s *Server) isListening() bool {
	c, err := net.DialTimeout("tcp", s.Addr, time.Second)
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}

// Kill kills the server, like kill -9.
func (s *Server) Kill() {
	if s.cmd == nil {
		return
	}
	if s.frozen {
		s.signalWithChildren(syscall.SIGKILL) // Frozen children would never notice that their parent has died.
	}
	_ = s.cmd.Process.Kill()
	_ = platform.Wait(s.cmd)
	s.cmd = nil
}

// Freeze suspends the server and its children with SIGSTOP, until Thaw is called.
func (s *Server) Freeze() { s.signalWithChildren(syscall.SIGSTOP) }

// Thaw resumes a frozen server.
func (s *Server) Thaw() { s.signalWithChildren(syscall.SIGCONT) }

func (s *Server) signalWithChildren(sig syscall.Signal) {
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
