//go:build linux

package main

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"weir/bench/internal/driver"
	"weir/internal/cli/benchharness"
)

// The receiver counts each record that gRPC or raw QUIC sends exactly once, and measures its latency.
func TestPeersCountAndTimeEachRecord(t *testing.T) {
	dir := t.TempDir()
	if err := writeCertificate(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, corpusFile), make([]byte, 250), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tool := range []tool{grpcTLS, rawQUIC} {
		receiver := &peer{childConfig: childConfig{ChildConfig: benchharness.ChildConfig{Index: 1, Size: 100, Host: "127.0.0.1"}, Tool: tool, Dir: dir, Light: true}}
		addr, err := receiver.start()
		if err != nil {
			t.Fatal(err)
		}
		sender := &peer{childConfig: childConfig{ChildConfig: benchharness.ChildConfig{Size: 100, Join: addr}, Tool: tool, Dir: dir, Light: true}}
		if _, err := sender.start(); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			sent, err := sender.sendRecords(benchharness.Request{For: 10 * time.Millisecond, Every: time.Millisecond})
			got := receiver.awaitArrivals(sent.Records, time.Minute)
			latencies, _ := receiver.handleRequest(benchharness.Request{Do: benchharness.OpLatencies})
			if err != nil || got.Records == 0 || got.Records != sent.Records || latencies.P50 <= 0 || latencies.P99 > time.Hour {
				t.Errorf("%s: %d of %d records arrived, after %s to %s: %v", tool, got.Records, sent.Records, latencies.P50, latencies.P99, err)
			}
		}
	}
}

func TestTruncatedRecordIsNotCounted(t *testing.T) {
	p := &peer{childConfig: childConfig{ChildConfig: benchharness.ChildConfig{Size: 2}}}
	p.countRecord([]byte("ab"))
	p.countRecord([]byte("a"))
	if got := p.awaitArrivals(2, time.Millisecond); got.Records != 1 || got.Took != 0 {
		t.Errorf("%d records in %s", got.Records, got.Took)
	}
}

// The relay preserves the order and the contents of packets, and delays each one.
func TestRelayDelaysPacketsInOrder(t *testing.T) {
	pair := func(flags int) [2]int {
		fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM|flags, 0)
		if err != nil {
			t.Fatal(err)
		}
		return fds
	}
	in, out, r := pair(unix.SOCK_NONBLOCK), pair(0), packetRelay{Delay: 20 * time.Millisecond}
	go r.forward(in[1], out[0])
	const packets = 2 * ringBytes / 60_000 // The ring wraps around.
	packet := func(i int) []byte { return bytes.Repeat(binary.BigEndian.AppendUint32(nil, uint32(i)), 15_000) }
	startedAt := time.Now()
	go func() {
		w := os.NewFile(uintptr(in[0]), "in")
		for i := range packets {
			_, _ = w.Write(packet(i))
		}
	}()
	from, got := os.NewFile(uintptr(out[1]), "out"), make([]byte, maxPacketBytes)
	for i := range packets {
		if n, err := from.Read(got); err != nil || !bytes.Equal(got[:n], packet(i)) || time.Since(startedAt) < r.Delay {
			t.Fatalf("packet %d is wrong or early: %d bytes after %s, %v", i, n, time.Since(startedAt), err)
		}
	}
}

func TestPrintRowsShowsMediansAndTargets(t *testing.T) {
	c := benchCase{name: "c", recordBytes: 100, tools: []tool{weirAuto, natsPlain, grpcTLS, jetStream}, minBytesPerSecond: 2e6, minRatios: map[tool]float64{natsPlain: 2, grpcTLS: 1.2}}
	var printed strings.Builder
	table := driver.NewTable(&printed, tableColumns...)
	printed.Reset()
	c.printRows(table, map[tool][]runResult{
		weirAuto:  {{bytesPerSecond: 9e6, cpuMicrosPerRecord: 1}, {bytesPerSecond: 1e6, cpuMicrosPerRecord: 3}, {bytesPerSecond: 3e6, cpuMicrosPerRecord: 2}},
		natsPlain: {{bytesPerSecond: 2e6, cpuMicrosPerRecord: 4, lostPercent: 5}},
		grpcTLS:   {{bytesPerSecond: 1e6, cpuMicrosPerRecord: 5}},
	})
	want := strings.Join([]string{
		"| c | weir auto | 30000 | 3.0 (1.0 to 9.0) | 2.00 µs |  |  | 2 MB/s |",
		"| c | NATS plain | 20000 (5 % lost) | 2.0 (2.0 to 2.0) | 4.00 µs |  | 1.50 | 2: missed |",
		"| c | gRPC | 10000 | 1.0 (1.0 to 1.0) | 5.00 µs |  | 3.00 | 1.2 |",
		"| c | JetStream | failed | | | | | |\n",
	}, "\n")
	if got := printed.String(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
