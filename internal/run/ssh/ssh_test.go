package ssh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"weir/internal/exitcode"
	"weir/internal/tier"
	"weir/topology"
)

// TestMain makes the test program the one that a host runs.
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

// fakeSSH runs the command on this machine, with a home for each host. The name of the host says what is wrong with it.
const fakeSSH = `#!/bin/sh
[ "$1" = -G ] && exit
while [ "$1" != -- ]; do shift; done
host=$2
export HOME="$HOSTS/$host" SSH_CONNECTION='127.0.0.1 1 127.0.0.1 22'
unset XDG_CACHE_HOME
mkdir -p "$HOME/bin" && PATH=$HOME/bin:$PATH && echo $$ >"$HOME/pid"
if [ "$host" = busy ] && mkdir "$HOME/dropped" 2>/dev/null; then echo 'kex_exchange_identification: read: Connection reset by peer' >&2; exit 255; fi
echo 'Welcome' >&2
printf 'a banner without a newline'
program() { printf '#!/bin/sh\n%s\n' "$2" >"$HOME/bin/$1" && chmod +x "$HOME/bin/$1"; }
case $host in
down | -*) echo "ssh: no route to $host" >&2; echo 'Connection closed by UNKNOWN port 65535' >&2; exit 255 ;;
silent) exec sleep 1000 ;;
other) program uname 'echo Plan9 mips' ;;
full) program head 'echo "head: error writing: No space left on device" >&2; exit 1' ;;
noexec) program chmod : ;;
esac
exec "$3"
`

// trial is a fleet with a fake ssh, and what it has said.
type trial struct {
	t   *testing.T
	dir string

	mu    sync.Mutex
	warns []string
}

func newTrial(t *testing.T) *trial {
	tr := &trial{t: t, dir: filepath.Join(t.TempDir(), "a b")}
	tr.write("ssh", fakeSSH)
	t.Setenv("HOSTS", tr.dir)
	t.Setenv("PATH", tr.dir+":"+os.Getenv("PATH"))
	return tr
}

func (tr *trial) write(name, text string) {
	tr.t.Helper()
	path := filepath.Join(tr.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o700)); err != nil {
		tr.t.Fatal(err)
	}
}

func (tr *trial) start(hosts ...string) (*Fleet, error) {
	tr.warns = nil
	return Start(tr.t.Context(), Config{
		Hosts: hosts, Secret: make([]byte, 32), Log: func(string) {},
		Warn: func(s string) { tr.mu.Lock(); defer tr.mu.Unlock(); tr.warns = append(tr.warns, s) },
	})
}

// await waits until so many hosts work and are on their way.
func (tr *trial) await(f *Fleet, working, coming int) {
	tr.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) { // between two looks
		f.mu.Lock()
		w, c := len(f.working), f.coming
		f.mu.Unlock()
		if w == working && c == coming {
			return
		} else if time.Now().After(deadline) {
			tr.t.Fatalf("%d hosts work and %d are coming, want %d and %d", w, c, working, coming)
		}
	}
}

// signal sends a signal to the process of a host.
func (tr *trial) signal(host string, sig syscall.Signal) error {
	tr.t.Helper()
	text, _ := os.ReadFile(filepath.Join(tr.dir, host, "pid"))
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		tr.t.Fatal(err)
	}
	return syscall.Kill(pid, sig)
}

// cacheOf is the cache of a host, below the directory of a trial.
func cacheOf(t *testing.T, host string) string {
	t.Setenv("XDG_CACHE_HOME", "")
	t.Setenv("HOME", "/"+host)
	dir, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "weir", "bin")
}

