package mux

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"

	"weir/internal/tier"
	"weir/topology"
)

// These tests send bad input over an in-memory network. Each input must result in a specific error or a counter
// increment, and the node must keep serving.

// withNodeUnderTest runs f with a node and a raw client socket. Afterwards it checks that the node still serves its
// peers.
func withNodeUnderTest(t *testing.T, f func(t *testing.T, n1 *testNode, raw *memSocket)) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1", serveEcho(KindLink))
		synctest.Wait()
		f(t, n1, wire.listen("10.0.0.66:1"))
		good := startNode(t, wire.listen("10.0.0.2:1"), "n2")
		c, err := good.Open(timeoutCtx(t, time.Minute), "n1", n1.addr, KindLink)
		if err != nil {
			t.Fatalf("afterwards: %v", err)
		}
		if err := checkEcho(c, "still serving"); err != nil {
			t.Errorf("afterwards: %v", err)
		}
		c.Close()
		if n := n1.handshakes.len(); n != 0 {
			t.Errorf("%d handshakes are still counted", n)
		}
	})
}

func sendDatagram(t *testing.T, raw *memSocket, n *testNode, b []byte) {
	t.Helper()
	if _, err := raw.WriteTo(b, n.cfg.Conn.LocalAddr()); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Millisecond)
}

// Packets with random content are counted or ignored.
func TestGarbagePackets(t *testing.T) {
	withNodeUnderTest(t, func(t *testing.T, n1 *testNode, raw *memSocket) {
		rng := mathrand.NewChaCha8([32]byte{1})
		sendDatagram(t, raw, n1, nil)
		for first := range 256 {
			sendDatagram(t, raw, n1, []byte{byte(first)})
		}
		time.Sleep(time.Second)
		if got := n1.Foreign(); got != 64 { // the other first bytes look like QUIC
			t.Errorf("%d packets counted as foreign, want 64", got)
		}
		sendDatagram(t, raw, n1, []byte{packetMagic, packetVersion + 1, 1, 2, 3})
		time.Sleep(time.Second)
		if got := n1.Foreign(); got != 65 {
			t.Errorf("%d packets counted as foreign with one of a later version, want 65", got)
		}
		for range 500 {
			b := make([]byte, 1+rng.Uint64()%1452)
			_, _ = rng.Read(b)
			sendDatagram(t, raw, n1, b)
		}
		for _, version := range []string{"\x00\x00\x00\x01", "\xde\xad\xbe\xef"} { // QUIC version 1, and an unknown version
			for range 200 {
				b := make([]byte, 1200)
				_, _ = rng.Read(b)
				b[0] = 0xc3
				copy(b[1:], version)
				b[5] = 8
				sendDatagram(t, raw, n1, b)
			}
		}
		time.Sleep(20 * time.Second)
	})
}

// Handshakes are started and abandoned. Above 32 concurrent handshakes clients must verify their address, and above
// 128 they are rejected. All of them eventually time out.
func TestAbandonedHandshakes(t *testing.T) {
	withNodeUnderTest(t, func(t *testing.T, n1 *testNode, raw *memSocket) {
		raw.net.setDropFilter(func(_, to string, _ []byte) bool { return to == raw.addr.String() })
		tr := &quic.Transport{Conn: raw}
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		const n = 300
		ended := make(chan error)
		for range n {
			go func() {
				_, err := tr.Dial(ctx, n1.cfg.Conn.LocalAddr(), testClientTLS(t, testSecret("s"), "n9"), quicConfig())
				ended <- err
			}()
		}
		time.Sleep(time.Second)
		if p := n1.handshakes.len(); p == 0 || p > verifyAddressThreshold+1 {
			t.Errorf("%d handshakes are under way, want 1 to %d", p, verifyAddressThreshold+1)
		}
		for range n {
			if err := <-ended; err == nil {
				t.Error("a handshake without answers ended well")
			}
		}
		_ = tr.Close()
		time.Sleep(20 * time.Second)
		raw.net.setDropFilter(nil)
	})
}

