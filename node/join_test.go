package node

import (
	"bytes"
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/servertest"
	"weir/internal/tier"
)

// logBuffer collects a node's log, and can be read while it is being written.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *logBuffer) linesContaining(text string) (found []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.buf.String()) {
		if strings.Contains(line, text) {
			found = append(found, line)
		}
	}
	return found
}

// awaitLine polls until the log has a line that contains text.
func (l *logBuffer) awaitLine(t *testing.T, text string) string {
	t.Helper()
	const within = time.Minute
	for deadline := time.Now().Add(within); ; time.Sleep(10 * time.Millisecond) {
		if found := l.linesContaining(text); len(found) > 0 {
			return found[0]
		}
		if time.Now().After(deadline) {
			t.Fatalf("no line with %q within %v in:\n%s", text, within, strings.Join(l.linesContaining(""), ""))
		}
	}
}

// runWithLog runs a node until the test ends, and returns the node and its log.
func runWithLog(t *testing.T, cfg Config) (*Node, *logBuffer) {
	t.Helper()
	log := new(logBuffer)
	cfg.Log = slog.New(slog.NewTextHandler(log, nil))
	if cfg.Listen == "" {
		cfg.Listen = "127.0.0.1:0"
	}
	n, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("node %s: %v", n.ID(), err)
		}
	})
	return n, log
}

func newSecret() []byte {
	secret := make([]byte, secretBytes)
	_, _ = rand.Read(secret)
	return secret
}

// listenNonWeir opens a UDP port that is served by something other than a weir node, and returns its address.
func listenNonWeir(t *testing.T, respond bool) string {
	t.Helper()
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for b := make([]byte, 2048); ; {
			_, from, err := conn.ReadFrom(b)
			if err != nil {
				return
			}
			if respond {
				_, _ = conn.WriteTo([]byte("what do you want?"), from)
			}
		}
	}()
	t.Cleanup(func() { conn.Close(); <-done })
	return conn.LocalAddr().String()
}

// Each reason why a node cannot join has its own message, which says what to do. The message is stable over time.
func TestJoinFailuresAreExplained(t *testing.T) {
	tier.In(t, tier.E2E) // only real sockets can tell a closed port from a silent one
	t.Parallel()
	secret := newSecret()
	gone, self := servertest.FreeAddr(), servertest.FreeAddr()
	other, otherLog := runWithLog(t, Config{Secret: newSecret()})
	for name, tt := range map[string]struct{ seed, want string }{
		"itself":       {self, ": that is this node itself, which belongs to no cluster: join another, or run weir cluster init"},
		"nobody":       {gone, ": nobody listens on that UDP port: is the node started, and the port right?"},
		"silence":      {listenNonWeir(t, false), ": no answer: is a node running there, is the address right, and its UDP port open in every firewall between?"},
		"not weir":     {listenNonWeir(t, true), ": what answers there is no weir node: is the address right?"},
		"other secret": {other.Addr(), ": the peer belongs to another cluster (other secret): give both the same secret: cluster " + other.mux.ClusterID() + " there, cluster "},
		"no such name": {"no..such.invalid:7411", ": the name does not resolve, is it spelled right? ("},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := Config{Secret: secret, Join: []string{tt.seed}}
			if tt.seed == self {
				cfg.Listen = self
			}
			n, log := runWithLog(t, cfg)
			line := log.awaitLine(t, "waiting for a cluster")
			if want := "why=\"" + tt.seed + tt.want; !strings.Contains(line, want) {
				t.Errorf("%s waits with\n%s want %s", n.ID(), line, want)
			}
			if again, _ := n.probeSeeds(t.Context()); !strings.Contains(line, "why="+strconv.Quote(again)) {
				t.Errorf("the next round finds %q, which would be logged as news after\n%s", again, line)
			}
		})
	}
	t.Cleanup(func() {
		if found := otherLog.linesContaining("connection refused"); len(found) != 1 {
			t.Errorf("the other cluster says %d times:\n%s", len(found), strings.Join(found, ""))
		}
	})
}

// A waiting node logs its reason once, however often it probes its seeds. Time is virtual.
func TestJoinReasonIsLoggedOnce(t *testing.T) {
	withCluster(t, "in -> out", func(t *testing.T, c *testCluster) {
		log := new(logBuffer)
		c.addNode(Role{Name: "in", Tap: numberedTap{}}, func(cfg *Config) {
			cfg.Join = []string{"10.0.0.200:7411"} // The simulated network has no such node.
			cfg.Log = slog.New(slog.NewTextHandler(log, nil))
		})
		log.awaitLine(t, "waiting for a cluster")
		time.Sleep(repeatWarningInterval / 2)
		if found := log.linesContaining("level=WARN"); len(found) != 1 {
			t.Errorf("said %d times:\n%s", len(found), strings.Join(found, ""))
		}
	})
}

// A waiting node reports the reason for each seed, and joins as soon as a node starts at one of them.
func TestJoinSucceedsWhenSeedStarts(t *testing.T) {
	tier.In(t, tier.E2E) // only real sockets can tell a closed port from a silent one
	t.Parallel()
	secret := newSecret()
	seed, gone := listenNonWeir(t, false), servertest.FreeAddr()
	late, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_, log := runWithLog(t, Config{Secret: secret, Join: []string{seed, late.LocalAddr().String(), gone}})
	line := log.awaitLine(t, "waiting for a cluster")
	if want := "why=\"" + seed + ", " + late.LocalAddr().String() + ": no answer"; !strings.Contains(line, want) || !strings.Contains(line, "; "+gone+": nobody listens") {
		t.Errorf("two reasons for three seeds: %s", line)
	}
	addr := late.LocalAddr().String()
	late.Close()
	runWithLog(t, Config{Secret: secret, Listen: addr})
	log.awaitLine(t, "joined the cluster")
}

func TestInvalidSeedsAreRejected(t *testing.T) {
	for _, seed := range []string{"10.0.0.1", ":7411", "10.0.0.1:0", "10.0.0.1:99999", "10.0.0.1:http", "a b"} {
		_, err := New(Config{Secret: newSecret(), Listen: "127.0.0.1:0", Join: []string{seed}})
		if want := "--join " + seed + ": expected HOST:PORT, such as 10.0.0.1:7411"; err == nil || err.Error() != want {
			t.Errorf("New: %v, want %s", err, want)
		}
	}
}
