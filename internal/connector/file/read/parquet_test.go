package read

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// newParquetTable returns a Parquet file with eight row groups, and its sorted lines. A row group is longer than the
// text that a position's checksum covers.
func newParquetTable(t *testing.T) (file []byte, lines []string) {
	e := parquet.NewEncoding([]connector.Column{{Name: "n", Type: "bigint"}, {Name: "s", Type: "text"}})
	var groups []*io.SectionReader
	for range 8 {
		rows := e.NewRowBuffer()
		for range 5 {
			line := fmt.Sprintf(`{"n":%d,"s":"%s"}`, 100+len(lines), strings.Repeat("x", 2000))
			if err := rows.Add([]byte(line), nil); err != nil {
				t.Fatal(err)
			}
			lines = append(lines, line)
		}
		group := taptest.Must(rows.Finish())
		groups = append(groups, io.NewSectionReader(bytes.NewReader(group), 0, int64(len(group))))
	}
	var out bytes.Buffer
	if err := e.Join(&out, groups); err != nil {
		t.Fatal(err)
	}
	return out.Bytes(), lines
}

// newParquetTaps returns one tap of each kind for the file.
func newParquetTaps(t *testing.T, file []byte, cfg text.Config) map[string]stream.RereadTap {
	path := t.TempDir() + "/t"
	if err := os.WriteFile(path, file, 0o644); err != nil {
		t.Fatal(err)
	}
	s := &memoryStore{texts: map[string]string{"t": string(file)}}
	taps := map[string]stream.RereadTap{
		"file":   taptest.Must(NewFileTap(path, cfg)).(*filesTap),
		"glob":   taptest.Must(NewGlobTap([]string{path + "*"}, cfg)).(*filesTap),
		"object": s.newTap(cfg, "t"),
	}
	cfg.Shared = true
	if ranges, ok := taptest.Must(NewFileTap(path, cfg)).(*rangesTap); ok {
		ranges.rangeBytes = 400
		taps["shared file"] = ranges
	}
	objects := s.newTap(cfg, "t")
	objects.Objects.RangeBytes = 400
	taps["shared object"] = objects
	return taps
}

func TestParquetIsSharedAndResumed(t *testing.T) {
	file, want := newParquetTable(t)
	taps := newParquetTaps(t, file, text.Config{JSON: true, Numbered: true})
	if taps["shared file"] == nil {
		t.Error("a shared file has no ranges")
	}
	for name, first := range taps {
		tap := first.SkipHistory(nil)
		var got []string
		for _, partition := range taptest.Must(tap.Partitions(t.Context())) {
			all := readPartition(t, tap, partition, nil)
			if all.err != nil || strings.HasPrefix(name, "shared") == (len(all.bodies) == len(want)) {
				t.Fatalf("%s: %d rows, %v", partition, len(all.bodies), all.err)
			}
			got = append(got, all.bodies...)
			for i, mark := range all.positions {
				if rest := readPartition(t, tap, partition, mark); rest.err != nil || !slices.Equal(rest.bodies, all.bodies[i+1:]) {
					t.Fatalf("%s after row %d: %d rows, %v", partition, i, len(rest.bodies), rest.err)
				}
			}
			second := first.SkipHistory(all.history)
			readPartition(t, second, partition, nil).expectBodies(t, "")
			if lag := taptest.Must(second.(stream.LagTap).Lag(t.Context(), partition, nil)); lag.Behind != 0 {
				t.Errorf("%s is read, and %d bytes behind", partition, lag.Behind)
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("%s: %d rows, want %d", name, len(got), len(want))
		}
	}
}

func TestParquetResumesWithoutEarlierGroups(t *testing.T) {
	file, want := newParquetTable(t)
	tap := newParquetTaps(t, file, text.Config{})["file"].(*filesTap)
	mark := readPartition(t, tap.SkipHistory(nil), tap.Partition, nil).positions[20]
	clear(file[10:100])
	if err := os.WriteFile(tap.Path, file, 0o644); err != nil {
		t.Fatal(err)
	}
	r := taptest.Must(tap.Open(t.Context(), tap.Partition, mark))
	defer r.Close()
	if out, _, err := r.Next(t.Context()); err != nil || string(out.Body) != want[21] {
		t.Errorf("got %.20s, %v", out.Body, err)
	}
}

func TestParquetRejections(t *testing.T) {
	file, _ := newParquetTable(t)
	for want, taps := range map[string]map[string]stream.RereadTap{
		"truncated":             newParquetTaps(t, file[:len(file)-1], text.Config{}),
		`has no column "x"`:     newParquetTaps(t, file, text.Config{Columns: []string{"x"}}),
		"leave csv":             newParquetTaps(t, file, text.Config{CSV: true}),
		"is not a Parquet file": newParquetTaps(t, []byte("PAR1 is a gene\n"), text.Config{Columns: []string{"n"}}),
	} {
		for name, first := range taps {
			tap := first.SkipHistory(nil)
			h := readPartition(t, tap, taptest.Must(tap.Partitions(t.Context()))[0], nil)
			if len(h.bodies) > 0 || stream.ExitCode(h.err) != 65 || !strings.Contains(h.err.Error(), want) {
				t.Errorf("%s: got %v, want %s", name, h.err, want)
			}
		}
	}
}