// A client that holds any number of handshakes open from one address locks out only itself, even if it passes
// address verification.
func TestStrangeHandshakesOfOneSource(t *testing.T) {
	tier.Slow(t)
	for _, test := range []struct {
		name, joiner string
		ports        int
	}{
		{"many ports", "10.0.0.3:1", 600},
		{"one port of the joiner's own machine", "10.0.0.66:3", 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			withNodeUnderTest(t, func(t *testing.T, n1 *testNode, raw *memSocket) {
				raw.net.setDropFilter(func(from, to string, b []byte) bool { // drop everything except a Retry (RFC 9000, section 17.2.5)
					return from == n1.addr && to != test.joiner && b[0]&0xb0 != 0xb0
				})
				defer raw.net.setDropFilter(nil)
				ctx, cancel := context.WithCancel(context.Background())
				defer cancel()
				conf := testClientTLS(t, testSecret("s"), "n9")
				var group sync.WaitGroup
				for i := range test.ports {
					tr := &quic.Transport{Conn: raw.net.listen(fmt.Sprintf("10.0.0.66:%d", 1000+i))}
					defer tr.Close()
					for range 600 / test.ports {
						group.Go(func() { _, _ = tr.Dial(ctx, n1.cfg.Conn.LocalAddr(), conf, quicConfig()) })
					}
				}
				time.Sleep(500 * time.Millisecond)
				if n := n1.handshakes.len(); n < maxHandshakesPerPort {
					t.Fatalf("%d handshakes are under way", n)
				}
				began := time.Now()
				n2 := startNode(t, raw.net.listen(test.joiner), "n3")
				if _, err := n2.Resolve(timeoutCtx(t, time.Minute), n1.addr); err != nil || time.Since(began) > 2*time.Second {
					t.Errorf("after %s: %v", time.Since(began), err)
				}
				cancel()
				group.Wait()
				time.Sleep(20 * time.Second) // the handshakes time out
			})
		})
	}
}

// A node that dials while the handshake limit is exhausted is rejected with ErrCrowded.
func TestHandshakeLimitIsReported(t *testing.T) {
	withNodeUnderTest(t, func(t *testing.T, n1 *testNode, raw *memSocket) {
		for i := range maxHandshakes { // each from a different source
			addr := &net.UDPAddr{IP: net.IPv4(10, 1, 0, byte(i)), Port: 1}
			if !n1.handshakes.tryAcquire(addr) {
				t.Fatalf("stranger %d is refused", i)
			}
			defer n1.handshakes.release(addr)
		}
		n2 := startNode(t, raw.net.listen("10.0.0.3:1"), "n3")
		if _, err := n2.Resolve(timeoutCtx(t, time.Minute), n1.addr); !errors.Is(err, ErrCrowded) {
			t.Errorf("%v, want %v", err, ErrCrowded)
		}
	})
}

// testClientTLS returns a client configuration for the cluster of a secret, with a certificate for id. change may
// edit that certificate.
func testClientTLS(t *testing.T, secret []byte, id topology.NodeID, change ...func(*x509.Certificate)) *tls.Config {
	t.Helper()
	keys, err := deriveKeys(secret, id)
	if err != nil {
		t.Fatal(err)
	}
	cert, pool, err := keys.issueCertificate(id)
	if err != nil {
		t.Fatal(err)
	}
	if len(change) > 0 {
		leaf, err := x509.ParseCertificate(cert.Certificate[0])
		if err != nil {
			t.Fatal(err)
		}
		public := leaf.PublicKey
		leaf.SerialNumber = nil
		change[0](leaf)
		authority := &x509.Certificate{Subject: pkix.Name{CommonName: issuerPrefix + hex.EncodeToString(keys.clusterID[:])}}
		if cert.Certificate[0], err = x509.CreateCertificate(rand.Reader, leaf, authority, public, keys.caKey); err != nil {
			t.Fatal(err)
		}
	}
	conf := newClientTLS(cert, pool)
	conf.NextProtos = []string{classData.alpn()}
	return conf
}

