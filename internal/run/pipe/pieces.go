package pipe

import (
	"context"
	"errors"
	"os"

	"weir/internal/cmdchain"

	"weir/node/sink"
	"weir/node/tap"
	"weir/stream"
)

// NewChunkTap returns a tap that reads f once, in pieces of at most recordMax bytes that end anywhere. A role of mode whole that takes them
// in order gets f to the byte.
func NewChunkTap(f *os.File, recordMax int) *ChunkTap {
	return &ChunkTap{cutter: tap.NewCutter(f, tap.Config{}), buf: make([]byte, min(recordMax, cmdchain.ChunkBytes))}
}

// ChunkTap is a tap of bytes.
type ChunkTap struct {
	once
	cutter *tap.Cutter
	buf    []byte
}

func (p *ChunkTap) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return p, p.open()
}

func (p *ChunkTap) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	n, err := p.cutter.Read(ctx, p.buf)
	p.begun = true
	return stream.Out{Body: p.buf[:n], Header: sink.Unended()}, nil, err
}

// once is what the taps have in common that read their input once.
type once struct {
	begun bool // some of the input may be read
}

// Partitions names the one input.
func (*once) Partitions(context.Context) ([]string, error) { return []string{"stdin"}, nil }

// open refuses to begin again.
func (o *once) open() error {
	if o.begun {
		return &stream.ConfigError{Err: errors.New("the tap has started again, but its input cannot be read again: run the commands once more")}
	}
	return nil
}

// Done has nothing to do, since nothing is read again.
func (*once) Done(stream.Position, error) {}

// Close leaves the input open.
func (*once) Close() error { return nil }
