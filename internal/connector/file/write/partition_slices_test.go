package write

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/record/tableslice"
	"weir/internal/tier"
	"weir/stream"
)

// sliceOf returns a slice with one row.
func sliceOf(t *testing.T, row string) stream.Out {
	encoding := parquet.NewEncoding(nil)
	encoding.InferSchema([][]byte{[]byte(row)}, nil)
	rows := encoding.NewRowBuffer()
	if err := rows.Add([]byte(row), nil); err != nil {
		t.Fatal(err)
	}
	file, err := rows.Finish()
	if err != nil {
		t.Fatal(err)
	}
	return stream.Out{Body: file, Header: tableslice.Mark(file, nil, tableslice.Info{Rows: 1, File: "in.parquet"})}
}

// The sink is killed, or loses power, at each disk operation in turn, while it appends slices to a hidden file, widens that
// file, and seals it. The published file must have each row once.
func TestSlicesAreExactlyOnceAcrossCrashes(t *testing.T) {
	tier.Slow(t)
	noise := make([]byte, 260<<10) // Only a file of that size is appended to in place.
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	want := []string{"0.0", "1.0", "2.0", "3.5", "4.0", "5.0", "6.0", "7.0"}
	records := []stream.Out{sliceOf(t, fmt.Sprintf(`{"n":0,"noise":"%x"}`, noise))}
	for _, n := range want[1:] {
		records = append(records, sliceOf(t, `{"n":`+strings.TrimSuffix(n, ".0")+"}"))
	}
	seals := 0
	cfg := PartitionedConfig{Template: "dir/out.parquet", SinkEnv: connector.SinkEnv{GetsSlices: true},
		Encoding: func() connector.FileEncoding { return parquet.NewSliceEncoding(pqslice.SinkOptions{}) },
		SealingSuffix: func(file *io.SectionReader) ([]byte, error) {
			suffix, err := pqslice.SealingSuffix(file)
			seals += min(len(suffix), 1)
			return suffix, err
		}}
	run := func(seed uint64, killAt int, powerCut bool) int {
		u := newFakeUpstream(rand.New(rand.NewPCG(seed, 1)))
		u.records, u.acked = u.records[:len(records)], u.acked[:len(records)]
		for i := range records {
			u.records[i].Out = records[i]
		}
		u.open = func(d *crashDisk, _ string) (stream.Sink, error) {
			cfg.disk = d
			s, err := OpenPartitioned(cfg)
			return autoFlushSink{s}, err
		}
		d, ops := u.runWithRestarts(t, seed, killAt, powerCut)
		file := d.files[cfg.Template].data
		text, err := io.ReadAll(parquet.NewReader(parquet.Input{File: bytes.NewReader(file), Size: int64(len(file)), Columns: []string{"n"}}))
		got := slices.Sorted(strings.FieldsSeq(strings.NewReplacer(`{"n":`, "", "}", "").Replace(string(text))))
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("seed %d, killed at %d, power cut %v: got %v, %v; want %v", seed, killAt, powerCut, got, err, want)
		}
		return ops
	}
	for seed := range uint64(2) { // These seeds have no full disk, whose retries would wait in real time.
		for k := range run(seed+1, 0, false) {
			run(seed+1, k+1, k%2 == 0)
		}
	}
	if seals == 0 {
		t.Error("no file was appended to in place")
	}
}
