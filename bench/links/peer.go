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

	"weir/internal/benchharness"
)

// quietMax is how long a receiver waits for one more record before it takes the rest for lost.
const quietMax = 3 * time.Second

// sender is the sending end of a tool other than weir.
type sender struct {
	send  func(body []byte) error // may keep body, which never changes
	flush func(sent uint64) error // waits until the tool has confirmed all records so far, as far as it confirms any
}

// peer is a process of a tool other than weir. Its goroutines end with the process.
type peer struct {
	seat
	tls *tls.Config

	sender
	corpus, rest []byte
	sent         uint64

	arrived atomic.Uint64
	told    uint64 // how many of arrived have been reported

	mu   sync.Mutex
	lags []time.Duration
}

// serve reads a seat and then orders, and answers each until stdin ends.
func serve(stdin io.Reader, stdout io.Writer) error {
	in, out := json.NewDecoder(stdin), json.NewEncoder(stdout)
	p := new(peer)
	if err := in.Decode(&p.seat); err != nil {
		return err
	}
	addr, err := p.open()
	for a := (benchharness.Response{Addr: addr}); err == nil; {
		var o benchharness.Request
		if out.Encode(a) != nil || in.Decode(&o) != nil {
			return nil // The parent is done.
		}
		a, err = p.do(o)
	}
	return err
}

// open makes the end that the seat names, and returns its address if it listens.
func (p *peer) open() (addr string, err error) {
	if p.Relay != nil {
		return "", p.Relay.open()
	}
	if p.tls, err = readTLS(p.Dir); err != nil {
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
	if p.Index > 0 {
		return listen()
	}
	if p.corpus, err = os.ReadFile(filepath.Join(p.Dir, corpusFile)); err != nil {
		return "", err
	}
	p.sender, err = dial()
	return "", err
}

func (p *peer) do(o benchharness.Request) (a benchharness.Response, err error) {
	switch o.Do {
	case benchharness.OpRecords:
		return p.records(o)
	case benchharness.OpArrived:
		return p.await(o.Records, quietMax), nil
	case benchharness.OpLatencies:
		p.mu.Lock()
		defer p.mu.Unlock()
		a = benchharness.LatencyResponse(p.lags)
		p.lags = nil
		return a, nil
	}
	return a, fmt.Errorf("unknown order %q", o.Do)
}

// records cuts records from the corpus as weir's tap does, and sends at least one.
func (p *peer) records(o benchharness.Request) (a benchharness.Response, err error) {
	var over atomic.Bool
	began := time.Now()
	time.AfterFunc(o.For, func() { over.Store(true) })
	for ; a.Records == 0 || !over.Load(); a.Records++ {
		if len(p.rest) < p.Size {
			p.rest = p.corpus
		}
		body := p.rest[:p.Size:p.Size]
		p.rest = p.rest[p.Size:]
		if o.Every > 0 {
			time.Sleep(time.Until(began.Add(time.Duration(a.Records) * o.Every)))
		}
		if p.Light {
			body = slices.Clone(body)
			binary.BigEndian.PutUint64(body, uint64(time.Now().UnixNano()))
		}
		if err := p.send(body); err != nil {
			return a, err
		}
	}
	p.sent += a.Records
	err = p.flush(p.sent)
	a.Took = time.Since(began)
	return a, err
}

// take counts a record that has arrived, and returns how many have. A body of another size does not count.
func (p *peer) take(body []byte) uint64 {
	if len(body) != p.Size {
		return p.arrived.Load()
	}
	if p.Light {
		lag := time.Duration(time.Now().UnixNano() - int64(binary.BigEndian.Uint64(body)))
		p.mu.Lock()
		p.lags = append(p.lags, lag)
		p.mu.Unlock()
	}
	return p.arrived.Add(1)
}

// await waits until want records have arrived since the last call, or none has for quiet. The quiet time does not count.
func (p *peer) await(want uint64, quiet time.Duration) benchharness.Response {
	began := time.Now()
	last, seen := began, p.arrived.Load()
	for seen-p.told < want && time.Since(last) < quiet {
		time.Sleep(time.Millisecond)
		if n := p.arrived.Load(); n > seen {
			last, seen = time.Now(), n
		}
	}
	a := benchharness.Response{Records: seen - p.told, Took: last.Sub(began)}
	p.told = seen
	return a
}

// fatal ends the process if a goroutine that nobody waits for has failed. The parent reports the message.
func fatal(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
