package mux

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
)

// benchWriteBytes is the size of each write. It matches the size that links write.
const benchWriteBytes = 128 << 10

// BenchmarkStream compares a Mux stream with a plain quic-go stream. The results should be equal, because the Mux
// adds no work to the data path.
func BenchmarkStream(b *testing.B) {
	b.Run("quic-go", func(b *testing.B) { benchWrites(b, rawStream(b)) })
	b.Run("mux", func(b *testing.B) {
		n1 := startNode(b, listenUDP(b), "n1")
		n2 := startNode(b, listenUDP(b), "n2", func(m *Mux) {
			m.Handle(KindLink, func(_ context.Context, _ Peer, c net.Conn) { discardStream(c) })
		})
		c, err := n1.Open(timeoutCtx(b, 5*time.Second), "n2", n2.addr, KindLink)
		if err != nil {
			b.Fatal(err)
		}
		benchWrites(b, c)
	})
}

// discardStream reads a stream to its end, 64 KiB at a time as links do.
func discardStream(c io.ReadWriteCloser) {
	buf := make([]byte, 64<<10)
	for {
		if _, err := c.Read(buf); err != nil {
			_ = c.Close()
			return
		}
	}
}

func benchWrites(b *testing.B, w io.Writer) {
	block := make([]byte, benchWriteBytes)
	b.SetBytes(benchWriteBytes)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := w.Write(block); err != nil {
			b.Fatal(err)
		}
	}
}

// rawStream returns a plain quic-go stream between two transports. The other end discards the data.
func rawStream(b *testing.B) io.Writer {
	server := &quic.Transport{Conn: listenUDP(b)}
	client := &quic.Transport{Conn: listenUDP(b)}
	keys, err := deriveKeys(testSecret("s"), "n1")
	if err != nil {
		b.Fatal(err)
	}
	cert, pool, err := keys.issueCertificate("n1")
	if err != nil {
		b.Fatal(err)
	}
	ln, err := server.Listen(newServerTLS(cert, pool), quicConfig())
	if err != nil {
		b.Fatal(err)
	}
	ctx := timeoutCtx(b, 5*time.Second)
	conf := newClientTLS(cert, pool)
	conf.NextProtos = []string{classData.alpn()}
	q, err := client.Dial(ctx, server.Conn.LocalAddr(), conf, quicConfig())
	if err != nil {
		b.Fatal(err)
	}
	s, err := q.OpenStream()
	if err != nil {
		b.Fatal(err)
	}
	if _, err := s.Write([]byte{byte(KindLink)}); err != nil {
		b.Fatal(err)
	}
	accepted, err := ln.Accept(ctx)
	if err != nil {
		b.Fatal(err)
	}
	there, err := accepted.AcceptStream(ctx)
	if err != nil {
		b.Fatal(err)
	}
	joined := make(chan struct{})
	go func() {
		defer close(joined)
		discardStream(there)
	}()
	b.Cleanup(func() {
		_ = q.CloseWithError(0, "")
		<-joined
		for _, tr := range []*quic.Transport{client, server} {
			_ = tr.Close()
			_ = tr.Conn.Close()
		}
	})
	return s
}
