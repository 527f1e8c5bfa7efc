package text

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
)

// ErrNoLines means that the remaining input of a Cutter cannot be split into lines.
var ErrNoLines = errors.New("the input is binary, or has a line above record-max")

// A Cutter splits a pipe or a file into blocks of complete lines, with the same sizes that a stdin tap would choose.
// Unlike a tap, it neither adds nor drops anything: the blocks, followed by what Rest writes, reproduce the input byte
// for byte. A Cutter is not safe for concurrent use.
type Cutter struct {
	// Binary makes the Cutter continue when the input contains NUL bytes.
	Binary bool

	reader Reader
	src    *stdinSource
	sawNUL bool // The input contains a NUL byte.
}

// NewCutter returns a Cutter that reads f and never closes it. Only the fields of cfg that determine block sizes apply:
// the size limits RecordMax and BlockMax, the number of Workers that process the blocks, and Spread, which shrinks
// blocks to keep all workers of a cluster busy.
func NewCutter(f *os.File, cfg Config) *Cutter {
	cfg.Block = true
	src := newStdinSource(f, cfg)
	// FrameAvailableLines ends a block at the last newline that has arrived, instead of waiting for a fixed size.
	return &Cutter{reader: Reader{src: src, rule: NewFramingRule(cfg, FrameAvailableLines), blockLimiter: cfg.Spread}, src: src}
}

// Next returns the next block, which is valid until the next call. Only the last block may lack its final newline. Next
// returns io.EOF at the end of the input, and ErrNoLines once it has read a NUL byte or reaches a line longer than
// RecordMax.
func (c *Cutter) Next(ctx context.Context) ([]byte, error) {
	for r := &c.reader; ; {
		pending := r.buf[r.head:] // read from f, but not yet returned
		switch n, ok := r.nextRecordLen(pending, r.atEOF); {
		case !ok || c.sawNUL:
			return nil, ErrNoLines
		case n > 0:
			r.head, r.bytesBefore = r.head+n, r.bytesBefore+int64(n)
			c.src.Consume(pending[:n])
			return pending[:n], nil
		case r.atEOF:
			return nil, io.EOF
		}
		if err := r.fill(ctx); err != nil {
			return nil, err
		}
		c.sawNUL = !c.Binary && bytes.IndexByte(r.buf[r.head+len(pending):], 0) >= 0
	}
}

// Read reads input that Next has not returned in a block. It returns at least one byte or an error, and stops waiting
// when ctx is done.
func (c *Cutter) Read(ctx context.Context, p []byte) (int, error) {
	if n := copy(p, c.reader.buf[c.reader.head:]); n > 0 {
		c.reader.head += n
		return n, nil
	}
	return c.src.Read(ctx, p)
}

// Rest copies all remaining input to w, starting after the last block that Next returned.
func (c *Cutter) Rest(ctx context.Context, w io.Writer) error {
	for buf := make([]byte, MinReadBytes); ; {
		n, err := c.Read(ctx, buf)
		if err == nil {
			_, err = w.Write(buf[:n])
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// An AdaptiveSplitter is a Cutter whose caller can request larger blocks, and owns the blocks that it receives.
type AdaptiveSplitter struct {
	cutter         *Cutter
	requestedBytes int // the block size that the caller last passed to Next
}

// NewAdaptiveSplitter wraps a Cutter that was created with Config.Workers set. Such a Cutter derives a target block size
// from the size of the input and the number of workers, and the splitter raises that target on request.
func NewAdaptiveSplitter(c *Cutter) *AdaptiveSplitter {
	s := &AdaptiveSplitter{cutter: c}
	defaultBlockBytes := c.src.plannedBlockBytes
	c.src.plannedBlockBytes = func() int { return max(defaultBlockBytes(), s.requestedBytes) }
	return s
}

// Next is like Cutter.Next, but blocks grow to size bytes if the input arrives fast enough. The caller gets a copy of a
// small block. For a block larger than DefaultMaxBlockBytes, it gets the read buffer itself, and the Cutter continues
// with a buffer from newBuffer.
func (s *AdaptiveSplitter) Next(ctx context.Context, size int, newBuffer func() []byte) ([]byte, error) {
	s.requestedBytes = size
	r := &s.cutter.reader
	// rule.Block is the target block size. Set it directly too, so that it applies to input that is already buffered.
	r.rule.Block = max(r.rule.Block, size)
	block, err := s.cutter.Next(ctx)
	if len(block) <= DefaultMaxBlockBytes || r.head != len(block) {
		return bytes.Clone(block), err
	}
	r.buf = append(newBuffer()[:0], r.buf[r.head:]...)
	r.head = 0
	return block, nil
}