// Handshakes with the wrong ALPN protocol or a bad certificate fail with a specific error.
func TestInvalidHandshakes(t *testing.T) {
	year := func(from, to int) func(*x509.Certificate) {
		return func(c *x509.Certificate) {
			c.NotBefore, c.NotAfter = time.Date(from, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(to, 1, 1, 0, 0, 0, 0, time.UTC)
		}
	}
	for _, test := range []struct {
		name string
		conf func(t *testing.T) *tls.Config
		want error
	}{
		{"14 many ALPNs", func(t *testing.T) *tls.Config {
			conf := testClientTLS(t, testSecret("s"), "n9")
			conf.NextProtos = nil
			for i := range 400 {
				conf.NextProtos = append(conf.NextProtos, fmt.Sprintf("stranger-%014d", i))
			}
			return conf
		}, ErrVersion},
		{"15 no certificate", func(t *testing.T) *tls.Config {
			conf := testClientTLS(t, testSecret("s"), "n9")
			conf.Certificates = nil
			return conf
		}, ErrOtherCluster},
		{"16 another authority", func(t *testing.T) *tls.Config {
			conf := testClientTLS(t, testSecret("s"), "n9")
			conf.Certificates = testClientTLS(t, testSecret("o"), "n9").Certificates
			return conf
		}, ErrOtherCluster},
		{"17 expired", func(t *testing.T) *tls.Config { return testClientTLS(t, testSecret("s"), "n9", year(1990, 1999)) }, ErrClock},
		{"17 not yet valid", func(t *testing.T) *tls.Config { return testClientTLS(t, testSecret("s"), "n9", year(2001, 2099)) }, ErrClock},
		{"17 of no use", func(t *testing.T) *tls.Config {
			return testClientTLS(t, testSecret("s"), "n9", func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] })
		}, ErrOtherCluster},
		{"18 unknown ALPN", func(t *testing.T) *tls.Config {
			conf := testClientTLS(t, testSecret("s"), "n9")
			conf.NextProtos = []string{"weir-ctl/2"}
			return conf
		}, ErrVersion},
	} {
		t.Run(test.name, func(t *testing.T) {
			withNodeUnderTest(t, func(t *testing.T, n1 *testNode, raw *memSocket) {
				tr := &quic.Transport{Conn: raw}
				defer tr.Close()
				q, err := tr.Dial(timeoutCtx(t, 5*time.Second), n1.cfg.Conn.LocalAddr(), test.conf(t), quicConfig())
				if err == nil { // in TLS 1.3, the server's rejection arrives later
					_, err = q.AcceptStream(timeoutCtx(t, 5*time.Second))
				}
				if got := translateDialError(err); !errors.Is(got, test.want) {
					t.Errorf("%v (%v), want %v", got, err, test.want)
				}
				if ps := n1.Peers(); len(ps) > 0 {
					t.Errorf("the stranger is listed: %+v", ps)
				}
			})
		})
	}
}

