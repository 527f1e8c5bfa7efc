package cli

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
	"weir/internal/tier"
)

// TestServiceSettings checks that every setting suggested in the service's environment file reaches "weir start",
// together with the flags in the unit file.
func TestServiceSettings(t *testing.T) {
	env := map[string]string{}
	for _, line := range readRepoLines(t, "packaging/weir.env") {
		if m := regexp.MustCompile(`^#?(\w+)=(.*)`).FindStringSubmatch(line); m != nil {
			env[m[1]] = m[2]
		}
	}
	unit := strings.Join(readRepoLines(t, "packaging/weir.service"), "\n")
	line := regexp.MustCompile(`(?m)^ExecStart=/usr/bin/weir start (.*)`).FindStringSubmatch(unit)[1]
	args := strings.Fields(os.Expand(line, func(name string) string { defer delete(env, name); return env[name] }))

	var cfg startConfig
	cmd := new(cobra.Command)
	cfg.addFlags(cmd)
	if err := cmd.ParseFlags(args); err != nil {
		t.Fatal(err)
	}
	err := setFlagsFromEnv(cmd.Flags(), func(name string) (string, bool) { value, ok := env[name]; delete(env, name); return value, ok })
	if err != nil || len(env) > 0 {
		t.Errorf("%v; these settings reach no flag: %v", err, env)
	}
	if err := cfg.validate(); err != nil {
		t.Error(err)
	}
	if len(cfg.Roles) != 2 || len(cfg.Node.Tags) != 2 || len(cfg.Node.Join) != 3 || len(cfg.Set) != 2 || cfg.Node.Socket != serviceSocket {
		t.Errorf("the lists are not split, or the socket is not where the commands look: %+v", cfg)
	}
	if want := fmt.Sprintf("\nRestartPreventExitStatus=%d %d\n", exitcode.Usage, exitcode.Config); !strings.Contains(unit, want) {
		t.Errorf("the unit lacks %q", want)
	}
	if !strings.Contains(unit, "\nEnvironment=GOTRACEBACK=crash\n") {
		t.Error("a node that crashes exits 2, after which the unit does not restart it")
	}
}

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
	_ = m.SetReadDeadline(time.Now().Add(testWaitTimeout))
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
	m := newFakeServiceManager(t, filepath.Join(shortTempDir(t), "notify"))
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
	objects := parseJSONLog(t, string(log))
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
	addr := filepath.Join(setRuntimeDir(t), "notify")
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
	if code := execute(nil, []string{"cluster", "init"}, io.Discard, t.Output()); code != exitcode.OK {
		t.Fatalf("weir cluster init exits %d", code)
	}
	m.await(t, "STATUS=in a cluster of 1 node")

	if out, err := exec.Command("weir", args...).CombinedOutput(); exitcode.FromProcessError(err) != exitcode.Busy {
		t.Fatalf("a second node at the socket: %v\n%s", err, out)
	}
	if output := m.await(t, "STOPPING=1"); strings.Contains(output, "READY") {
		t.Errorf("a node that did not start said %q", output)
	}
}
