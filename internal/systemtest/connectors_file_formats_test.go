package systemtest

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

// This file has the test cases for sinks that derive a file name from each line, or that encode it in another format.

// multiFileSink returns the case for a sink that writes into the directory "parts". decode converts the contents of
// each file back to JSON lines.
func multiFileSink(sink string, decode func(*connectorRig, []byte) []byte) sinkCase {
	return func(r *connectorRig) (string, func() []storedLine) {
		return sink, func() (all []storedLine) {
			paths, err := filepath.Glob(r.path("parts/[^.]*"))
			r.must(err)
			for _, path := range paths {
				data, err := os.ReadFile(path)
				r.must(err)
				all = append(all, parseStoredLines(decode(r, data))...)
			}
			return all
		}
	}
}

var (
	fieldSink   = multiFileSink("{file: 'parts/{json:n}-{n}'}", func(_ *connectorRig, text []byte) []byte { return text })
	csvSink     = multiFileSink("{file: parts/out.csv, csv: true}", decodeCSVOutput)
	parquetSink = multiFileSink("{file: 'parts/{n}.parquet', rotate: {every: 1s}}", decodeParquetOutput)
)

func decodeCSVOutput(_ *connectorRig, data []byte) (text []byte) {
	for row := range strings.Lines(strings.TrimPrefix(string(data), "n,pad\n")) {
		n, pad, _ := strings.Cut(strings.TrimSpace(row), ",")
		if len(pad) == len(padding(0)) {
			pad = strconv.Quote(pad)
		}
		text = fmt.Appendf(text, `{"n":%s,"pad":%s}`+"\n", n, pad)
	}
	return text
}

func decodeParquetOutput(r *connectorRig, data []byte) []byte {
	text, err := io.ReadAll(parquet.NewReader(parquet.Input{File: bytes.NewReader(data), Size: int64(len(data))}))
	r.must(err)
	return text
}

func s3TimeSink(r *connectorRig) (string, func() []storedLine) {
	sink, read := s3Sink(r)
	return strings.TrimSuffix(sink, "}") + ", time: 'json:n'}", read
}
