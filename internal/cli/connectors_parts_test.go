package cli

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"weir/internal/connector/parquet"
)

// These sinks name or encode each line.

// partsSink reads the files in the directory parts, and decodes them.
func partsSink(sink string, decode func(*rig, []byte) []byte) sinkCase {
	return func(r *rig) (string, func() []arrival) {
		return sink, func() (all []arrival) {
			paths, err := filepath.Glob(r.path("parts/[^.]*"))
			r.must(err)
			for _, path := range paths {
				data, err := os.ReadFile(path)
				r.must(err)
				all = append(all, arrivalsOf(decode(r, data))...)
			}
			return all
		}
	}
}

var (
	fieldSink   = partsSink("{file: 'parts/{json:n}-{n}'}", func(_ *rig, text []byte) []byte { return text })
	csvSink     = partsSink("{file: parts/out.csv, csv: true}", linesOfCSVSink)
	parquetSink = partsSink("{file: 'parts/{n}.parquet', rotate: {every: 1s}}", linesOfParquetSink)
)

func linesOfCSVSink(_ *rig, data []byte) (text []byte) {
	for row := range strings.Lines(strings.TrimPrefix(string(data), "n,pad\n")) {
		n, pad, _ := strings.Cut(strings.TrimSpace(row), ",")
		if len(pad) == len(padding(0)) {
			pad = strconv.Quote(pad)
		}
		text = fmt.Appendf(text, `{"n":%s,"pad":%s}`+"\n", n, pad)
	}
	return text
}

func linesOfParquetSink(r *rig, data []byte) []byte {
	text, err := io.ReadAll(parquet.NewReader(parquet.Input{File: bytes.NewReader(data), Size: int64(len(data))}))
	r.must(err)
	return text
}

func s3TimeSink(r *rig) (string, func() []arrival) {
	sink, read := s3Sink(r)
	return strings.TrimSuffix(sink, "}") + ", time: 'json:n'}", read
}
