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
	natsServerProgram = "nats-server"
	natsSubject       = "r"
	// maxJetStreamInflightBytes bounds what the JetStream publisher has in flight, and what the consumer pulls in one
	// request.
	maxJetStreamInflightBytes = 16 << 20
	// maxJetStreamInflightRecords is the same bound in records. It is the client's default for PublishAsync.
	maxJetStreamInflightRecords = 4000
	// jetStreamRecordsPerAck is how many records one cumulative ack of the JetStream consumer covers.
	jetStreamRecordsPerAck = 128
	// maxNATSBufferedBytes is how much the server may buffer for a subscriber or in a stream. With its default of 64 MiB,
	// the server disconnects a subscriber that lags.
	maxNATSBufferedBytes = 1 << 30
)

// startNATS starts the broker for a benchmark run, and adds it to procs, the child processes of that run. The benchmark
// compares weir's links with other transports, called tools. Three of them need this broker: core NATS without TLS
// (natsPlain), core NATS with TLS, and JetStream. startNATS returns the broker's loopback address once it is listening.
func (procs *toolProcesses) startNATS(ctx context.Context, dir string) (addr string, err error) {
	portProbe, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	addr = portProbe.Addr().String()
	_ = portProbe.Close()
	conf := fmt.Sprintf("listen: %q\nmax_pending: %d\n", addr, maxNATSBufferedBytes)
	if procs.tool != natsPlain {
		conf += fmt.Sprintf("tls {cert_file: %q, key_file: %[1]q}\n", filepath.Join(dir, certificateFile))
	}
	if procs.tool == jetStream {
		conf += fmt.Sprintf("jetstream {store_dir: %q, max_memory_store: %d}\n", dir, 2*maxNATSBufferedBytes)
	}
	file := filepath.Join(dir, "nats.conf")
	if err := os.WriteFile(file, []byte(conf), 0o600); err != nil {
		return "", err
	}
	server, err := startProcess(ctx, "", natsServerProgram, "-c", file)
	if err != nil {
		return "", err
	}
	procs.all = append(procs.all, server)
	for startedAt := time.Now(); time.Since(startedAt) < 10*time.Second && ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		if c, err := net.Dial("tcp", addr); err == nil {
			return addr, c.Close()
		}
	}
	server.stop()
	return "", fmt.Errorf("%s does not listen: %s", natsServerProgram, &server.stderr)
}

// connectNATS connects p to the broker, whose address is p.Join. A peer is the sending or the receiving process of a
// benchmark run.
func (p *peer) connectNATS() (*nats.Conn, error) {
	if p.Tool == natsPlain {
		return nats.Connect(p.Join)
	}
	return nats.Connect(p.Join, nats.Secure(p.tls))
}

// dialNATS opens the sending end for core NATS. It publishes into the client's buffer, and flushes only at the end.
func (p *peer) dialNATS() (recordSender, error) {
	c, err := p.connectNATS()
	return recordSender{
		send:  func(body []byte) error { return c.Publish(natsSubject, body) },
		flush: func(uint64) error { return c.FlushTimeout(drainTimeout) },
	}, err
}

// subscribeNATS opens the receiving end for core NATS. It removes the client's limits on buffered messages, so that the
// client drops nothing. The result is the address at which the receiver listens for senders. It is empty for NATS,
// because senders connect to the broker.
func (p *peer) subscribeNATS() (string, error) {
	c, err := p.connectNATS()
	if err != nil {
		return "", err
	}
	sub, err := c.Subscribe(natsSubject, func(m *nats.Msg) { p.countRecord(m.Data) })
	if err != nil {
		return "", err
	}
	if err := sub.SetPendingLimits(-1, -1); err != nil {
		return "", err
	}
	return "", c.Flush()
}

// connectJetStream connects to the broker, and returns how many records may be in flight. Each has p.Size bytes.
func (p *peer) connectJetStream() (js jetstream.JetStream, maxInflight int, err error) {
	c, err := p.connectNATS()
	if err != nil {
		return nil, 0, err
	}
	maxInflight = min(maxJetStreamInflightRecords, maxJetStreamInflightBytes/p.Size)
	js, err = jetstream.New(c, jetstream.WithPublishAsyncMaxPending(maxInflight),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { exitOnError(err) }))
	return js, maxInflight, err
}

// dialJetStream opens the sending end for JetStream. It publishes asynchronously, and the server acks each record.
func (p *peer) dialJetStream() (recordSender, error) {
	js, _, err := p.connectJetStream()
	stallTimeout := jetstream.WithStallWait(drainTimeout)
	return recordSender{
		send: func(body []byte) error {
			_, err := js.PublishAsync(natsSubject, body, stallTimeout)
			return err
		},
		flush: func(uint64) error {
			<-js.PublishAsyncComplete()
			return nil
		},
	}, err
}

// consumeJetStream opens the receiving end for JetStream. It creates a stream, and pulls from it with cumulative acks.
// The stream is in memory, because weir's links do not write to disk either. Like subscribeNATS, it returns no address.
func (p *peer) consumeJetStream() (string, error) {
	js, maxInflight, err := p.connectJetStream()
	if err != nil {
		return "", err
	}
	ctx := context.Background()
	s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: natsSubject, Storage: jetstream.MemoryStorage, MaxBytes: maxNATSBufferedBytes})
	if err != nil {
		return "", err
	}
	c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{AckPolicy: jetstream.AckAllPolicy, AckWait: time.Hour, MaxAckPending: -1})
	if err != nil {
		return "", err
	}
	_, err = c.Consume(func(m jetstream.Msg) {
		if p.countRecord(m.Data())%jetStreamRecordsPerAck == 0 { // countRecord returns the number of records received so far.
			exitOnError(m.Ack())
		}
	}, jetstream.PullMaxMessages(maxInflight))
	return "", err
}
