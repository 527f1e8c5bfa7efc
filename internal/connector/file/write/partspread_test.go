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
	"weir/internal/connector/parquet"
	"weir/stream"
)

// The pieces of one partition give what adding line after line gives. Here they are too small for pages of their own.
func TestPiecesAgreeWithSingleLines(t *testing.T) {
	columns := []connector.Column{{Name: "i", Type: "bigint"}, {Name: "a", Type: "text"}, {Name: "b", Type: "text"}}
	toParquet := PartitionedConfig{Encoding: func() connector.FileEncoding { return parquet.NewEncoding(columns) }}
	var toCSV PartitionedConfig
	toCSV.CSV = true
	toCSV.Header = "i"
	random := rand.New(rand.NewPCG(1, 2))
	for _, cfg := range slices.Repeat([]PartitionedConfig{toParquet, toCSV}, 30) {
		cfg.Rotate.Size = random.Int64N(1000)
		pieced, single := newParts(cfg, "out"), newParts(cfg, "out")
		if err := errors.Join(pieced.start(t.Context()), single.start(t.Context())); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			var lines []string
			for i := range random.IntN(40) {
				row := fmt.Sprintf(`{"i":%d}`, i)
				lines = append(lines, []string{row, row, row, "", "x"}[random.IntN(5)])
			}
			rs := []stream.Record{{Out: stream.Out{Body: []byte(strings.Join(lines, "\n"))}}}
			pieced.spread(rs, time.Now())
			single.addEach(rs, time.Now())
			if !slices.EqualFunc(pieced.Refused(&rs[0]), single.Refused(&rs[0]), func(a, b stream.FailedLine) bool { return a.Index == b.Index }) {
				t.Fatalf("other lines of %q are refused", lines)
			}
		}
		if err := errors.Join(pieced.finishRows(), single.finishRows()); err != nil {
			t.Fatal(err)
		}
		if pieced.bytes != single.bytes || !slices.EqualFunc(pieced.filled[0].data, single.filled[0].data, slices.Equal) {
			t.Fatalf("with a limit of %d, the outputs differ", cfg.Rotate.Size)
		}
	}
}

// shrinkingCSV takes cores away when rows are made, as Go does at any time when the CPU limit of a container falls.
type shrinkingCSV struct {
	*csvEncoding
	made atomic.Int32
}

func (e *shrinkingCSV) NewRowBuffer() connector.RowBuffer {
	if e.made.Add(1) > 1 { // The first rows are the partition's, and the others are pieces.
		runtime.GOMAXPROCS(1)
	}
	return e.csvEncoding.NewRowBuffer()
}

func TestPiecesSurviveALossOfCores(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	s := &parts{encoding: &shrinkingCSV{csvEncoding: newCSV([]string{"a"})}}
	p := new(partition)
	if !s.addInPieces(p, slices.Repeat([]sortedLine{{row: []byte(`{"a":1}`)}}, 2)) {
		t.Fatal("the lines were not shared")
	}
	if got, _ := p.rows[0].Finish(); string(got) != "1\n1\n" {
		t.Errorf("got %q, want two rows", got)
	}
}
