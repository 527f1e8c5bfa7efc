//go:build linux

package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	natsServer = "nats-server"
	subject    = "r"
	// natsFlightBytes bounds what JetStream's publisher has in flight, and what its consumer asks for at once.
	natsFlightBytes = 16 << 20
	// natsFlightMax bounds the same in records. It is the client's default for PublishAsync.
	natsFlightMax = 4000
	// natsAckEvery is how many records one ack of JetStream's consumer covers.
	natsAckEvery = 128
	// natsHeldBytes is what the server may hold for a subscriber or in a stream. Its default of 64 MiB drops a subscriber that lags.
	natsHeldBytes = 1 << 30
)

// startNATS starts a server on loopback, and returns its address when it listens.
func (m *team) startNATS(ctx context.Context, dir string) (addr string, err error) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	addr = free.Addr().String()
	_ = free.Close()
	conf := fmt.Sprintf("listen: %q\nmax_pending: %d\n", addr, natsHeldBytes)
	if m.tool != natsPlain {
		conf += fmt.Sprintf("tls {cert_file: %q, key_file: %[1]q}\n", filepath.Join(dir, certificateFile))
	}
	if m.tool == jetStream {
		conf += fmt.Sprintf("jetstream {store_dir: %q, max_memory_store: %d}\n", dir, 2*natsHeldBytes)
	}
	file := filepath.Join(dir, "nats.conf")
	if err := os.WriteFile(file, []byte(conf), 0o600); err != nil {
		return "", err
	}
	server, err := start(ctx, "", natsServer, "-c", file)
	if err != nil {
		return "", err
	}
	m.all = append(m.all, server)
	for began := time.Now(); time.Since(began) < 10*time.Second && ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		if c, err := net.Dial("tcp", addr); err == nil {
			return addr, c.Close()
		}
	}
	server.stop()
	return "", fmt.Errorf("%s does not listen: %s", natsServer, &server.stderr)
}

func (p *peer) connectNATS() (*nats.Conn, error) {
	if p.Tool == natsPlain {
		return nats.Connect(p.Join)
	}
	return nats.Connect(p.Join, nats.Secure(p.tls))
}

// dialNATS publishes into the client's buffer, and flushes only at the end.
func (p *peer) dialNATS() (sender, error) {
	c, err := p.connectNATS()
	return sender{
		send:  func(body []byte) error { return c.Publish(subject, body) },
		flush: func(uint64) error { return c.FlushTimeout(drainMax) },
	}, err
}

// subscribeNATS subscribes with a callback and without limits, so that the client drops nothing.
func (p *peer) subscribeNATS() (string, error) {
	c, err := p.connectNATS()
	if err != nil {
		return "", err
	}
	sub, err := c.Subscribe(subject, func(m *nats.Msg) { p.take(m.Data) })
	if err != nil {
		return "", err
	}
	if err := sub.SetPendingLimits(-1, -1); err != nil {
		return "", err
	}
	return "", c.Flush()
}

func (p *peer) connectJetStream() (js jetstream.JetStream, flight int, err error) {
	c, err := p.connectNATS()
	if err != nil {
		return nil, 0, err
	}
	flight = min(natsFlightMax, natsFlightBytes/p.Size)
	js, err = jetstream.New(c, jetstream.WithPublishAsyncMaxPending(flight),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { fatal(err) }))
	return js, flight, err
}

// dialJetStream publishes asynchronously. The server acks each record.
func (p *peer) dialJetStream() (sender, error) {
	js, _, err := p.connectJetStream()
	patience := jetstream.WithStallWait(drainMax)
	return sender{
		send: func(body []byte) error {
			_, err := js.PublishAsync(subject, body, patience)
			return err
		},
		flush: func(uint64) error {
			<-js.PublishAsyncComplete()
			return nil
		},
	}, err
}

// consumeJetStream makes a stream in memory, because weir's links do not write to disk either, and pulls from it with cumulative acks.
func (p *peer) consumeJetStream() (string, error) {
	js, flight, err := p.connectJetStream()
	if err != nil {
		return "", err
	}
	ctx := context.Background()
	s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: subject, Storage: jetstream.MemoryStorage, MaxBytes: natsHeldBytes})
	if err != nil {
		return "", err
	}
	c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{AckPolicy: jetstream.AckAllPolicy, AckWait: time.Hour, MaxAckPending: -1})
	if err != nil {
		return "", err
	}
	_, err = c.Consume(func(m jetstream.Msg) {
		if p.take(m.Data())%natsAckEvery == 0 {
			fatal(m.Ack())
		}
	}, jetstream.PullMaxMessages(flight))
	return "", err
}
