//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/cli/benchharness"
)

const (
	// lightLoadInterval is the time between two records in a benchmark case that measures latency under a light load.
	lightLoadInterval = time.Millisecond
	// wanDurationFactor is how many times longer a run lasts on an emulated network than on loopback. Congestion and
	// flow-control windows need many round trips to grow there.
	wanDurationFactor = 4
	// drainTimeout bounds the wait for records in flight. On a lossy network, a full window takes tens of seconds to drain.
	drainTimeout = 2 * time.Minute
)

// toolProcesses is the set of child processes that take part in one run of one tool. A tool is one of the transports
// that the benchmark compares, such as weir's links, raw QUIC or NATS. The benchmark controls each child by sending it
// a request and reading its response (roundTrip).
type toolProcesses struct {
	tool             tool
	sender, receiver *childProcess
	all              []*childProcess // the sender, the receiver, and the broker if the tool has one
}

// measureRun starts the processes of a tool, warms them up, measures one run, and stops them again. No process of
// another tool is alive meanwhile.
func (b benchRunner) measureRun(ctx context.Context, c benchCase, t tool, endpoints networkEndpoints, run int) (r runResult, err error) {
	// Ask the sender to send records for the duration For, and allow it the additional time Wait for their acks.
	req := benchharness.Request{Do: benchharness.OpRecords, For: b.runDuration, Wait: drainTimeout}
	if c.network != loopback {
		req.For *= wanDurationFactor
	}
	if c.isLightLoad {
		// Send one record per interval, instead of as many as possible.
		req.Every = lightLoadInterval
	}
	size := c.recordBytes
	if t == rawQUIC {
		size = chunkBytes // A raw stream has no records, so each write of this size counts as one.
	}
	ctx, cancel := context.WithTimeout(ctx, 2*(req.For+drainTimeout))
	defer cancel()
	procs := &toolProcesses{tool: t}
	defer procs.stop()
	// Hops is the number of edges that a record passes, here only the one from the sender to the receiver. Bulk is the
	// record size on an optional second edge, which carries background traffic.
	cfg := childConfig{ChildConfig: benchharness.ChildConfig{Hops: 1, Size: size, Bulk: c.bulkRecordBytes, Data: c.dataKind},
		Tool: t, Dir: b.scratchDir, Light: c.isLightLoad}
	if err := procs.start(ctx, b, cfg, endpoints); err != nil {
		return r, err
	}
	if err := procs.warmUp(req); err != nil {
		return r, err
	}
	// Profile only the current build of weir. weirPrevious is an earlier release.
	if b.profileDir != "" && t.isWeir() && t != weirPrevious {
		name := filepath.Join(b.profileDir, fmt.Sprintf("%s.%s.%d", c.name, strings.TrimPrefix(string(t), "weir "), run+1))
		if err := procs.setProfileFiles(name+".tap.prof", name+".sink.prof"); err != nil {
			return r, err
		}
		defer func() { err = errors.Join(err, procs.setProfileFiles("", "")) }()
	}
	cpuBefore, beforeErr := procs.totalCPUTime()
	sent, arrived, err := procs.sendRecords(req)
	cpuAfter, afterErr := procs.totalCPUTime()
	// The receiver reports the percentiles of the latencies that it has recorded, and then discards them.
	latencies, latenciesErr := procs.receiver.roundTrip(benchharness.Request{Do: benchharness.OpLatencies})
	if err := errors.Join(beforeErr, err, afterErr, latenciesErr); err != nil {
		return r, err
	}
	if arrived.Records == 0 {
		return r, errors.New("no record arrived")
	}
	bytes := float64(arrived.Records) * float64(size)
	r = runResult{
		bytesPerSecond: bytes / arrived.Took.Seconds(), cpuMicrosPerRecord: benchharness.Micros(cpuAfter-cpuBefore) / bytes * float64(c.recordBytes),
		lostPercent: 100 * (1 - float64(arrived.Records)/float64(sent)), p50: benchharness.Micros(latencies.P50), p99: benchharness.Micros(latencies.P99),
	}
	// With background traffic, report the throughput of that second edge: its record count over its elapsed time.
	if c.bulkRecordBytes > 0 {
		r.bytesPerSecond = float64(arrived.Bulk) * float64(c.bulkRecordBytes) / arrived.BulkTook.Seconds()
	}
	return r, nil
}

