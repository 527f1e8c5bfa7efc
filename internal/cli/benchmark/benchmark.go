// Package benchmark is `weir bench`. It starts a process for each node of a chain, and measures records, raw QUIC and raw TLS in
// alternating rounds. Run is the parent, and Serve each child.
package benchmark

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"weir/node/api"
	"weir/topology"

	"weir/internal/base/bytesize"
	"weir/internal/base/terminal"
	"weir/internal/benchharness"
	"weir/internal/exitcode"
)

// The defaults and limits of a Config.
const (
	DefaultRecordSize bytesize.Bytes = 128 // the size that docs and notes measure with
	sizeMax           bytesize.Bytes = 16 << 20
	MaxHops                          = 8
	DefaultRounds                    = 10
	MaxRounds                        = 100
)

// The parts of a round, and the time before the first one. A round is short, so that other work of the machine disturbs all parts
// alike. A part is long compared with its start.
const (
	quicTime    = 400 * time.Millisecond
	recordsTime = 600 * time.Millisecond
	tlsTime     = 200 * time.Millisecond
	lightTime   = 300 * time.Millisecond
	warmTime    = 500 * time.Millisecond // links come up; credit and congestion windows grow

	// Light load is a record each lightEvery, and at most this part of what goes at full.
	lightEvery = time.Millisecond
	lightPart  = 10
)

// Config is what `bench` was asked to do.
type Config struct {
	Hops     int
	Size     bytesize.Bytes
	Data     string // DataRandom or DataText; "" = DataRandom
	Compress string // of all edges; "" = auto
	Rounds   int
	JSON     bool
	HTTP     string
}

// validate refuses what cannot be measured.
func (c Config) validate() error {
	switch {
	case c.Hops < 1 || c.Hops > MaxHops:
		return exitcode.Errorf(exitcode.Usage, "--hops %d: choose 1 to %d", c.Hops, MaxHops)
	case c.Size > sizeMax:
		return exitcode.Errorf(exitcode.Usage, "--size %s: a record holds at most %s", c.Size, sizeMax)
	case !slices.Contains([]string{"", DataRandom, DataText}, c.Data):
		return exitcode.Errorf(exitcode.Usage, "--data %s: choose random or text", c.Data)
	case !slices.Contains([]topology.Compression{"", topology.CompressAuto, topology.CompressOff, topology.CompressS2, topology.CompressZstd}, topology.Compression(c.Compress)):
		return exitcode.Errorf(exitcode.Usage, "--compress %s: choose auto, off, s2 or zstd", c.Compress)
	case c.Rounds < 1 || c.Rounds > MaxRounds:
		return exitcode.Errorf(exitcode.Usage, "--rounds %d: choose 1 to %d", c.Rounds, MaxRounds)
	}
	return api.TCP{Addr: c.HTTP}.Check()
}

// benchFigures are what `bench --json` prints: medians of the rounds.
type benchFigures struct {
	Hops               int     `json:"hops"`
	Size               int     `json:"size"`
	Seconds            float64 `json:"seconds"` // that records went, in all rounds
	RecordsPerSecond   float64 `json:"records_per_s"`
	BytesPerSecond     float64 `json:"bytes_per_s"`       // of bodies
	CPUMicros          float64 `json:"cpu_us_per_record"` // all processes together
	P50Micros          float64 `json:"p50_us"`            // tap to sink, at light load
	P99Micros          float64 `json:"p99_us"`
	QUICBytesPerSecond float64 `json:"raw_quic_bytes_per_s"`
	TLSBytesPerSecond  float64 `json:"tls_bytes_per_s"`
}

// rounds is what the rounds gave, one entry each.
type rounds struct {
	quic, tls, records, cpu []float64 // bytes, bytes and records a second; microseconds a record
	seconds                 float64
}

// figures are the medians.
func (r rounds) figures(cfg Config) benchFigures {
	rate := median(r.records)
	return benchFigures{
		Hops: cfg.Hops, Size: int(cfg.Size), Seconds: rounded(r.seconds, 1000),
		RecordsPerSecond: rounded(rate, 1), BytesPerSecond: rounded(rate*float64(cfg.Size), 1),
		CPUMicros:          rounded(median(r.cpu), 1000),
		QUICBytesPerSecond: rounded(median(r.quic), 1), TLSBytesPerSecond: rounded(median(r.tls), 1),
	}
}

func median(xs []float64) float64 {
	return benchharness.Median(xs, func(x float64) float64 { return x })
}

// rounded is x as a multiple of 1/parts.
func rounded(x, parts float64) float64 { return math.Round(x*parts) / parts }

// write prints the figures for a program or for people.
func (f benchFigures) write(w io.Writer, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(w).Encode(f)
	}
	b := new(strings.Builder)
	fmt.Fprintf(b, "%s a second of %s over %s between %d processes\n", api.Plural(uint64(f.RecordsPerSecond), "record"),
		api.Plural(uint64(f.Size), "byte"), api.Plural(uint64(f.Hops), "hop"), f.Hops+1)
	t := terminal.NewTable("", ">MB/s", "")
	for _, row := range []struct {
		name  string
		bytes float64
		note  string
	}{
		{"weir", f.BytesPerSecond, fmt.Sprintf("%.2f µs of CPU a record", f.CPUMicros)},
		{"raw QUIC", f.QUICBytesPerSecond, fmt.Sprintf("weir has %.2f of it", f.BytesPerSecond/f.QUICBytesPerSecond)},
		{"raw TLS", f.TLSBytesPerSecond, fmt.Sprintf("weir has %.2f of it", f.BytesPerSecond/f.TLSBytesPerSecond)},
	} {
		t.AddRow(row.name, fmt.Sprintf("%.1f", row.bytes/1e6), row.note)
	}
	t.Render(b, "  ")
	fmt.Fprintf(b, "at light load from tap to sink: p50 %.0f µs, p99 %.0f µs\n", f.P50Micros, f.P99Micros)
	_, err := io.WriteString(w, b.String())
	return err
}
