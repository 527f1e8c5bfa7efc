package write

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/internal/connector/taptest"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

// The first record waits in the sample, and the others are encoded in parallel. The data of each is overwritten after its Write.
func TestParquetSinkCopiesBuffers(t *testing.T) {
	const dataBytes = minParallelBytes
	for _, template := range []string{"k={json:k}/{n}.parquet", "k={json:list.0}/{n}.parquet"} {
		dir := t.TempDir()
		cfg := PartitionedConfig{Template: filepath.Join(dir, template), Encoding: func() connector.FileEncoding { return parquet.NewEncoding(nil) }}
		cfg.Dir, cfg.Hive = dir, true
		sink := taptest.Must(OpenPartitioned(cfg)).(*partitionedFileSink)
		if !docbuffer.IsTakenBy(sink) {
			t.Fatal("the sink takes no buffers")
		}
		for i, letter := range []string{"a", "b"} {
			key := docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Array, DType: "uint8"}, []byte{byte(i)})
			list := docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Array, DType: "uint8", Shape: []int{1}}, []byte{byte(i)})
			data := docbuffer.New(0, docbuffer.Descriptor{Kind: docbuffer.Bytes}, bytes.Repeat([]byte(letter), dataBytes))
			body := fmt.Appendf(nil, `{"k":%s,"list":%s,"data":%s}`, key.AppendReference(nil), list.AppendReference(nil), data.AppendReference(nil))
			body = fmt.Appendf(body, "\n"+`{"k":%[1]s,"list":[%[1]s]}`, data.AppendReference(nil))
			r := stream.Record{ID: stream.ID{Seq: uint64(i)}, Out: stream.Out{Body: body, Buffers: docbuffer.NewSet(key, list, data)}}
			if err := sink.Write(t.Context(), []stream.Record{r}, stream.Seen{}); err != nil {
				t.Fatal(err)
			}
			clear(data.Data)
			if failed := sink.Refused(&r); len(failed) != 1 || !strings.Contains(failed[0].Err.Error(), "cannot be part of a name") {
				t.Errorf("%s: got %.200v, want the line that is named by bytes", template, failed)
			}
			taptest.Must(sink.Flush(t.Context(), true))
			file := taptest.Must(os.ReadFile(fmt.Sprintf("%s/k=%d/%08d.parquet", dir, i, i+1)))
			got, err := io.ReadAll(parquet.NewReader(parquet.Input{File: bytes.NewReader(file), Size: int64(len(file))}))
			if want := fmt.Sprintf(`{"list":[%d],"data":"%s"}`+"\n", i, strings.Repeat(letter, dataBytes)); err != nil || string(got) != want {
				t.Errorf("%s: got %.60s, %v; want %.60s", template, got, err, want)
			}
		}
		if err := sink.Close(); err != nil {
			t.Error(err)
		}
	}
}
