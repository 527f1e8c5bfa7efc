//go:build linux

package main

import (
	"context"
	"io"
	"net"

	"github.com/quic-go/quic-go"
)

// quicWindowBytes is the initial and maximum flow-control window of both the stream and the connection. It allows
// 1.3 GB/s at a round-trip time of 50 ms.
const quicWindowBytes = 64 << 20

// configureQUIC sets the ALPN protocol in p.tls, which QUIC requires, and returns the QUIC settings. A peer is a child
// process of the benchmark that sends or receives.
func (p *peer) configureQUIC() *quic.Config {
	p.tls.NextProtos = []string{serverName}
	return &quic.Config{
		InitialStreamReceiveWindow: quicWindowBytes, MaxStreamReceiveWindow: quicWindowBytes,
		InitialConnectionReceiveWindow: quicWindowBytes, MaxConnectionReceiveWindow: quicWindowBytes,
	}
}

// dialQUIC opens the sending end of the raw QUIC benchmark, which shows the throughput of the transport below weir's
// links. p.Join is the receiver's address. The sender writes to a single stream, and adds no framing or acks.
func (p *peer) dialQUIC() (recordSender, error) {
	c, err := quic.DialAddr(context.Background(), p.Join, p.tls, p.configureQUIC())
	if err != nil {
		return recordSender{}, err
	}
	s, err := c.OpenUniStream()
	return recordSender{
		send: func(body []byte) error {
			_, err := s.Write(body)
			return err
		},
		flush: func(uint64) error { return nil }, // There are no acks to wait for.
	}, err
}

// listenQUIC starts the receiving end, and returns its address. Every p.Size bytes of the stream count as one record.
func (p *peer) listenQUIC() (string, error) {
	l, err := quic.ListenAddr(net.JoinHostPort(p.Host, "0"), p.tls, p.configureQUIC())
	if err != nil {
		return "", err
	}
	go func() {
		c, err := l.Accept(context.Background())
		exitOnError(err)
		s, err := c.AcceptUniStream(context.Background())
		exitOnError(err)
		for body := make([]byte, p.Size); ; p.countRecord(body) {
			if _, err := io.ReadFull(s, body); err != nil {
				return // The parent process notices that the remaining records have not arrived.
			}
		}
	}()
	return l.Addr().String(), nil
}
