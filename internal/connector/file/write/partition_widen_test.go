package write

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/parquet"
	"weir/internal/tier"
	"weir/stream"
)

func inferringConfig(template string) PartitionedConfig {
	if connector.IsParquet(template) {
		return PartitionedConfig{Template: template, Encoding: func() connector.FileEncoding { return parquet.NewEncoding(nil) }}
	}
	return PartitionedConfig{Template: template, SinkEnv: connector.SinkEnv{SinkOptions: connector.SinkOptions{CSV: true}}}
}

// textOfOutput returns the text of a CSV file, or the rows of a Parquet file as JSON.
func textOfOutput(t *testing.T, path string, data []byte) string {
	if !connector.IsParquet(path) {
		return string(decodeOutput(t, path, data))
	}
	text, err := io.ReadAll(parquet.NewReader(parquet.Input{File: bytes.NewReader(data), Size: int64(len(data))}))
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return string(text)
}

// writeBlocks flushes after each block, and returns how many lines the sink has rejected.
func writeBlocks(t *testing.T, cfg PartitionedConfig, isFresh bool, blocks ...string) (rejected int) {
	s, err := OpenPartitioned(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	err = autoFlushSink{s}.Begin(t.Context(), isFresh)
	for i := 0; i < len(blocks) && err == nil; i++ {
		r := stream.Record{Out: stream.Out{Body: []byte(blocks[i])}}
		if err = s.Write(t.Context(), []stream.Record{r}, stream.Seen{}); err == nil {
			rejected += len(s.(*partitionedFileSink).Refused(&r))
			_, err = s.(stream.BufferedSink).Flush(t.Context(), true)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return rejected
}

func readOutputsByName(t *testing.T, dir string) string {
	var all string
	paths, _ := filepath.Glob(dir + "/[^.]*")
	for _, path := range paths {
		data, _ := os.ReadFile(path)
		all += filepath.Base(path) + ":\n" + textOfOutput(t, path, data)
	}
	return all
}

// Each file must be as if all rows had been in the sample, also when a block is large enough to be encoded in parallel.
func TestLateRowsWidenColumns(t *testing.T) {
	many := func(row string) string { return strings.Repeat(row+"\n", 3000) }
	blocks := []string{
		`{"k":"a","n":1,"note":null,"tags":[],"user":{"id":1},"text":"x\n\"y"}` + "\n" + `{"k":"b","n":2}`,
		many(`{"k":"a","n":3,"note":null}`) + `{"k":"a","n":0.5}` + "\n" + many(`{"k":"a","n":4,"tags":[]}`) + `{"k":"a","note":"timeout"}`,
		many(`{"k":"a","n":5,"note":null}`) + `{"k":"c","tags":["t"],"late":true}` + "\n" + `{"k":"a","user":{"id":2,"name":"Ada"}}`,
	}
	for _, name := range []string{"all.parquet", "{json:k}.parquet", "all.csv", "{json:k}.csv.gz"} {
		early, late := t.TempDir(), t.TempDir()
		writeBlocks(t, inferringConfig(early+"/"+name), true, strings.Join(blocks, "\n"))
		rejected := writeBlocks(t, inferringConfig(late+"/"+name), true, blocks...)
		if got, want := readOutputsByName(t, late), readOutputsByName(t, early); got != want || rejected > 0 || !strings.Contains(got, "timeout") {
			t.Errorf("%s: %d lines are rejected, and got\n%.500s\nwant\n%.500s", name, rejected, got, want)
		}
	}
}

func TestColumnsThatMustNotWiden(t *testing.T) {
	for _, name := range []string{"all.parquet", "all.csv"} {
		published, endless := inferringConfig(t.TempDir()+"/"+name), inferringConfig(t.TempDir()+"/"+name)
		writeBlocks(t, published, true, `{"n":1}`)
		if rejected := writeBlocks(t, published, false, `{"resumed":1}`); rejected != 0 {
			t.Errorf("%s: an interrupted file has rejected %d lines, want 0", name, rejected)
		}
		if err := (Output{Template: published.Template, Options: published.SinkOptions}).CloseColumns(); err != nil {
			t.Fatal(err)
		}
		if rejected := writeBlocks(t, published, false, `{"late":1}`); rejected != 1 {
			t.Errorf("%s: a complete file has rejected %d lines, want 1", name, rejected)
		}
		endless.Endless = true
		if rejected := writeBlocks(t, endless, true, `{"n":1}`, `{"late":1}`); rejected != 1 {
			t.Errorf("%s: the file of a stream has rejected %d lines, want 1", name, rejected)
		}
	}
	if rejected := writeBlocks(t, inferringConfig(t.TempDir()+"/all.parquet"), true, `{"n":1}`, `{"n":"one"}`); rejected != 1 {
		t.Errorf("a column of numbers has rejected %d texts, want 1", rejected)
	}
}

func TestLateColumnsAreLimited(t *testing.T) {
	tier.Slow(t)
	var late strings.Builder
	for i := range maxWidenings + 3 {
		fmt.Fprintf(&late, "{\"id%d\":1}\n", i)
	}
	// Parquet also counts the first column.
	for name, want := range map[string]int{"all.csv": 3, "all.parquet": 4} {
		if rejected := writeBlocks(t, inferringConfig(t.TempDir()+"/"+name), true, `{"n":1}`, late.String()); rejected != want {
			t.Errorf("%s has rejected %d lines, want %d", name, rejected, want)
		}
	}
}

// listingDisk is a crashDisk that finds the files in its only directory.
type listingDisk struct{ *crashDisk }

func (d listingDisk) ListSeries(string, fileseries.Series) (names []string) {
	for _, path := range d.visiblePaths() {
		names = append(names, filepath.Base(path))
	}
	return names
}

// The sink is killed, or loses power, at each disk operation in turn, while each record adds a column.
func TestWideningIsExactlyOnceAcrossCrashes(t *testing.T) {
	tier.Slow(t)
	const records = 4
	for _, template := range []string{"dir/{json:k}.parquet", "dir/{json:k}.csv"} {
		cfg := inferringConfig(template)
		cfg.PublishedName = template // The columns then stay open when the sink is closed.
		run := func(killAt int) int {
			u := newFakeUpstream(rand.New(rand.NewPCG(1, 1)))
			u.records, u.acked = u.records[:records], u.acked[:records]
			for i := range records {
				u.records[i].Out = stream.Out{Body: fmt.Appendf(nil, `{"k":%d,"field%d":"value%[2]d"}`, i%2, i)}
			}
			u.open = func(d *crashDisk, _ string) (stream.Sink, error) {
				cfg.disk = listingDisk{d}
				s, err := OpenPartitioned(cfg)
				if err == nil && !d.Exists(s.(*partitionedFileSink).manifest.path) { // A run is fresh until it has begun.
					err = s.(stream.FileSink).Begin(t.Context(), true)
				}
				return autoFlushSink{s}, err
			}
			d, ops := u.runWithRestarts(t, 1, killAt, killAt%2 == 0) // This seed has no full disk, whose retries would wait in real time.
			var all string
			for _, path := range d.visiblePaths() {
				text := textOfOutput(t, path, d.files[path].data)
				lacksColumns := func(line string) bool { return strings.Count(line, ",") != records }
				if all += text; slices.ContainsFunc(slices.Collect(strings.Lines(text)), lacksColumns) {
					t.Fatalf("killed at %d: %s lacks columns:\n%s", killAt, path, text)
				}
			}
			for i := range records {
				if n := strings.Count(all, fmt.Sprint("value", i)); n != 1 {
					t.Fatalf("%s, killed at %d: record %d is there %d times:\n%s", template, killAt, i, n, all)
				}
			}
			return ops
		}
		for k := range run(0) {
			run(k + 1)
		}
	}
}
