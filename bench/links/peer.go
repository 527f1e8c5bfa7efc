//go:build linux

package main

import (
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/cli/benchharness"
)

// receiveIdleTimeout is how long a receiver waits for another record before it considers the remaining ones lost.
const receiveIdleTimeout = 3 * time.Second

// recordSender is the sending end of one of the tools with which this benchmark compares weir's links: NATS, gRPC or raw
// QUIC.
type recordSender struct {
	send  func(body []byte) error // may retain body, which is never modified
	flush func(sent uint64) error // waits until all records sent so far are confirmed, if the tool confirms any
}

// A peer is a child process of the benchmark that acts as the sender or the receiver for one of those tools. The
// children that measure weir itself run "weir bench-node". Both kinds take the same requests on stdin, so the parent
// measures all tools in the same way. The goroutines of a peer end with the process.
type peer struct {
	childConfig
	tls *tls.Config

	// These fields are used by a sender. Record bodies are consecutive slices of corpus, the sample data, wrapping around at
	// its end.
	recordSender
	corpus, unsentCorpus []byte
	sentRecords          uint64

	// These fields are used by a receiver.
	arrivedRecords  atomic.Uint64
	reportedRecords uint64 // the part of arrivedRecords that awaitArrivals has already returned

	mu        sync.Mutex
	latencies []time.Duration // since the parent last fetched them; protected by mu
}

// servePeer is the main loop of a child process. It reads its configuration from stdin, and then responds to
// requests until stdin is closed.
func servePeer(stdin io.Reader, stdout io.Writer) error {
	in, out := json.NewDecoder(stdin), json.NewEncoder(stdout)
	p := new(peer)
	if err := in.Decode(&p.childConfig); err != nil {
		return err
	}
	addr, err := p.start()
	for resp := (benchharness.Response{Addr: addr}); err == nil; {
		var req benchharness.Request
		if out.Encode(resp) != nil || in.Decode(&req) != nil {
			return nil // The parent is done.
		}
		resp, err = p.handleRequest(req)
	}
	return err
}

// start starts the sender, the receiver, or the packet relay that emulates a slow network, as the configuration
// demands. It returns the address if it listens.
func (p *peer) start() (addr string, err error) {
	if p.Relay != nil {
		return "", p.Relay.start()
	}
	if p.tls, err = loadTLSConfig(p.Dir); err != nil {
		return "", err
	}
	dial, listen := p.dialNATS, p.subscribeNATS
	switch p.Tool {
	case jetStream:
		dial, listen = p.dialJetStream, p.consumeJetStream
	case grpcTLS:
		dial, listen = p.dialGRPC, p.listenGRPC
	case rawQUIC:
		dial, listen = p.dialQUIC, p.listenQUIC
	}
	// Index 0 is the sender, and index 1 the receiver.
	if p.Index > 0 {
		return listen()
	}
	if p.corpus, err = os.ReadFile(filepath.Join(p.Dir, corpusFile)); err != nil {
		return "", err
	}
	p.recordSender, err = dial()
	return "", err
}

// handleRequest executes the operation that req.Do names.
func (p *peer) handleRequest(req benchharness.Request) (resp benchharness.Response, err error) {
	switch req.Do {
	case benchharness.OpRecords:
		return p.sendRecords(req)
	// The parent asks the receiver to wait for req.Records records.
	case benchharness.OpArrived:
		return p.awaitArrivals(req.Records, receiveIdleTimeout), nil
	case benchharness.OpLatencies:
		p.mu.Lock()
		defer p.mu.Unlock()
		resp = benchharness.LatencyResponse(p.latencies)
		p.latencies = nil
		return resp, nil
	}
	return resp, fmt.Errorf("unknown order %q", req.Do)
}

// sendRecords sends records for the duration req.For, and always at least one. If req.Every is set, it sends one per
// such interval. Each record is the next p.Size bytes of the corpus, just as when weir itself is measured.
func (p *peer) sendRecords(req benchharness.Request) (resp benchharness.Response, err error) {
	var timeUp atomic.Bool
	startedAt := time.Now()
	time.AfterFunc(req.For, func() { timeUp.Store(true) })
	for ; resp.Records == 0 || !timeUp.Load(); resp.Records++ {
		if len(p.unsentCorpus) < p.Size {
			p.unsentCorpus = p.corpus
		}
		body := p.unsentCorpus[:p.Size:p.Size]
		p.unsentCorpus = p.unsentCorpus[p.Size:]
		if req.Every > 0 {
			time.Sleep(time.Until(startedAt.Add(time.Duration(resp.Records) * req.Every)))
		}
		// Light is set when the benchmark measures latency under light load. Each record then starts with its send time.
		if p.Light {
			body = slices.Clone(body)
			binary.BigEndian.PutUint64(body, uint64(time.Now().UnixNano()))
		}
		if err := p.send(body); err != nil {
			return resp, err
		}
	}
	p.sentRecords += resp.Records
	err = p.flush(p.sentRecords)
	resp.Took = time.Since(startedAt)
	return resp, err
}

// countRecord counts a received record, and returns the total so far. A body of the wrong size is not counted.
func (p *peer) countRecord(body []byte) uint64 {
	if len(body) != p.Size {
		return p.arrivedRecords.Load()
	}
	if p.Light {
		latency := time.Duration(time.Now().UnixNano() - int64(binary.BigEndian.Uint64(body)))
		p.mu.Lock()
		p.latencies = append(p.latencies, latency)
		p.mu.Unlock()
	}
	return p.arrivedRecords.Add(1)
}

// awaitArrivals waits until want records have arrived since the previous call, or until none has arrived for
// idleTimeout. The reported duration ends at the last arrival.
func (p *peer) awaitArrivals(want uint64, idleTimeout time.Duration) benchharness.Response {
	startedAt := time.Now()
	lastArrivalAt, seen := startedAt, p.arrivedRecords.Load()
	for seen-p.reportedRecords < want && time.Since(lastArrivalAt) < idleTimeout {
		time.Sleep(time.Millisecond)
		if n := p.arrivedRecords.Load(); n > seen {
			lastArrivalAt, seen = time.Now(), n
		}
	}
	resp := benchharness.Response{Records: seen - p.reportedRecords, Took: lastArrivalAt.Sub(startedAt)}
	p.reportedRecords = seen
	return resp
}

// exitOnError exits the process if err is not nil. It is for goroutines that nobody waits for. The parent reports the
// message.
func exitOnError(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
