package mux

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"math/big"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"

	"weir/internal/tier"
	"weir/topology"
)

// warningLog captures the log lines at warning level and above.
type warningLog struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (w *warningLog) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.buf.Write(p)
}

func (w *warningLog) lines() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.FieldsFunc(w.buf.String(), func(r rune) bool { return r == '\n' })
}

func (w *warningLog) install(c *Config) {
	c.Log = slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// A node of another cluster that retries forever causes one warning per minute at the acceptor. The dialer returns
// the error to its caller. The message names both clusters if they are known.
func TestRejectionWarningsAreThrottled(t *testing.T) {
	tier.Slow(t)
	logID := func(id uint64) func(*Config) { return func(c *Config) { c.LogID = func() uint64 { return id } } }
	for _, test := range []struct {
		name                       string
		configureDialer            func(*Config)
		dialerLines, acceptorLines int // expected warnings per minute
		wantErr, wantLog           string
	}{
		{"other secret, no log yet", func(c *Config) { c.Secret = testSecret("o") }, 0, 1,
			"another cluster (other secret): give both the same secret: cluster ", "another cluster (other secret)"},
		{"other log", logID(2), 1, 1, "another log", "another log, since its cluster was initialised apart"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				wire := newMemNetwork()
				var acceptorLog, dialerLog warningLog
				n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1", logID(1), acceptorLog.install)
				n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", test.configureDialer, dialerLog.install)
				for range 150 {
					_, err := n2.Resolve(timeoutCtx(t, time.Minute), n1.addr)
					if err == nil || !strings.Contains(err.Error(), test.wantErr) {
						t.Fatalf("refused with %v, want %q", err, test.wantErr)
					}
					time.Sleep(500 * time.Millisecond)
				}
				for _, side := range []struct {
					who   string
					lines []string
					want  int
				}{{"who comes", dialerLog.lines(), test.dialerLines}, {"who is there", acceptorLog.lines(), test.acceptorLines}} {
					if len(side.lines) != 2*side.want { // 75 s cover the first warning and one repeat
						t.Errorf("%s says in 75 s, want %d lines:\n%s", side.who, 2*side.want, strings.Join(side.lines, "\n"))
					}
					for _, line := range side.lines {
						if !strings.Contains(line, test.wantLog) {
							t.Errorf("%s says %s, want %q", side.who, line, test.wantLog)
						}
					}
				}
			})
		})
	}
}

// Nodes keep dialing a dead node's address for an hour, including the node that has since taken that address. This
// must not cause warnings.
func TestDeadNodeAtOurAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		var log warningLog
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1", log.install)
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", log.install)
		for _, from := range []*testNode{n1, n2} {
			if _, err := from.Open(timeoutCtx(t, time.Minute), "dead", n1.addr, KindLink); !errors.Is(err, ErrNotPeer) {
				t.Errorf("%s: %v, want %v", from.cfg.ID, err, ErrNotPeer)
			}
		}
		time.Sleep(time.Minute) // simulated time; the rejected connections have closed by then
		if lines := log.lines(); len(lines) > 0 {
			t.Error(lines)
		}
	})
}

// The dialer's error names both clusters: its own, and that of the certificate it cannot verify.
func TestOtherClusterIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", func(c *Config) { c.Secret = testSecret("o") })
		_, err := n2.Resolve(timeoutCtx(t, time.Minute), n1.addr)
		want := "cluster " + n1.ClusterID() + " there, cluster " + n2.ClusterID() + " here"
		if !errors.Is(err, ErrOtherCluster) || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%v, want one that ends %q", err, want)
		}
	})
}

func TestOldReleaseIsDisconnectedAndToldWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isKnown atomic.Bool
		wire := newMemNetwork()
		current := startNode(t, wire.listen("10.0.0.1:1"), "n1", func(c *Config) {
			c.CheckRelease = func(topology.NodeID, uint64) error {
				if isKnown.Load() {
					return errors.New("upgrade n2")
				}
				return nil
			}
		})
		old := startNode(t, wire.listen("10.0.0.2:1"), "n2")
		if _, err := old.Resolve(timeoutCtx(t, time.Minute), current.addr); err != nil {
			t.Fatal(err)
		}
		isKnown.Store(true)
		current.DisconnectOldReleases()
		time.Sleep(time.Second) // virtual time, for the close to arrive
		// The old node dials first. In the other order, it would reuse the connection that it has accepted until the close arrives.
		for _, pair := range [][2]*testNode{{old, current}, {current, old}} {
			dialer, addr := pair[0], pair[1].addr
			if _, err := dialer.Resolve(timeoutCtx(t, time.Minute), addr); !errors.Is(err, ErrVersion) || !strings.Contains(err.Error(), "upgrade n2") {
				t.Errorf("dial to %s: got %v, want ErrVersion with the advice", addr, err)
			}
		}
	})
}

// An unrelated QUIC server is not reported as another cluster.
func TestNotWeir(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		public, private, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		from, to := certValidity()
		for name, dns := range map[string][]string{"10.0.0.8:1": {"example.org"}, "10.0.0.9:1": {serverName}} {
			self := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: dns, NotBefore: from, NotAfter: to}
			der, err := x509.CreateCertificate(rand.Reader, self, self, public, private)
			if err != nil {
				t.Fatal(err)
			}
			tr := &quic.Transport{Conn: wire.listen(name)}
			defer tr.Close()
			ln, err := tr.Listen(&tls.Config{
				MinVersion: tls.VersionTLS13, NextProtos: []string{classControl.alpn()},
				Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
			}, quicConfig())
			if err != nil {
				t.Fatal(err)
			}
			defer ln.Close()
			n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
			if _, err := n1.Resolve(timeoutCtx(t, time.Minute), name); !errors.Is(err, ErrNotWeir) {
				t.Errorf("%s: %v, want %v", dns, err, ErrNotWeir)
			}
			n1.stop()
		}
	})
}

// New fails immediately, and reports the date, if the clock is outside the certificates' validity period.
func TestInvalidClockIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conf := Config{Conn: newMemNetwork().listen("10.0.0.1:1"), Secret: testSecret("s"), ID: "n1", Boot: 1}
		if _, err := New(conf); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * 366 * 24 * time.Hour) // a synctest bubble starts in 2000
		_, err := New(conf)
		if !errors.Is(err, ErrClock) || !strings.HasSuffix(err.Error(), "check its date (NTP): this node's says 2100-03-17") {
			t.Errorf("in 2100: %v", err)
		}
	})
	if checkClock(time.Unix(0, 0)) == nil || checkClock(time.Now()) != nil {
		t.Error("1970 is taken for valid, or today is not")
	}
}
