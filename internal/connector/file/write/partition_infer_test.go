package write

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/stream"
)

// openAndWrite starts a sink in a fresh run, and writes one block.
func openAndWrite(t *testing.T, cfg PartitionedConfig, block string) (stream.BufferedSink, error) {
	t.Helper()
	s, err := OpenPartitioned(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	if err := (autoFlushSink{s}).Begin(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	return s.(stream.BufferedSink), s.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte(block)}}}, stream.Seen{})
}

func TestOnlyUnboundedSampleHasDeadline(t *testing.T) {
	for _, name := range []string{"out.csv", "out.parquet", "{n}.parquet"} {
		for _, c := range []struct {
			rows             int
			isEndless, isDue bool
		}{{1, false, false}, {1, true, true}, {maxSampleLines, false, true}} {
			cfg := PartitionedConfig{Template: filepath.Join(t.TempDir(), name)}
			cfg.Endless, cfg.CSV = c.isEndless, name == "out.csv"
			if !cfg.CSV {
				cfg.Encoding = func() connector.FileEncoding { return parquet.NewEncoding(nil) }
			}
			if name == "{n}.parquet" {
				cfg.Rotate.Every = time.Second
			}
			s, err := openAndWrite(t, cfg, strings.Repeat(`{"a":1}`+"\n", c.rows))
			if _, due := s.Buffered(); err != nil || (time.Until(due) < 24*time.Hour) != c.isDue {
				t.Errorf("%s, %+v: the rows are due at %v (%v)", name, c, due, err)
			}
		}
	}
}

func TestOnlyInputTypesNeedVisibleInput(t *testing.T) {
	for _, usesInputTypes := range []bool{false, true} {
		cfg := PartitionedConfig{Template: filepath.Join(t.TempDir(), "out.parquet")}
		cfg.InputTypes = usesInputTypes
		cfg.Encoding = func() connector.FileEncoding { return parquet.NewEncoding(nil) }
		cfg.InputTables = func(context.Context, int) ([]connector.InputTable, error) { return nil, errors.New("no such file") }
		_, err := openAndWrite(t, cfg, `{"a":1}`)
		if stops := stream.ExitCode(err) == 78 && strings.Contains(err.Error(), "no such file"); stops != usesInputTypes || !stops && err != nil {
			t.Errorf("types: input is %v: got %v", usesInputTypes, err)
		}
	}
}
