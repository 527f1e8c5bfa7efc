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
	"weir/internal/benchharness"
)

// Each record that gRPC or raw QUIC sends is counted once at the receiver, and is timed.
func TestPeers(t *testing.T) {
	dir := t.TempDir()
	if err := writeCertificate(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, corpusFile), make([]byte, 250), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tool := range []tool{grpcTLS, rawQUIC} {
		to := &peer{seat: seat{ChildConfig: benchharness.ChildConfig{Index: 1, Size: 100, Host: "127.0.0.1"}, Tool: tool, Dir: dir, Light: true}}
		addr, err := to.open()
		if err != nil {
			t.Fatal(err)
		}
		from := &peer{seat: seat{ChildConfig: benchharness.ChildConfig{Size: 100, Join: addr}, Tool: tool, Dir: dir, Light: true}}
		if _, err := from.open(); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			sent, err := from.records(benchharness.Request{For: 10 * time.Millisecond, Every: time.Millisecond})
			got := to.await(sent.Records, time.Minute)
			lags, _ := to.do(benchharness.Request{Do: benchharness.OpLatencies})
			if err != nil || got.Records == 0 || got.Records != sent.Records || lags.P50 <= 0 || lags.P99 > time.Hour {
				t.Errorf("%s: %d of %d records arrived, after %s to %s: %v", tool, got.Records, sent.Records, lags.P50, lags.P99, err)
			}
		}
	}
}

func TestOnlyWholeRecordsCount(t *testing.T) {
	p := &peer{seat: seat{ChildConfig: benchharness.ChildConfig{Size: 2}}}
	p.take([]byte("ab"))
	p.take([]byte("a"))
	if got := p.await(2, time.Millisecond); got.Records != 1 || got.Took != 0 {
		t.Errorf("%d records in %s", got.Records, got.Took)
	}
}

// The relay keeps the order and the bytes of packets, and delays each.
func TestRelay(t *testing.T) {
	pair := func(flags int) [2]int {
		fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM|flags, 0)
		if err != nil {
			t.Fatal(err)
		}
		return fds
	}
	in, out, r := pair(unix.SOCK_NONBLOCK), pair(0), relay{Delay: 20 * time.Millisecond}
	go r.carry(in[1], out[0])
	const packets = 2 * ringBytes / 60_000 // The ring wraps around.
	packet := func(i int) []byte { return bytes.Repeat(binary.BigEndian.AppendUint32(nil, uint32(i)), 15_000) }
	began := time.Now()
	go func() {
		w := os.NewFile(uintptr(in[0]), "in")
		for i := range packets {
			_, _ = w.Write(packet(i))
		}
	}()
	from, got := os.NewFile(uintptr(out[1]), "out"), make([]byte, packetBytesMax)
	for i := range packets {
		if n, err := from.Read(got); err != nil || !bytes.Equal(got[:n], packet(i)) || time.Since(began) < r.Delay {
			t.Fatalf("packet %d is wrong or early: %d bytes after %s, %v", i, n, time.Since(began), err)
		}
	}
}

func TestRows(t *testing.T) {
	c := benchCase{name: "c", size: 100, tools: []tool{weirAuto, natsPlain, grpcTLS, jetStream}, rate: 2e6, ratios: map[tool]float64{natsPlain: 2, grpcTLS: 1.2}}
	var printed strings.Builder
	table := driver.NewTable(&printed, columns...)
	printed.Reset()
	c.print(table, map[tool][]result{
		weirAuto:  {{bytes: 9e6, cpu: 1}, {bytes: 1e6, cpu: 3}, {bytes: 3e6, cpu: 2}},
		natsPlain: {{bytes: 2e6, cpu: 4, lost: 5}},
		grpcTLS:   {{bytes: 1e6, cpu: 5}},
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
