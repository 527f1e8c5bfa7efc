package worker

import (
	"bytes"
	"context"
	"os/exec"
	"strings"
	"testing"

	"weir/internal/worker/callee"
	"weir/internal/worker/each"
	"weir/internal/worker/longrun"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// typicalBlock returns a block of about the size that a tap reads from a large file.
func typicalBlock() []byte {
	return bytes.Repeat([]byte("one line of a log, not very long, with a number 1234567890 in it\n"), 512<<10/60)[:512<<10]
}

// BenchmarkCat measures the cost of a block in mode each. Compare it with BenchmarkBare.
func BenchmarkCat(b *testing.B) {
	for _, tc := range []struct {
		name string
		cfg  workerconfig.Config
		size int
	}{
		{"exec/512KiB", workerconfig.Config{Exec: []string{"cat"}}, 512 << 10},
		{"sh/512KiB", workerconfig.Config{Sh: "cat"}, 512 << 10},
		{"exec/100B", workerconfig.Config{Exec: []string{"cat"}}, 100},
	} {
		b.Run(tc.name, func(b *testing.B) {
			p, err := callee.NewProgram(tc.cfg)
			if err != nil {
				b.Fatal(err)
			}
			runner := each.NewRunner(p, tc.cfg)
			body := bytes.TrimSuffix(typicalBlock()[:tc.size], []byte("\n"))
			b.SetBytes(int64(len(body)))
			b.ReportAllocs()
			for b.Loop() {
				if err := runner.HandleOne(context.Background(), stream.Record{Attempt: 1, Out: stream.Out{Body: body}}, workertest.Discard{}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkBare pipes the same block through `sh -c cat` without this package, as a baseline.
func BenchmarkBare(b *testing.B) {
	body := typicalBlock()
	b.SetBytes(int64(len(body)))
	b.ReportAllocs()
	for b.Loop() {
		cmd := exec.Command("/bin/sh", "-c", "cat")
		cmd.Stdin = bytes.NewReader(body)
		if _, err := cmd.Output(); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkLine measures mode line for a batch of 50 lines of 100 bytes, and for a block.
func BenchmarkLine(b *testing.B) {
	short := string(typicalBlock()[:100])
	for _, tc := range []struct {
		name string
		body string
		n    int
	}{
		{"100B", strings.TrimSpace(strings.ReplaceAll(short, "\n", " ")), 50},
		{"512KiB", strings.TrimSuffix(string(typicalBlock()), "\n"), 1},
	} {
		b.Run(tc.name, func(b *testing.B) {
			p, err := callee.NewProgram(workerconfig.Config{Exec: []string{"cat"}})
			if err != nil {
				b.Fatal(err)
			}
			l := longrun.NewLineHandler(p, workerconfig.Config{Exec: []string{"cat"}, Procs: 1})
			ctx, cancel := context.WithCancel(b.Context())
			ran := make(chan struct{})
			go func() { defer close(ran); _ = l.Run(ctx) }()
			rs := make([]stream.Record, tc.n)
			for i := range rs {
				rs[i] = workertest.Record(tc.body)
			}
			b.SetBytes(int64(tc.n * len(tc.body)))
			b.ReportAllocs()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if err := l.HandleRecords(ctx, rs, discardBatch{}); err != nil {
						b.Fatal(err)
					}
				}
			})
			cancel()
			<-ran
		})
	}
}

// discardBatch is a pool.Results that drops all outputs and errors.
type discardBatch struct{}

func (discardBatch) To(int) stream.Emitter { return workertest.Discard{} }

func (discardBatch) Nack(int, error) {}

// BenchmarkFrame measures mode frame for a batch of 50 records of 100 bytes, with sed as the program.
func BenchmarkFrame(b *testing.B) {
	cfg := workerconfig.Config{Exec: []string{"sed", "-u", `s/"attempt":1,//; s/}$/,"done":true}/`}, Frame: true, Procs: 1}
	p, err := callee.NewProgram(cfg)
	if err != nil {
		b.Fatal(err)
	}
	s := longrun.NewFrameHandler(p, cfg)
	ctx, cancel := context.WithCancel(b.Context())
	ran := make(chan struct{})
	go func() { defer close(ran); _ = s.Run(ctx) }() // stopped by cancel
	rs := make([]stream.Record, 50)
	for i := range rs {
		rs[i] = workertest.Record(string(typicalBlock()[:100]))
	}
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if err := s.HandleRecords(ctx, rs, discardBatch{}); err != nil {
				b.Fatal(err)
			}
		}
	})
	cancel()
	<-ran
}
