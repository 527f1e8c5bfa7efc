package ssh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/tier"
	"weir/topology"
)

// TestMain lets the test binary act as the weir binary that runs on a host.
func TestMain(m *testing.M) {
	switch strings.Join(os.Args[1:], " ") {
	case Subcommand + " hash":
		hash, _ := ExecutableHash()
		fmt.Println(hash)
	case Subcommand:
		_ = Serve(context.Background(), os.Stdin, os.Stdout)
	default:
		os.Exit(m.Run())
	}
	syscall.Exit(0) // os.Exit pauses for a second under -race
}

// fakeSSH replaces ssh. It runs the command on this machine, with a separate home directory for each host. The host's
// name selects the failure to simulate.
const fakeSSH = `#!/bin/sh
[ "$1" = -G ] && exit
while [ "$1" != -- ]; do shift; done
host=$2
export HOME="$HOSTS/$host" SSH_CONNECTION='127.0.0.1 1 127.0.0.1 22'
unset XDG_CACHE_HOME
mkdir -p "$HOME/bin" && PATH=$HOME/bin:$PATH && echo $$ >"$HOME/pid" && echo >>"$HOME/logins"
if [ -e "$HOME/is-down" ]; then echo "ssh: connect to host $host port 22: Connection refused" >&2; exit 255; fi
if [ "$host" = busy ] && mkdir "$HOME/dropped" 2>/dev/null; then echo 'kex_exchange_identification: read: Connection reset by peer' >&2; exit 255; fi
echo 'Welcome' >&2
printf 'a banner without a newline'
program() { printf '#!/bin/sh\n%s\n' "$2" >"$HOME/bin/$1" && chmod +x "$HOME/bin/$1"; }
case $host in
down | -*) echo "ssh: no route to $host" >&2; echo 'Connection closed by UNKNOWN port 65535' >&2; exit 255 ;;
denied) echo 'me@jump: Permission denied (publickey).' >&2; echo 'Connection closed by UNKNOWN port 65535' >&2; exit 255 ;;
changed) echo 'Host key verification failed.' >&2; exit 255 ;;
mainframe) program uname 'echo Linux s390x' ;;
silent) exec sleep 1000 ;;
other) program uname 'echo Plan9 mips' ;;
full) program head 'echo "head: error writing: No space left on device" >&2; exit 1' ;;
noexec) program chmod : ;;
esac
exec "$3"
`

// fleetFixture starts fleets with fakeSSH, and collects their warnings.
type fleetFixture struct {
	t                 *testing.T
	dir               string
	reconnectInterval time.Duration

	mu       sync.Mutex
	warnings []string
}

func newFleetFixture(t *testing.T) *fleetFixture {
	fx := &fleetFixture{t: t, reconnectInterval: time.Hour, dir: filepath.Join(t.TempDir(), "a b")}
	fx.write("ssh", fakeSSH)
	t.Setenv("HOSTS", fx.dir)
	t.Setenv("PATH", fx.dir+":"+os.Getenv("PATH"))
	return fx
}

func (fx *fleetFixture) write(name, text string) {
	fx.t.Helper()
	path := filepath.Join(fx.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o700)); err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fleetFixture) start(hosts ...string) (*Fleet, error) {
	fx.warnings = nil
	return Start(fx.t.Context(), Config{
		Hosts: hosts, Secret: make([]byte, 32), Log: func(string) {}, ReconnectInterval: fx.reconnectInterval,
		Warn: func(s string) { fx.mu.Lock(); defer fx.mu.Unlock(); fx.warnings = append(fx.warnings, s) },
	})
}

// awaitCounts waits until f has the given numbers of working and pending hosts.
func (fx *fleetFixture) awaitCounts(f *Fleet, working, pending int) {
	fx.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) { // poll interval
		f.mu.Lock()
		w, c := len(f.workingNodes), f.numPending
		f.mu.Unlock()
		if w == working && c == pending {
			return
		} else if time.Now().After(deadline) {
			fx.t.Fatalf("%d hosts work and %d are coming, want %d and %d", w, c, working, pending)
		}
	}
}

// signal sends a signal to the process of a host.
func (fx *fleetFixture) signal(host string, sig syscall.Signal) error {
	fx.t.Helper()
	text, _ := os.ReadFile(filepath.Join(fx.dir, host, "pid"))
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		fx.t.Fatal(err)
	}
	return syscall.Kill(pid, sig)
}

