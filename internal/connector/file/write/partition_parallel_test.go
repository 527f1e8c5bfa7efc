package write

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/file/csvrows"
	"weir/internal/connector/parquet"
	"weir/stream"
)

// Filling a partition in chunks gives the same bytes as adding one line at a time. For Parquet, that holds because
// these chunks are too small to get pages of their own.
func TestChunkedAddMatchesSequentialAdd(t *testing.T) {
	columns := []connector.Column{{Name: "i", Type: "bigint"}, {Name: "a", Type: "text"}, {Name: "b", Type: "text"}}
	toParquet := PartitionedConfig{Encoding: func() connector.FileEncoding { return parquet.NewEncoding(columns) }}
	var toCSV PartitionedConfig
	toCSV.CSV = true
	toCSV.Header = "i"
	random := rand.New(rand.NewPCG(1, 2))
	for _, cfg := range slices.Repeat([]PartitionedConfig{toParquet, toCSV}, 30) {
		cfg.Rotate.Size = random.Int64N(1000)
		chunked, sequential := newPartitionedSink(cfg, "out"), newPartitionedSink(cfg, "out")
		if err := errors.Join(chunked.start(t.Context()), sequential.start(t.Context())); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			var lines []string
			for i := range random.IntN(40) {
				row := fmt.Sprintf(`{"i":%d}`, i)
				lines = append(lines, []string{row, row, row, "", "x"}[random.IntN(5)])
			}
			rs := []stream.Record{{Out: stream.Out{Body: []byte(strings.Join(lines, "\n"))}}}
			chunked.addInParallel(rs, time.Now())
			sequential.addSequentially(rs, time.Now())
			if !slices.EqualFunc(chunked.Refused(&rs[0]), sequential.Refused(&rs[0]), func(a, b stream.FailedLine) bool { return a.Index == b.Index }) {
				t.Fatalf("other lines of %q are refused", lines)
			}
		}
		if err := errors.Join(chunked.encodeBuffers(), sequential.encodeBuffers()); err != nil {
			t.Fatal(err)
		}
		if chunked.bufferedBytes != sequential.bufferedBytes || !slices.EqualFunc(chunked.dirty[0].encoded, sequential.dirty[0].encoded, slices.Equal) {
			t.Fatalf("with a limit of %d, the outputs differ", cfg.Rotate.Size)
		}
	}
}

// coreReducingEncoding lowers GOMAXPROCS when a row buffer is created. The Go runtime can do that at any time, if the
// CPU limit of a container falls.
type coreReducingEncoding struct {
	*csvrows.Encoding
	created atomic.Int32
}

func (e *coreReducingEncoding) NewRowBuffer() connector.RowBuffer {
	if e.created.Add(1) > 1 { // The first buffer is the partition's, and the later ones are chunks.
		runtime.GOMAXPROCS(1)
	}
	return e.Encoding.NewRowBuffer()
}

func TestChunkedAddSurvivesLossOfCores(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	s := &partitionedSink{encoding: &coreReducingEncoding{Encoding: csvrows.New([]string{"a"})}}
	p := new(partition)
	if !s.addInChunks(p, slices.Repeat([]routedLine{{row: []byte(`{"a":1}`)}}, 2)) {
		t.Fatal("the lines were not shared")
	}
	if got, _ := p.buffers[0].Finish(); string(got) != "1\n1\n" {
		t.Errorf("got %q, want two rows", got)
	}
}