// An authenticated peer is rejected if its HELLO is malformed, mismatched or late.
func TestInvalidHellos(t *testing.T) {
	keys, err := deriveKeys(testSecret("s"), "n9")
	if err != nil {
		t.Fatal(err)
	}
	base := helloMsg{minVersion: 1, maxVersion: 1, clusterID: keys.clusterID, boot: 1, nodeID: "n9"}
	with := func(f func(*helloMsg)) []byte {
		h := base
		f(&h)
		return h.appendTo([]byte{byte(KindHello)})
	}
	write := func(b []byte) func(*quic.Stream) {
		return func(s *quic.Stream) { _, _ = s.Write(b) }
	}
	for _, test := range []struct {
		name string
		send func(*quic.Stream)
		want error
	}{
		{"19 version 0", write(with(func(h *helloMsg) { h.minVersion, h.maxVersion = 0, 0 })), ErrVersion},
		{"19 version 65535", write(with(func(h *helloMsg) { h.minVersion, h.maxVersion = 65535, 65535 })), ErrVersion},
		{"17 another id than certified", write(with(func(h *helloMsg) { h.nodeID = "n8" })), ErrNotPeer},
		{"another cluster in HELLO", write(with(func(h *helloMsg) { h.clusterID[0]++ })), ErrOtherCluster},
		{"too long", write([]byte{byte(KindHello), 0xff, 0xff}), ErrProtocol},
		{"another kind first", write([]byte{byte(KindLink)}), ErrProtocol},
		{"no stream at all", nil, ErrProtocol},
		{"20 never sent", write([]byte{byte(KindHello)}), ErrProtocol},
		{"20 half", func(s *quic.Stream) {
			_, _ = s.Write(with(func(*helloMsg) {})[:20])
			_ = s.Close()
		}, ErrProtocol},
		{"21 a byte every second", func(s *quic.Stream) {
			for _, b := range with(func(*helloMsg) {}) {
				if _, err := s.Write([]byte{b}); err != nil {
					return
				}
				time.Sleep(time.Second)
			}
		}, ErrProtocol},
	} {
		t.Run(test.name, func(t *testing.T) {
			withNodeUnderTest(t, func(t *testing.T, n1 *testNode, raw *memSocket) {
				tr := &quic.Transport{Conn: raw}
				defer tr.Close()
				q, err := tr.Dial(timeoutCtx(t, 5*time.Second), n1.cfg.Conn.LocalAddr(), testClientTLS(t, testSecret("s"), "n9"), quicConfig())
				if err != nil {
					t.Fatal(err)
				}
				began := time.Now()
				if test.send != nil {
					s, err := q.OpenStream()
					if err != nil {
						t.Fatal(err)
					}
					test.send(s)
				}
				_, err = q.AcceptStream(timeoutCtx(t, 20*time.Second))
				if got := translateDialError(err); !errors.Is(got, test.want) {
					t.Errorf("%v, want %v", got, test.want)
				}
				if d := time.Since(began); d > helloTimeout+time.Second {
					t.Errorf("refused after %s", d)
				}
				if ps := n1.Peers(); len(ps) > 0 {
					t.Errorf("the stranger is listed: %+v", ps)
				}
			})
		})
	}
}

// After a valid HELLO, a peer still cannot open more streams than the limit allows.
func TestStreamLimitAfterHello(t *testing.T) {
	withNodeUnderTest(t, func(t *testing.T, n1 *testNode, raw *memSocket) {
		keys, err := deriveKeys(testSecret("s"), "n9")
		if err != nil {
			t.Fatal(err)
		}
		tr := &quic.Transport{Conn: raw}
		defer tr.Close()
		q, err := tr.Dial(timeoutCtx(t, 5*time.Second), n1.cfg.Conn.LocalAddr(), testClientTLS(t, testSecret("s"), "n9"), quicConfig())
		if err != nil {
			t.Fatal(err)
		}
		s, err := q.OpenStream()
		if err != nil {
			t.Fatal(err)
		}
		_, _ = s.Write(helloMsg{minVersion: 1, maxVersion: 1, clusterID: keys.clusterID, boot: 1, nodeID: "n9"}.appendTo([]byte{byte(KindHello)}))
		_ = s.Close()
		if _, err := readHello(s); err != nil {
			t.Fatal(err)
		}
		streams := 0
		for {
			s, err := q.OpenStream()
			if err != nil {
				break
			}
			streams++
			_, _ = s.Write([]byte{byte(KindLink), 'x'})
		}
		if streams < maxStreams || streams > maxStreams+1 {
			t.Errorf("%d streams could be opened, want %d", streams, maxStreams)
		}
		_ = q.CloseWithError(0, "")
		time.Sleep(time.Second)
	})
}

// len returns the number of handshakes in progress.
func (l *handshakeLimiter) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total
}
