// Package benchmark implements `weir bench`, which measures the throughput and latency of weir's links on this machine.
//
// It builds a linear pipeline with one child process per node. The function Run runs in the parent process, and Serve in
// each child. The measurement consists of several short rounds. Each round has phases in which it measures weir's records
// and, for comparison, a raw QUIC stream and a raw TLS stream:
//
//	loadTap ──> copyHandler ──> … ──> latencySink    through nodes, like any pipeline
//	measureQUIC, measureTLS ────────> rawServer      bytes over one stream, without weir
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
	"weir/internal/cli/benchharness"
	"weir/internal/failure/exitcode"
)

// Defaults and limits of a Config.
const (
	DefaultRecordSize bytesize.Bytes = 128 // the size used for the measurements in the manual and the design notes
	maxRecordSize     bytesize.Bytes = 16 << 20
	MaxHops                          = 8
	DefaultRounds                    = 10
	MaxRounds                        = 100
)

// Durations of a round's phases, and of the warm-up before the first round. A round is short, so that
// other activity on the machine affects all phases equally. Each phase is still long compared with its startup time.
const (
	quicPhaseDuration      = 400 * time.Millisecond
	recordsPhaseDuration   = 600 * time.Millisecond // weir sends records at full load
	tlsPhaseDuration       = 200 * time.Millisecond
	lightLoadPhaseDuration = 300 * time.Millisecond
	warmUpDuration         = 500 * time.Millisecond // lets links come up, and credit and congestion windows grow

	// The light-load phase measures latency. It sends at most one record per minLightLoadInterval, and at most
	// 1/lightLoadDivisor of the rate reached at full load.
	minLightLoadInterval = time.Millisecond
	lightLoadDivisor     = 10
)

// Config holds the flags of `weir bench`.
type Config struct {
	Hops     int            // links that each record crosses
	Size     bytesize.Bytes // of each record
	Data     string         // DataRandom or DataText; empty means DataRandom
	Compress string         // how all edges compress records: "off", "s2", "zstd", or "auto", which is the default
	Rounds   int
	JSON     bool   // print the report as JSON
	HTTP     string // address on which the first node serves HTTP; empty for none
}

// validate returns a usage error if a setting is out of range.
func (c Config) validate() error {
	switch {
	case c.Hops < 1 || c.Hops > MaxHops:
		return exitcode.Errorf(exitcode.Usage, "--hops %d: choose 1 to %d", c.Hops, MaxHops)
	case c.Size > maxRecordSize:
		return exitcode.Errorf(exitcode.Usage, "--size %s: a record holds at most %s", c.Size, maxRecordSize)
	case !slices.Contains([]string{"", DataRandom, DataText}, c.Data):
		return exitcode.Errorf(exitcode.Usage, "--data %s: choose random or text", c.Data)
	case !slices.Contains([]topology.Compression{"", topology.CompressAuto, topology.CompressOff, topology.CompressS2, topology.CompressZstd},
		topology.Compression(c.Compress)):
		return exitcode.Errorf(exitcode.Usage, "--compress %s: choose auto, off, s2 or zstd", c.Compress)
	case c.Rounds < 1 || c.Rounds > MaxRounds:
		return exitcode.Errorf(exitcode.Usage, "--rounds %d: choose 1 to %d", c.Rounds, MaxRounds)
	}
	// Validate the address of the HTTP listener.
	return api.TCP{Addr: c.HTTP}.Check()
}

// benchReport is the result of the benchmark, as `weir bench --json` prints it. The rates and the CPU time are medians
// over the rounds.
type benchReport struct {
	Hops               int     `json:"hops"`
	Size               int     `json:"size"`
	Seconds            float64 `json:"seconds"` // time spent sending records at full load, over all rounds
	RecordsPerSecond   float64 `json:"records_per_s"`
	BytesPerSecond     float64 `json:"bytes_per_s"`       // of record bodies
	CPUMicros          float64 `json:"cpu_us_per_record"` // summed over all processes
	P50Micros          float64 `json:"p50_us"`            // latency from tap to sink, at light load
	P99Micros          float64 `json:"p99_us"`
	QUICBytesPerSecond float64 `json:"raw_quic_bytes_per_s"`
	TLSBytesPerSecond  float64 `json:"tls_bytes_per_s"`
}

// roundSamples collects the measurements, with one slice element per round.
type roundSamples struct {
	// quicRates and tlsRates are in bytes per second, recordRates in records per second, and cpuMicros in microseconds per
	// record.
	quicRates, tlsRates, recordRates, cpuMicros []float64
	fullLoadSeconds                             float64 // total time spent sending records at full load
}

// summarize returns a report with the medians of the samples. The caller adds the latencies.
func (s roundSamples) summarize(cfg Config) benchReport {
	rate := median(s.recordRates)
	return benchReport{
		Hops: cfg.Hops, Size: int(cfg.Size), Seconds: toNearestFraction(s.fullLoadSeconds, 1000),
		RecordsPerSecond: toNearestFraction(rate, 1), BytesPerSecond: toNearestFraction(rate*float64(cfg.Size), 1),
		CPUMicros:          toNearestFraction(median(s.cpuMicros), 1000),
		QUICBytesPerSecond: toNearestFraction(median(s.quicRates), 1), TLSBytesPerSecond: toNearestFraction(median(s.tlsRates), 1),
	}
}

func median(xs []float64) float64 {
	return benchharness.Median(xs, func(x float64) float64 { return x })
}

// toNearestFraction returns the multiple of 1/denominator that is closest to x.
func toNearestFraction(x, denominator float64) float64 {
	return math.Round(x*denominator) / denominator
}

// write prints the report, as JSON or as a human-readable table.
func (r benchReport) write(w io.Writer, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(w).Encode(r)
	}
	b := new(strings.Builder)
	fmt.Fprintf(b, "%s a second of %s over %s between %d processes\n", api.Plural(uint64(r.RecordsPerSecond), "record"),
		api.Plural(uint64(r.Size), "byte"), api.Plural(uint64(r.Hops), "hop"), r.Hops+1)
	// The arguments are the column headings. A leading > aligns a column to the right.
	t := terminal.NewTable("", ">MB/s", "")
	for _, row := range []struct {
		name   string
		bytes  float64
		remark string
	}{
		{"weir", r.BytesPerSecond, fmt.Sprintf("%.2f µs of CPU a record", r.CPUMicros)},
		{"raw QUIC", r.QUICBytesPerSecond, fmt.Sprintf("weir reaches %.2f of this", r.BytesPerSecond/r.QUICBytesPerSecond)},
		{"raw TLS", r.TLSBytesPerSecond, fmt.Sprintf("weir reaches %.2f of this", r.BytesPerSecond/r.TLSBytesPerSecond)},
	} {
		t.AddRow(row.name, fmt.Sprintf("%.1f", row.bytes/1e6), row.remark)
	}
	t.Render(b, "  ")
	fmt.Fprintf(b, "at light load from tap to sink: p50 %.0f µs, p99 %.0f µs\n", r.P50Micros, r.P99Micros)
	_, err := io.WriteString(w, b.String())
	return err
}
