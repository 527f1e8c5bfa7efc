package write

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/stream"
)

// runOneBlock writes one block in a fresh run. It returns the warnings, the rejections and the errors as text.
func runOneBlock(t *testing.T, template, node string, o connector.SinkOptions, block string) string {
	t.Helper()
	var output bytes.Buffer
	cfg := PartitionedConfig{Template: strings.ReplaceAll(template, "{node}", node), OnAllNodes: template}
	cfg.SinkOptions = o
	cfg.Log = slog.New(slog.NewTextHandler(&output, nil))
	if connector.IsParquet(template) {
		cfg.Encoding = func() connector.FileEncoding { return parquet.NewEncoding(o.Columns) }
	}
	s, err := OpenPartitioned(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	rs := []stream.Record{{Out: stream.Out{Body: []byte(block)}}}
	err = autoFlushSink{s}.Begin(t.Context(), true)
	if err == nil {
		err = s.Write(t.Context(), rs, stream.Seen{})
		for _, line := range s.(connector.LineRejecter).Refused(&rs[0]) {
			fmt.Fprintln(&output, line.Err)
		}
		_, flushErr := s.(stream.BufferedSink).Flush(t.Context(), true)
		err = errors.Join(err, flushErr)
	}
	if err != nil {
		fmt.Fprintln(&output, err)
	}
	return output.String()
}

// readOutputs returns the concatenated text of the files that match a pattern.
func readOutputs(t *testing.T, pattern string) (all string) {
	t.Helper()
	paths, _ := filepath.Glob(pattern)
	for _, path := range paths {
		data, err := os.ReadFile(path)
		if connector.IsParquet(path) {
			data, err = io.ReadAll(parquet.NewReader(parquet.Input{File: bytes.NewReader(data), Size: int64(len(data))}))
		}
		if err != nil {
			t.Fatal(err)
		}
		all += decodeOutput(t, path, data)
	}
	return all
}

func wantMessage(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("the sink says %q, want %q", got, want)
	}
}

func TestSeriesKeepsItsColumns(t *testing.T) {
	const rows = "{\"k\":1,\"v\":0.5}\n{\"k\":2,\"v\":2.0}\n"
	for name, want := range map[string]string{
		"p-{n}.parquet": rows, "p-{node}-{n}.parquet": rows, "p-{json:k}.parquet": rows, "p-{n}.gz": "k,v\n1,0.5\nk,v\n2,2\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			o := connector.SinkOptions{CSV: !connector.IsParquet(name)}
			wantMessage(t, runOneBlock(t, name, "a", o, `{"k":1,"v":0.5}`), "")
			wantMessage(t, runOneBlock(t, name, "b", o, `{"v":2,"k":2}`), "")
			wantMessage(t, runOneBlock(t, name, "c", o, `{"k":3,"new":1}`), "keep their columns")
			if got := readOutputs(t, "p-*"); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			o.Header = "k"
			o.Columns = []connector.Column{{Name: "k", Type: "text"}}
			wantMessage(t, runOneBlock(t, name, "d", o, `{"k":4}`), "readers expect one schema")
		})
	}
}

func TestSchemaIsNotAdoptedFromUnsuitableFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	var o connector.SinkOptions
	wantMessage(t, runOneBlock(t, "{json:k}.parquet", "", o, `{"k":1,"v":1}`), "")
	wantMessage(t, runOneBlock(t, "{json:k}.parquet", "", o, `{"k":1,"v":"It replaces the only file."}`), "")
	err := errors.Join(os.WriteFile("in.csv", []byte("other\n"), 0o644), os.WriteFile("p-00000001.parquet", []byte("PAR1"), 0o644))
	if err != nil {
		t.Fatal(err)
	}
	wantMessage(t, runOneBlock(t, "{json:k}.csv", "", connector.SinkOptions{CSV: true}, `{"k":1}`), "")
	wantMessage(t, runOneBlock(t, "p-{n}.parquet", "", o, `{"k":1}`), "cannot be reused")
}

func TestHiveLeavesColumnsOut(t *testing.T) {
	for _, repeats := range []int{1, minParallelBytes / 10} {
		block := strings.Repeat("{\"app\":\"a\",\"id\":1}\n{\"id\":2}\n", repeats)
		for name, o := range map[string]connector.SinkOptions{
			"learned.parquet":  {},
			"declared.parquet": {Columns: []connector.Column{{Name: "app", Type: "text"}, {Name: "id", Type: "bigint"}}},
			"lines.jsonl":      {},
			"learned.csv":      {CSV: true},
			"declared.csv":     {CSV: true, Header: "app,id"},
		} {
			dir := t.TempDir()
			o.Hive = true
			o.RemoveColumns([]string{"app"})
			wantMessage(t, runOneBlock(t, dir+"/app={json:app}/"+name, "", o, block), "")
			want := strings.Repeat("{\"id\":1}\n", repeats)
			if o.CSV {
				want = "id\n" + strings.Repeat("1\n", repeats)
			}
			if got := readOutputs(t, dir+"/app=a/*"); got != want {
				t.Errorf("%s: got %.50q, want %.50q", name, got, want)
			}
		}
	}
}

func TestLayoutsThatQueryEnginesMisreadAreReported(t *testing.T) {
	t.Chdir(t.TempDir())
	const name, row = "l/{json:k}/app={json:app}/{n}.parquet", `{"app":"null","id":1}`
	wantMessage(t, runOneBlock(t, name, "", connector.SinkOptions{}, row), "set hive: true")
	got, _ := filepath.Glob("l/*/*/*")
	if want := []string{"l/%5F_HIVE_DEFAULT_PARTITION__/app=%6Eull/00000001.parquet"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	wantMessage(t, runOneBlock(t, "_id={json:id}/{n}.parquet", "", connector.SinkOptions{}, row), "choose another key")
	hive := connector.SinkOptions{Hive: true}
	wantMessage(t, runOneBlock(t, name, "", hive, row), "has the column app, which hive leaves out")
	wantMessage(t, runOneBlock(t, "m/app={json:app}/{n}.parquet", "", hive, `{"app":1}`), "no field for the files")
	wantMessage(t, runOneBlock(t, "n/app={json:app}/{n}.parquet", "", hive, `{"id":1,"app":"`+strings.Repeat("x", 200)+`"}`), "hive would lose")
}
