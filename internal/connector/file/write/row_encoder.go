package write

import (
	"context"
	"io"
	"slices"

	"weir/internal/connector"
	"weir/stream"
)

// A RowEncoder converts JSON lines into the content of one CSV or Parquet file, as a partitioned sink does, and leaves storing
// that to its caller.
type RowEncoder struct {
	sink   *partitionedSink
	target memoryTarget
}

// NewRowEncoder returns an encoder for the options in cfg. schema is nil, or the Encoding.Schema of the file to continue.
func NewRowEncoder(ctx context.Context, cfg PartitionedConfig, schema []byte) (*RowEncoder, error) {
	e := &RowEncoder{sink: newPartitionedSink(cfg, "")} // Without a template, all rows go to one partition.
	e.sink.target, e.sink.manifest.Schema, e.sink.manifest.Columns = &e.target, schema, e.sink.openState()
	return e, e.sink.start(ctx)
}

// Add buffers the lines of the records. It adds those that cannot be encoded to rejected, unless that is nil.
func (e *RowEncoder) Add(ctx context.Context, records []stream.Record, rejected map[stream.ID]stream.FailedLines) error {
	if err := e.sink.Write(ctx, records, stream.Seen{}); err != nil || rejected == nil {
		return err
	}
	for i := range records {
		if lines := e.sink.Refused(&records[i]); len(lines) > 0 {
			rejected[records[i].ID] = lines
		}
	}
	clear(e.sink.rejectedLines)
	return nil
}

// Flush returns the buffered rows as text without a header, or as complete Parquet files. It ends the sample from which the
// columns are inferred.
func (e *RowEncoder) Flush(ctx context.Context) (encoded [][]byte, err error) {
	_, err = e.sink.Flush(ctx, true)
	encoded, e.target.encoded = e.target.encoded, nil
	return encoded, err
}

// Encoding returns the columns, or nil if the lines stay as they are.
func (e *RowEncoder) Encoding() connector.Encoding { return e.sink.encoding }

// ConvertFile copies the file with a name, which has the narrower columns of schema, to w with the present ones.
func (e *RowEncoder) ConvertFile(w io.Writer, name string, file *io.SectionReader, schema []byte) error {
	return e.sink.convertFile(w, name, file, schema)
}

// IsSampling reports whether the columns are yet to be inferred.
func (e *RowEncoder) IsSampling() bool { return e.sink.inferringColumns }

// Header returns the first line of a text file with its newline, or nil if there is none yet.
func (e *RowEncoder) Header() []byte { return e.sink.format.Header() }

// BufferedBytes returns the size of the rows that were added since the last Flush.
func (e *RowEncoder) BufferedBytes() int { return e.sink.bufferedBytes }

// memoryTarget is the partitionTarget of a RowEncoder. It only collects the encoded rows, and so never fails.
type memoryTarget struct{ encoded [][]byte }

func (t *memoryTarget) stage(_ context.Context, partitions []*partition) error {
	for _, p := range partitions {
		for _, data := range p.encoded {
			t.encoded = append(t.encoded, slices.Clone(data)) // The sink reuses a buffer of text.
		}
	}
	return nil
}

func (*memoryTarget) publish(context.Context) error                    { return nil }
func (*memoryTarget) inspectNewest(context.Context, InspectFunc) error { return nil }
func (*memoryTarget) close() error                                     { return nil }
