package pipe

import (
	"context"
	"errors"
	"os"

	"weir/internal/assemble/cmdchain"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/text"
	"weir/stream"
)

// NewChunkTap returns a tap that reads f once, as raw bytes, in records of at most maxRecordBytes.
func NewChunkTap(f *os.File, maxRecordBytes int) *ChunkTap {
	return &ChunkTap{input: text.NewBlockSplitter(f, text.Config{}), buf: make([]byte, min(maxRecordBytes, cmdchain.ChunkBytes))}
}

// ChunkTap is a tap (source) that passes a file through as raw bytes. Each record holds the bytes of one read, so it may
// start and end within a line. It is marked so that a sink adds no newline. A `mode: whole` role that receives the
// records in order therefore sees exactly the bytes of the file.
type ChunkTap struct {
	nonReplayableTap
	// input reads the file. A text.BlockSplitter can also split text into blocks, but is used here only because its Read takes a
	// context.
	input *text.BlockSplitter
	buf   []byte
}

func (t *ChunkTap) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return t, t.checkNotStarted()
}

func (t *ChunkTap) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	n, err := t.input.Read(ctx, t.buf)
	t.started = true
	// write.NoNewlineHeader returns the header that tells a sink to append no newline to this record.
	return stream.Out{Body: t.buf[:n], Header: textformat.NoNewlineHeader()}, nil, err
}

// nonReplayableTap implements the methods that are common to taps whose input, such as stdin, can be read only once.
type nonReplayableTap struct {
	started bool // some input may have been consumed
}

// Partitions implements stream.Tap. There is a single partition.
func (*nonReplayableTap) Partitions(context.Context) ([]string, error) { return []string{"stdin"}, nil }

// checkNotStarted returns an error if the tap is reopened after it has consumed input.
func (t *nonReplayableTap) checkNotStarted() error {
	if t.started {
		return &stream.ConfigError{Err: errors.New("the tap has started again, but its input cannot be read again: run the commands once more")}
	}
	return nil
}

// Done implements stream.Reader. It does nothing, because the input is never read again.
func (*nonReplayableTap) Done(stream.Position, error) {}

// Close implements stream.Reader. It leaves the input open.
func (*nonReplayableTap) Close() error { return nil }
