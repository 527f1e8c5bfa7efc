package systemtest

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/tier"
)

// A fakeServiceManager is the socket on which a service manager such as systemd receives notifications.
type fakeServiceManager struct{ net.PacketConn }

// newFakeServiceManager listens at a path or an abstract name, and sets NOTIFY_SOCKET for subsequent processes.
func newFakeServiceManager(t *testing.T, addr string) fakeServiceManager {
	t.Helper()
	conn, err := net.ListenPacket("unixgram", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	t.Setenv("NOTIFY_SOCKET", addr)
	return fakeServiceManager{conn}
}

// await returns all messages up to and including the first one that contains text.
func (m fakeServiceManager) await(t *testing.T, text string) (all string) {
	t.Helper()
	_ = m.SetReadDeadline(time.Now().Add(clitest.WaitTimeout))
	for b := make([]byte, 4096); !strings.Contains(all, text); {
		n, _, err := m.ReadFrom(b)
		if err != nil {
			t.Fatalf("no %s after %q: %v", text, all, err)
		}
		all += string(b[:n]) + "\n"
	}
	return all
}

// TestNodeNotifiesServiceManager checks that a node reports its start and stop, hides NOTIFY_SOCKET from its programs,
// and logs nothing but JSON.
func TestNodeNotifiesServiceManager(t *testing.T) {
	tier.In(t, tier.E2E)
	m := newFakeServiceManager(t, filepath.Join(clitest.ShortTempDir(t), "notify"))
	t.Setenv("WEIR_LOG_FORMAT", "json")
	t.Setenv("WEIR_LOG_LEVEL", "debug")
	n := startNodeProcess(t, `echo "manager:$NOTIFY_SOCKET:" >&2; cat`)
	m.await(t, "READY=1")
	waitForText(t, n.stderr, "manager:")
	n.signal(t, syscall.SIGTERM)
	m.await(t, "STOPPING=1")
	if err := n.cmd.Wait(); err != nil {
		t.Error(err)
	}
	log, _ := os.ReadFile(n.stderr)
	objects := clitest.ParseJSONLog(t, string(log))
	for _, want := range []string{"node n at 127.0.0.1:", "manager::", "draining"} {
		if !slices.ContainsFunc(objects, func(o map[string]any) bool { return strings.Contains(fmt.Sprint(o), want) }) {
			t.Errorf("no object has %q:\n%s", want, log)
		}
	}
}

// TestServiceWithoutCluster checks that a node without a cluster reports that it is ready, so that "weir cluster init"
// can follow. A node whose socket is taken must never report that.
func TestServiceWithoutCluster(t *testing.T) {
	tier.In(t, tier.E2E)
	addr := filepath.Join(clitest.SetRuntimeDir(t), "notify")
	if runtime.GOOS == "linux" {
		addr = "@" + rand.Text()
	}
	m := newFakeServiceManager(t, addr)
	silent, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	t.Setenv(secretEnv, strings.Repeat("0", 64))
	args := []string{"start", "--id", "n", "--listen", "127.0.0.1:0", "--join", silent.LocalAddr().String()}
	first := exec.Command("weir", args...)
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = first.Process.Kill(); _ = first.Wait() }()
	m.await(t, "READY=1\nSTATUS=waiting for a cluster")
	if out, err := exec.Command("weir", "cluster", "init").CombinedOutput(); err != nil {
		t.Fatalf("weir cluster init: %v\n%s", err, out)
	}
	m.await(t, "STATUS=in a cluster of 1 node")

	if out, err := exec.Command("weir", args...).CombinedOutput(); exitcode.FromProcessError(err) != exitcode.Busy {
		t.Fatalf("a second node at the socket: %v\n%s", err, out)
	}
	if output := m.await(t, "STOPPING=1"); strings.Contains(output, "READY") {
		t.Errorf("a node that did not start said %q", output)
	}
}
