//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"weir/internal/benchharness"
)

const (
	// lightEvery is the time between two records of a light load.
	lightEvery = time.Millisecond
	// pathFactor is how many times longer a run takes on a path other than loopback, where windows need many round trips to grow.
	pathFactor = 4
	// drainMax bounds the wait for records in flight. A full window takes tens of seconds on a path with loss.
	drainMax = 2 * time.Minute
)

// team is the processes of one run.
type team struct {
	tool             tool
	sender, receiver *process
	all              []*process // with the broker, if there is one
}

// measure starts the processes of a tool, warms them up, and measures one run. No process of another tool runs meanwhile.
func (b bench) measure(ctx context.Context, c benchCase, t tool, at ends, run int) (r result, err error) {
	o := benchharness.Request{Do: benchharness.OpRecords, For: b.length, Wait: drainMax}
	if c.path != loopback {
		o.For *= pathFactor
	}
	if c.light {
		o.Every = lightEvery
	}
	size := c.size
	if t == rawQUIC {
		size = chunkBytes // A raw stream has no records.
	}
	ctx, cancel := context.WithTimeout(ctx, 2*(o.For+drainMax))
	defer cancel()
	m := &team{tool: t}
	defer m.stop()
	s := seat{ChildConfig: benchharness.ChildConfig{Hops: 1, Size: size, Bulk: c.bulk, Data: c.data}, Tool: t, Dir: b.dir, Light: c.light}
	if err := m.start(ctx, b, s, at); err != nil {
		return r, err
	}
	if err := m.warm(o); err != nil {
		return r, err
	}
	if b.profiles != "" && t.isWeir() && t != weirBefore {
		name := filepath.Join(b.profiles, fmt.Sprintf("%s.%s.%d", c.name, strings.TrimPrefix(string(t), "weir "), run+1))
		if err := m.profile(name+".tap.prof", name+".sink.prof"); err != nil {
			return r, err
		}
		defer func() { err = errors.Join(err, m.profile("", "")) }()
	}
	before, beforeErr := m.cpu()
	sent, got, err := m.records(o)
	after, afterErr := m.cpu()
	lags, lagsErr := m.receiver.ask(benchharness.Request{Do: benchharness.OpLatencies})
	if err := errors.Join(beforeErr, err, afterErr, lagsErr); err != nil {
		return r, err
	}
	if got.Records == 0 {
		return r, errors.New("no record arrived")
	}
	bytes := float64(got.Records) * float64(size)
	r = result{
		bytes: bytes / got.Took.Seconds(), cpu: benchharness.Micros(after-before) / bytes * float64(c.size),
		lost: 100 * (1 - float64(got.Records)/float64(sent)), p50: benchharness.Micros(lags.P50), p99: benchharness.Micros(lags.P99),
	}
	if c.bulk > 0 {
		r.bytes = float64(got.Bulk) * float64(c.bulk) / got.BulkTook.Seconds()
	}
	return r, nil
}

// start starts the processes. weir's sink joins its tap, and the senders of other tools dial the receiver or the broker.
func (m *team) start(ctx context.Context, b bench, s seat, at ends) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	indexes := []int{1, 0}
	switch {
	case m.tool.isWeir():
		program, indexes = b.weir, []int{0, 1}
		s.Secret, s.Compress = []byte(rand.Text() + rand.Text())[:32], strings.TrimPrefix(string(m.tool), "weir ")
		if m.tool == weirBefore {
			program, s.Compress = b.before, ""
		}
	case m.tool.isNATS():
		if s.Join, err = m.startNATS(ctx, b.dir); err != nil {
			return err
		}
	}
	var both [2]*process
	for _, i := range indexes {
		if both[i], err = start(ctx, at.namespaces[i], program, benchharness.ChildSubcommand); err != nil {
			return err
		}
		m.all = append(m.all, both[i])
		s.Index, s.Host = i, at.hosts[i]
		hello, err := both[i].ask(s)
		if err != nil {
			return err
		}
		if s.Join == "" {
			s.Join = hello.Addr
		}
	}
	m.sender, m.receiver = both[0], both[1]
	return nil
}

// warm waits until records arrive, and then sends for half of a run, so that windows and heaps have grown.
func (m *team) warm(o benchharness.Request) error {
	o.For /= 2
	for _, o := range []benchharness.Request{{Do: benchharness.OpRecords, For: 20 * time.Millisecond, Every: lightEvery, Wait: o.Wait}, o} {
		if _, _, err := m.records(o); err != nil {
			return err
		}
	}
	_, err := m.receiver.ask(benchharness.Request{Do: benchharness.OpLatencies})
	return err
}

// records carries out an order to send. It returns how many records were sent, how many arrived, and how long it took until the last did.
func (m *team) records(o benchharness.Request) (sent uint64, got benchharness.Response, err error) {
	got, err = m.sender.ask(o)
	if err != nil || m.tool.isWeir() { // weir's tap counts only what the sink has acked.
		return got.Records, got, err
	}
	rest, err := m.receiver.ask(benchharness.Request{Do: benchharness.OpArrived, Records: got.Records})
	return got.Records, benchharness.Response{Records: rest.Records, Took: got.Took + rest.Took}, err
}

func (m *team) profile(sender, receiver string) error {
	_, senderErr := m.sender.ask(benchharness.Request{Do: benchharness.OpProfile, File: sender})
	_, receiverErr := m.receiver.ask(benchharness.Request{Do: benchharness.OpProfile, File: receiver})
	return errors.Join(senderErr, receiverErr)
}

func (m *team) cpu() (sum time.Duration, err error) {
	for _, p := range m.all {
		used, err := p.cpu()
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

func (m *team) stop() {
	for _, p := range m.all {
		p.stop()
	}
}