// hostCacheDir returns the binary cache of a host, relative to the fixture's directory.
func hostCacheDir(t *testing.T, host string) string {
	t.Setenv("XDG_CACHE_HOME", "")
	t.Setenv("HOME", "/"+host)
	dir, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "weir", "bin")
}

func (fx *fleetFixture) cacheEntries(host string) (names []string) {
	entries, _ := os.ReadDir(filepath.Join(fx.dir, hostCacheDir(fx.t, host)))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// Each broken host is reported once, the other hosts get a node, and a run leaves nothing behind but one cached copy of
// the binary.
func TestFleetToleratesBrokenHosts(t *testing.T) {
	tier.Slow(t)
	fx := newFleetFixture(t)
	hash, _ := ExecutableHash()
	copied := filepath.Join(hostCacheDir(t, "a"), hash, "weir")
	fx.write(copied, "#!/bin/sh\necho damaged")
	for age := range 4 {
		old := filepath.Join(hostCacheDir(t, "a"), strings.Repeat(strconv.Itoa(age), 32))
		fx.write(old+"/weir", "")
		_ = os.Chtimes(filepath.Join(fx.dir, old), time.Time{}, time.Now().Add(-time.Duration(age+1)*time.Hour))
	}
	f, err := fx.start("down", "-oProxyCommand=x", "other", "full", "noexec", "silent", "a")
	if err != nil {
		t.Fatal(err)
	}
	fx.awaitCounts(f, 1, 1)
	f.pendingDeadline = time.Time{} // Close need not wait for the silent host
	if err := f.Close(t.Context()); err != nil {
		t.Error(err)
	}
	want := []string{
		"host -oProxyCommand=x is left out: ssh: no route to -oProxyCommand=x",
		"host down is left out: ssh: no route to down",
		"host full is left out: it cannot store this program in " + fx.dir + hostCacheDir(t, "full") + ": No space left on device",
		"host noexec is left out: it does not allow programs in " + fx.dir + hostCacheDir(t, "noexec") + " (noexec)",
		"host other is left out: it has another system or architecture, Plan9 mips, and",
		"host silent was not used: ssh has not logged in yet",
	}
	if slices.Sort(fx.warnings); !slices.EqualFunc(fx.warnings, want, strings.HasPrefix) {
		t.Errorf("it said:\n%s\nwant:\n%s", strings.Join(fx.warnings, "\n"), strings.Join(want, "\n"))
	}
	if fx.signal("a", 0) == nil || fx.signal("silent", 0) == nil {
		t.Error("a process is left")
	}
	kept := slices.Sorted(slices.Values([]string{strings.Repeat("0", 32), strings.Repeat("1", 32), hash}))
	if got := slices.Concat(fx.cacheEntries("a"), fx.cacheEntries("full"), fx.cacheEntries("noexec")); !slices.Equal(got, kept) {
		t.Errorf("the caches have %q, want %q", got, kept)
	}

	// A second fleet reuses the cached binary, and keeps working until its last host is lost.
	before, _ := os.Stat(filepath.Join(fx.dir, copied))
	if f, err = fx.start("a", "b"); err != nil {
		t.Fatal(err)
	}
	fx.awaitCounts(f, 2, 0)
	if after, _ := os.Stat(filepath.Join(fx.dir, copied)); !os.SameFile(before, after) {
		t.Error("the program was sent again")
	}
	_ = fx.signal("a", syscall.SIGKILL)
	fx.awaitCounts(f, 1, 0)
	_ = fx.signal("b", syscall.SIGKILL)
	fx.awaitCounts(f, 0, 0)
	if err := f.Err(); fmt.Sprint(err) != "no host of --on is left: host b is lost: its node has died" {
		t.Error(err)
	}
	if err := f.Close(t.Context()); err != nil || !slices.Equal(fx.warnings, []string{"host a is lost: its node has died"}) {
		t.Error(err, fx.warnings)
	}
}

func TestStartFailsIfNoHostWorks(t *testing.T) {
	fx := newFleetFixture(t)
	_, err := fx.start("down", "other")
	coded, ok := errors.AsType[*exitcode.Error](err)
	if !ok || coded.Code != exitcode.Unreachable || len(fx.warnings) > 0 ||
		!strings.HasPrefix(err.Error(), "no host of --on works: host down is left out: ssh: no route to down; host other is") {
		t.Error(err, fx.warnings)
	}
}

// A network partition does not close stdin, so the node must notice that the heartbeats have stopped.
func TestNodeExitsWithoutHeartbeats(t *testing.T) {
	stdin, open := io.Pipe()
	defer open.Close()
	if err := serve(t.Context(), stdin, io.Discard, time.Millisecond); err == nil || !strings.Contains(err.Error(), "has not heard") {
		t.Error(err)
	}
}

func TestNodeIDs(t *testing.T) {
	got := nodeIDs([]string{"me@a.example", "a.example", "-x", "::", "hub_", "ssh://b:22", strings.Repeat("c", 47) + ".d"})
	want := []topology.NodeID{"a-example", "a-example-2", "x", "host", "hub", "ssh-b-22", topology.NodeID(strings.Repeat("c", 47))}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// While one host works, another is tried until it is up, and again after its loss. A rejected login is never repeated.
func TestFleetReconnects(t *testing.T) {
	tier.Slow(t)
	fx := newFleetFixture(t)
	fx.reconnectInterval = 10 * time.Millisecond
	fx.write("rebooting/is-down", "")
	f, err := fx.start("a", "3/rebooting", "denied", "changed", "other")
	if err != nil {
		t.Fatal(err)
	}
	fx.awaitCounts(f, 1, 0)
	if err := os.Remove(filepath.Join(fx.dir, "rebooting/is-down")); err != nil {
		t.Fatal(err)
	}
	fx.awaitCounts(f, 2, 0)
	_ = fx.signal("rebooting", syscall.SIGKILL)
	for ids, _ := f.Nodes(); !slices.Contains(ids, "rebooting_2"); ids, _ = f.Nodes() {
		time.Sleep(5 * time.Millisecond) // poll interval
	}
	if err := f.Close(t.Context()); err != nil {
		t.Error(err)
	}
	got := slices.DeleteFunc(fx.warnings, func(warning string) bool { return !strings.HasPrefix(warning, "host rebooting") })
	want := []string{
		"host rebooting is left out: ssh: connect to host rebooting port 22: Connection refused", "host rebooting has joined the run",
		"host rebooting is lost: its node has died", "host rebooting has joined the run",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for _, host := range []string{"denied", "changed", "other"} {
		if logins, _ := os.ReadFile(filepath.Join(fx.dir, host, "logins")); len(logins) != 1 {
			t.Errorf("host %s has had %d logins, want 1", host, len(logins))
		}
	}
}

// The host only claims another platform, so the running binary can stand in for that one's.
func TestFleetCopiesBinaryOfOtherPlatform(t *testing.T) {
	tier.Slow(t)
	fx := newFleetFixture(t)
	self, _ := os.Executable()
	path := filepath.Join(filepath.Dir(self), "weir-linux-s390x")
	defer os.Remove(path)
	if _, err := fx.start("mainframe"); !strings.Contains(fmt.Sprint(err), "no weir-linux-s390x beside this program") ||
		!strings.Contains(err.Error(), "GOOS=linux GOARCH=s390x go build -o '"+path+"' ./cmd/weir") {
		t.Errorf("without the binary: %v", err)
	}
	_ = os.WriteFile(path, []byte("\x00weir release 0.0.1\x00"), 0o700)
	if _, err := fx.start("mainframe"); !strings.Contains(fmt.Sprint(err), path+" is not of this release") {
		t.Errorf("with another release: %v", err)
	}
	if err := errors.Join(os.Remove(path), os.Symlink(self, path)); err != nil {
		t.Fatal(err)
	}
	f, err := fx.start("mainframe")
	if err != nil {
		t.Fatal(err)
	}
	fx.awaitCounts(f, 1, 0)
	if err := f.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

func FuzzSplitCoreCounts(f *testing.F) {
	for _, host := range []string{"4/a", "0/a", "4/", "ssh://a:22", "99999999999999999999/a"} {
		f.Add(host)
	}
	f.Fuzz(func(t *testing.T, host string) {
		names, cpus, err := splitCoreCounts([]string{host})
		if err != nil || names[0] == host && cpus[0] == 0 {
			return
		}
		if again := fmt.Sprint(cpus[0], "/", names[0]); again != strings.TrimLeft(host, "0") || cpus[0] < 1 {
			t.Errorf("%q becomes %q", host, again)
		}
	})
}