func (tr *trial) cached(host string) (names []string) {
	entries, _ := os.ReadDir(filepath.Join(tr.dir, cacheOf(tr.t, host)))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// Hosts that do not work are named once, the others get a node, and nothing but one copy of the program stays.
func TestHosts(t *testing.T) {
	tier.Slow(t)
	tr := newTrial(t)
	hash, _ := ExecutableHash()
	copied := filepath.Join(cacheOf(t, "a"), hash, "weir")
	tr.write(copied, "#!/bin/sh\necho damaged")
	for age := range 4 {
		old := filepath.Join(cacheOf(t, "a"), strings.Repeat(strconv.Itoa(age), 32))
		tr.write(old+"/weir", "")
		_ = os.Chtimes(filepath.Join(tr.dir, old), time.Time{}, time.Now().Add(-time.Duration(age+1)*time.Hour))
	}
	f, err := tr.start("down", "-oProxyCommand=x", "other", "full", "noexec", "silent", "a")
	if err != nil {
		t.Fatal(err)
	}
	tr.await(f, 1, 1)
	f.late = time.Time{} // Close need not wait for the silent host
	if err := f.Close(t.Context()); err != nil {
		t.Error(err)
	}
	want := []string{
		"host -oProxyCommand=x is left out: ssh: no route to -oProxyCommand=x",
		"host down is left out: ssh: no route to down",
		"host full is left out: it cannot store this program in " + tr.dir + cacheOf(t, "full") + ": No space left on device",
		"host noexec is left out: it does not allow programs in " + tr.dir + cacheOf(t, "noexec") + " (noexec)",
		"host other is left out: it has another system or architecture, Plan9 mips, and",
		"host silent took no part: ssh has not logged in yet",
	}
	if slices.Sort(tr.warns); !slices.EqualFunc(tr.warns, want, strings.HasPrefix) {
		t.Errorf("it said:\n%s\nwant:\n%s", strings.Join(tr.warns, "\n"), strings.Join(want, "\n"))
	}
	if tr.signal("a", 0) == nil || tr.signal("silent", 0) == nil {
		t.Error("a process is left")
	}
	kept := slices.Sorted(slices.Values([]string{strings.Repeat("0", 32), strings.Repeat("1", 32), hash}))
	if got := slices.Concat(tr.cached("a"), tr.cached("full"), tr.cached("noexec")); !slices.Equal(got, kept) {
		t.Errorf("the caches have %q, want %q", got, kept)
	}

	// The second fleet finds the copy. It outlives each of its hosts but the last.
	before, _ := os.Stat(filepath.Join(tr.dir, copied))
	if f, err = tr.start("a", "b"); err != nil {
		t.Fatal(err)
	}
	tr.await(f, 2, 0)
	if after, _ := os.Stat(filepath.Join(tr.dir, copied)); !os.SameFile(before, after) {
		t.Error("the program was sent again")
	}
	_ = tr.signal("a", syscall.SIGKILL)
	tr.await(f, 1, 0)
	_ = tr.signal("b", syscall.SIGKILL)
	tr.await(f, 0, 0)
	if err := f.Err(); fmt.Sprint(err) != "no host of --on is left: host b is lost: its node has died" {
		t.Error(err)
	}
	if err := f.Close(t.Context()); err != nil || !slices.Equal(tr.warns, []string{"host a is lost: its node has died"}) {
		t.Error(err, tr.warns)
	}
}

func TestNoHostWorks(t *testing.T) {
	tr := newTrial(t)
	_, err := tr.start("down", "other")
	coded, ok := errors.AsType[*exitcode.Error](err)
	if !ok || coded.Code != exitcode.Unreachable || len(tr.warns) > 0 ||
		!strings.HasPrefix(err.Error(), "no host of --on works: host down is left out: ssh: no route to down; host other is") {
		t.Error(err, tr.warns)
	}
}

// When the network is cut, stdin does not end.
func TestSilenceEndsTheNode(t *testing.T) {
	stdin, open := io.Pipe()
	defer open.Close()
	if err := serve(t.Context(), stdin, io.Discard, time.Millisecond); err == nil || !strings.Contains(err.Error(), "has not heard") {
		t.Error(err)
	}
}

func TestRoute(t *testing.T) {
	c := routedConn{hub: netip.MustParseAddrPort("192.0.2.1:10"), via: netip.MustParseAddrPort("198.51.100.1:20")}
	for to, want := range map[string]string{
		"192.0.2.1:10": "198.51.100.1:20", "[::ffff:192.0.2.1]:10": "198.51.100.1:20", "192.0.2.1:11": "198.51.100.1:11", "192.0.2.2:10": "192.0.2.2:10",
	} {
		if got := c.route(net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to))).String(); got != want {
			t.Errorf("%s goes to %s, want %s", to, got, want)
		}
	}
}

func TestNodeIDs(t *testing.T) {
	got := nodeIDs([]string{"me@a.example", "a.example", "-x", "::", "hub_", "ssh://b:22", strings.Repeat("c", 47) + ".d"})
	want := []topology.NodeID{"a-example", "a-example-2", "x", "host", "hub", "ssh-b-22", topology.NodeID(strings.Repeat("c", 47))}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