// start launches the processes, and sends each its configuration. Index 0 is the sender, and index 1 the receiver. The
// process that listens must start before the one that connects to it. With weir, the receiver connects to the sender to
// join its cluster. With the other tools, the sender connects to the receiver or to the broker.
func (tp *toolProcesses) start(ctx context.Context, b benchRunner, cfg childConfig, endpoints networkEndpoints) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	startOrder := []int{1, 0}
	switch {
	case tp.tool.isWeir():
		program, startOrder = b.weirPath, []int{0, 1}
		// The cluster secret is random. The tool's name, such as "weir zstd", ends with its compression setting.
		cfg.Secret, cfg.Compress = []byte(rand.Text() + rand.Text())[:32], strings.TrimPrefix(string(tp.tool), "weir ")
		if tp.tool == weirRelayed || tp.tool == weirSSH {
			cfg.Compress = ""
			return tp.startIndirect(ctx, b, cfg, endpoints)
		}
		if tp.tool == weirPrevious {
			program, cfg.Compress = b.previousWeirPath, ""
		}
	case tp.tool.isNATS():
		if cfg.Join, err = tp.startNATS(ctx, b.scratchDir); err != nil {
			return err
		}
	}
	var children [2]*childProcess
	for _, i := range startOrder {
		if children[i], err = startProcess(ctx, endpoints.namespaces[i], program, benchharness.ChildSubcommand); err != nil {
			return err
		}
		tp.all = append(tp.all, children[i])
		cfg.Index, cfg.Host = i, endpoints.hosts[i]
		resp, err := children[i].roundTrip(cfg)
		if err != nil {
			return err
		}
		// Join is the address that the next process connects to.
		if cfg.Join == "" {
			cfg.Join = resp.Addr
		}
	}
	tp.sender, tp.receiver = children[0], children[1]
	return nil
}

// warmUp waits until records get through, and then sends for half the duration of a run, so that windows and heaps
// have grown before the measurement. It discards the latencies recorded so far.
func (tp *toolProcesses) warmUp(req benchharness.Request) error {
	req.For /= 2
	for _, phase := range []benchharness.Request{{Do: benchharness.OpRecords, For: 20 * time.Millisecond, Every: lightLoadInterval, Wait: req.Wait}, req} {
		if _, _, err := tp.sendRecords(phase); err != nil {
			return err
		}
	}
	_, err := tp.receiver.roundTrip(benchharness.Request{Do: benchharness.OpLatencies})
	return err
}

// sendRecords has the sender execute req. It returns the number of records sent, and a response with the number that
// arrived and the time until the last one did.
func (tp *toolProcesses) sendRecords(req benchharness.Request) (sent uint64, resp benchharness.Response, err error) {
	resp, err = tp.sender.roundTrip(req)
	// weir's sender counts only records that the receiver has acked, so its response already says how many arrived.
	if err != nil || tp.tool.isWeir() {
		return resp.Records, resp, err
	}
	// Ask the receiver to wait for the records that were sent, and to count those that arrive.
	arrived, err := tp.receiver.roundTrip(benchharness.Request{Do: benchharness.OpArrived, Records: resp.Records})
	return resp.Records, benchharness.Response{Records: arrived.Records, Took: resp.Took + arrived.Took}, err
}

// setProfileFiles starts CPU profiles of the sender and the receiver in the named files. Empty names stop the profiles.
func (tp *toolProcesses) setProfileFiles(sender, receiver string) error {
	_, senderErr := tp.sender.roundTrip(benchharness.Request{Do: benchharness.OpProfile, File: sender})
	_, receiverErr := tp.receiver.roundTrip(benchharness.Request{Do: benchharness.OpProfile, File: receiver})
	return errors.Join(senderErr, receiverErr)
}

func (tp *toolProcesses) totalCPUTime() (sum time.Duration, err error) {
	for _, p := range tp.all {
		used, err := p.cpuTime()
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// stop ends clients before their servers, because the session of an sshd lives as long as its client.
func (tp *toolProcesses) stop() {
	for _, p := range slices.Backward(tp.all) {
		p.stop()
	}
}
