//go:build linux

package main

import (
	"context"
	"io"
	"net"

	"github.com/quic-go/quic-go"
)

// quicWindowBytes is the window of the stream and of the connection from the start. It allows 1.3 GB/s at 50 ms of round trip.
const quicWindowBytes = 64 << 20

func (p *peer) quicConfig() *quic.Config {
	p.tls.NextProtos = []string{serverName}
	return &quic.Config{
		InitialStreamReceiveWindow: quicWindowBytes, MaxStreamReceiveWindow: quicWindowBytes,
		InitialConnectionReceiveWindow: quicWindowBytes, MaxConnectionReceiveWindow: quicWindowBytes,
	}
}

// dialQUIC writes to one stream, without frames or acks of its own.
func (p *peer) dialQUIC() (sender, error) {
	c, err := quic.DialAddr(context.Background(), p.Join, p.tls, p.quicConfig())
	if err != nil {
		return sender{}, err
	}
	s, err := c.OpenUniStream()
	return sender{
		send: func(body []byte) error {
			_, err := s.Write(body)
			return err
		},
		flush: func(uint64) error { return nil },
	}, err
}

func (p *peer) listenQUIC() (string, error) {
	l, err := quic.ListenAddr(net.JoinHostPort(p.Host, "0"), p.tls, p.quicConfig())
	if err != nil {
		return "", err
	}
	go func() {
		c, err := l.Accept(context.Background())
		fatal(err)
		s, err := c.AcceptUniStream(context.Background())
		fatal(err)
		for body := make([]byte, p.Size); ; p.take(body) {
			if _, err := io.ReadFull(s, body); err != nil {
				return // The parent sees that the rest has not arrived.
			}
		}
	}()
	return l.Addr().String(), nil
}
