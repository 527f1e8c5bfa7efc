package text

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
)

// ErrNoLines says that the rest of a Cutter's input cannot be cut into lines.
var ErrNoLines = errors.New("the input is binary, or has a line above record-max")

// Cutter cuts a pipe or a file into blocks of whole lines, of the sizes that Stdin gives them. Unlike a tap it adds nothing and drops
// nothing: the blocks, and then what Rest writes, are the input to the byte. One goroutine uses it.
type Cutter struct {
	// Binary has the Cutter continue in spite of zero bytes.
	Binary bool

	lines Reader
	src   *stdin
	zero  bool // the input has a zero byte
}

// NewCutter returns a Cutter of f, which it never closes. Only RecordMax, Workers, BlockMax and Spread of cfg apply.
func NewCutter(f *os.File, cfg Config) *Cutter {
	cfg.Block = true
	src := newStdin(f, cfg)
	return &Cutter{lines: Reader{src: src, rule: NewFramingRule(cfg, FrameAvailableLines), spread: cfg.Spread}, src: src}
}

// Next returns the next block, which is the caller's until the next call. Only the last block may lack its final newline. Next returns
// io.EOF at the end, and ErrNoLines once it has read a zero byte or comes to a line above RecordMax.
func (c *Cutter) Next(ctx context.Context) ([]byte, error) {
	for r := &c.lines; ; {
		pending := r.buf[r.head:]
		switch n, ok := r.next(pending, r.ended); {
		case !ok || c.zero:
			return nil, ErrNoLines
		case n > 0:
			r.head, r.before = r.head+n, r.before+int64(n)
			c.src.Consume(pending[:n])
			return pending[:n], nil
		case r.ended:
			return nil, io.EOF
		}
		if err := r.fill(ctx); err != nil {
			return nil, err
		}
		c.zero = !c.Binary && bytes.IndexByte(r.buf[r.head+len(pending):], 0) >= 0
	}
}

// Read reads input that no block has had, at least a byte unless it returns an error. It waits only as long as ctx lasts.
func (c *Cutter) Read(ctx context.Context, p []byte) (int, error) {
	if n := copy(p, c.lines.buf[c.lines.head:]); n > 0 {
		c.lines.head += n
		return n, nil
	}
	return c.src.Read(ctx, p)
}

// Rest writes all input that no block has had to w.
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

// AdaptiveSplitter is a Cutter whose caller may ask for larger blocks, and owns those that it gets.
type AdaptiveSplitter struct {
	cutter *Cutter
	size   int // bytes
}

// NewAdaptiveSplitter wraps a Cutter that was made with Workers.
func NewAdaptiveSplitter(c *Cutter) *AdaptiveSplitter {
	s := &AdaptiveSplitter{cutter: c}
	plan := c.src.plan
	c.src.plan = func() int { return max(plan(), s.size) }
	return s
}

// Next is that of the Cutter, but blocks grow to size bytes where the input comes fast enough. A block above BlockMax
// keeps its buffer, and the Cutter continues with one from fresh.
func (s *AdaptiveSplitter) Next(ctx context.Context, size int, fresh func() []byte) ([]byte, error) {
	s.size = size
	r := &s.cutter.lines
	r.rule.Block = max(r.rule.Block, size) // for what is read already
	block, err := s.cutter.Next(ctx)
	if len(block) <= DefaultMaxBlockBytes || r.head != len(block) {
		return bytes.Clone(block), err
	}
	r.buf = append(fresh()[:0], r.buf[r.head:]...)
	r.head = 0
	return block, nil
}
