package benchmark

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"time"

	"github.com/quic-go/quic-go"
	"golang.org/x/sync/errgroup"

	"weir/internal/base/wait"
)

const (
	// rawWriteBytes and rawReadBytes are the sizes of each write and read on a raw stream, which is plain QUIC or TLS
	// without weir's protocol. They match what weir's links use. In measurements, sizes above 64 KiB brought no further gain.
	rawWriteBytes = 128 << 10
	rawReadBytes  = 64 << 10
	// rawOverheadTimeout bounds the time that a raw stream spends on anything but sending: its handshake and its shutdown.
	rawOverheadTimeout = 5 * time.Second
)

// rawServer is the server for the baseline measurements of `weir bench`, which show the raw speed of QUIC and TLS without weir.
// It listens on loopback with mutual TLS 1.3, reads each stream to its end, and acknowledges it with one byte. The
// clients, measureQUIC and measureTLS, send data to it as fast as they can and measure the throughput.
//
// The QUIC baseline is quic-go with its default settings (a nil Config) on a *net.UDPConn, with one connection and one
// bidirectional stream. The TLS baseline is crypto/tls over one TCP connection.
type rawServer struct {
	// transport is created explicitly, because the one that quic.ListenAddr creates stays open for a while after its
	// listener is closed.
	transport *quic.Transport
	quic      *quic.Listener
	tls       net.Listener
}

// listenRaw opens a QUIC port and a TLS port.
func listenRaw() (*rawServer, error) {
	conf, err := newRawTLSConfig()
	if err != nil {
		return nil, err
	}
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, fmt.Errorf("listen for a raw QUIC stream: %w", err)
	}
	transport := &quic.Transport{Conn: socket}
	q, err := transport.Listen(conf, nil)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("listen for a raw QUIC stream: %w", err), socket.Close())
	}
	t, err := tls.Listen("tcp", "127.0.0.1:0", conf)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("listen for a raw TLS stream: %w", err), transport.Close(), socket.Close())
	}
	return &rawServer{transport, q, t}, nil
}

// QUIC returns the address of the QUIC listener, for the client function measureQUIC.
func (r *rawServer) QUIC() string { return r.quic.Addr().String() }

// TLS returns the address of the TLS listener, for the client function measureTLS.
func (r *rawServer) TLS() string { return r.tls.Addr().String() }

// Run serves streams until ctx is done, one at a time for each protocol. It then closes the ports.
func (r *rawServer) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { // Closing the listener ends this goroutine.
		for {
			q, err := r.quic.Accept(ctx)
			if err != nil {
				return ignoreIfCanceled(ctx, err)
			}
			if s, err := q.AcceptStream(ctx); err == nil {
				discardAndAck(ctx, s)
				_ = s.Close()
				_ = wait.For(ctx, q.Context().Done()) // The client closes the connection when it has received the ack.
			}
		}
	})
	g.Go(func() error { // Closing the listener ends this goroutine.
		for {
			c, err := r.tls.Accept()
			if err != nil {
				return ignoreIfCanceled(ctx, err)
			}
			discardAndAck(ctx, c)
			_ = c.Close()
		}
	})
	g.Go(func() error {
		<-ctx.Done()
		return errors.Join(r.transport.Close(), r.transport.Conn.Close(), r.tls.Close())
	})
	return g.Wait()
}

// ignoreIfCanceled returns nil if ctx is done, and err otherwise.
func ignoreIfCanceled(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// rawStream is a QUIC stream or a TLS connection.
type rawStream interface {
	io.ReadWriter
	SetDeadline(time.Time) error
}

// discardAndAck reads s to its end, and then writes one byte as an ack. It returns early if ctx is done.
func discardAndAck(ctx context.Context, s rawStream) {
	stop := context.AfterFunc(ctx, func() { _ = s.SetDeadline(time.Unix(1, 0)) }) // A deadline in the past interrupts all I/O.
	defer stop()
	buf := make([]byte, rawReadBytes)
	for {
		if _, err := s.Read(buf); err == io.EOF {
			_, _ = s.Write(buf[:1]) // The client notices if the ack does not arrive.
			return
		} else if err != nil {
			return
		}
	}
}

// measureQUIC measures raw QUIC throughput. It writes to the rawServer at addr for about d, and returns the rate in bytes
// per second, counting the time until the server has read everything.
func measureQUIC(ctx context.Context, addr string, d time.Duration) (float64, error) {
	conf, err := newRawTLSConfig()
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, d+rawOverheadTimeout)
	defer cancel()
	q, err := quic.DialAddr(ctx, addr, conf, nil)
	if err != nil {
		return 0, fmt.Errorf("open a raw QUIC connection: %w", err)
	}
	defer q.CloseWithError(0, "")
	s, err := q.OpenStreamSync(ctx)
	if err != nil {
		return 0, fmt.Errorf("open a raw QUIC stream: %w", err)
	}
	return measureThroughput(ctx, s, s.Close, d)
}

// measureTLS measures the throughput of raw TLS over TCP, in the same way as measureQUIC.
func measureTLS(ctx context.Context, addr string, d time.Duration) (float64, error) {
	conf, err := newRawTLSConfig()
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, d+rawOverheadTimeout)
	defer cancel()
	c, err := (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return 0, fmt.Errorf("open a raw TLS connection: %w", err)
	}
	defer c.Close()
	return measureThroughput(ctx, c, c.(*tls.Conn).CloseWrite, d)
}

// measureThroughput writes random data to s for about d, waits for the server's ack, and returns the bytes per second.
func measureThroughput(ctx context.Context, s rawStream, closeWrite func() error, d time.Duration) (float64, error) {
	stop := context.AfterFunc(ctx, func() { _ = s.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	buf := make([]byte, rawWriteBytes)
	_, _ = rand.Read(buf)
	sent, startedAt := 0, time.Now()
	for time.Since(startedAt) < d {
		n, err := s.Write(buf)
		if err != nil {
			return 0, fmt.Errorf("write a raw stream: %w", err)
		}
		sent += n
	}
	if err := closeWrite(); err != nil {
		return 0, fmt.Errorf("end a raw stream: %w", err)
	}
	if _, err := io.ReadFull(s, buf[:1]); err != nil {
		return 0, fmt.Errorf("wait for the end of a raw stream: %w", err)
	}
	return float64(sent) / time.Since(startedAt).Seconds(), nil
}

// newRawTLSConfig returns a configuration for mutual TLS 1.3 with a throwaway certificate, for either end. Certificates
// are not verified, since that would affect only the cost of the handshake, and not the throughput of the stream.
func newRawTLSConfig() (*tls.Config, error) {
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make a key: %w", err)
	}
	cert := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, pub, key)
	if err != nil {
		return nil, fmt.Errorf("make a certificate: %w", err)
	}
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		ClientAuth:   tls.RequireAnyClientCert, InsecureSkipVerify: true,
		MinVersion: tls.VersionTLS13, NextProtos: []string{"weir-raw"},
	}, nil
}
