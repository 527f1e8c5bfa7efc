package text

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
)

// ErrNoLines means that the remaining input of a BlockSplitter cannot be split into lines.
var ErrNoLines = errors.New("the input is binary, or has a line above record-max")

// A BlockSplitter splits a pipe or a file into blocks of complete lines, with the same sizes that a stdin tap would
// choose. Unlike a tap, it neither adds nor drops anything: the blocks that Next returns, followed by the remainder that
// the method Rest copies, reproduce the input byte for byte. A BlockSplitter is not safe for concurrent use.
type BlockSplitter struct {
	// Binary allows NUL bytes in the input. Otherwise a NUL byte shows that the input is not text, and ends the splitting.
	Binary bool

	reader Reader
	src    *stdinSource
	sawNUL bool // The input contains a NUL byte.
}

// NewBlockSplitter returns a BlockSplitter that reads f and never closes it. Only the fields of cfg that determine
// block sizes apply. RecordMax and BlockMax are upper limits. Workers is the number of workers that will process the
// blocks, and Spread is an optional limiter that shrinks blocks to keep all workers of a cluster busy.
func NewBlockSplitter(f *os.File, cfg Config) *BlockSplitter {
	cfg.Block = true // make blocks instead of single lines
	src := newStdinSource(f, cfg)
	// FrameAvailableLines ends a block at the last newline that has arrived, instead of waiting for a fixed size.
	return &BlockSplitter{reader: Reader{src: src, rule: NewFramingRule(cfg, FrameAvailableLines), blockLimiter: cfg.Spread}, src: src}
}

// Next returns the next block, which is valid until the next call. Only the last block may lack its final newline. Next
// returns io.EOF at the end of the input, and ErrNoLines once it has read a NUL byte or reaches a line longer than
// RecordMax.
func (s *BlockSplitter) Next(ctx context.Context) ([]byte, error) {
	for r := &s.reader; ; {
		pending := r.buf[r.head:] // read from f, but not yet returned
		switch n, ok := r.nextRecordLen(pending, r.atEOF); {
		case !ok || s.sawNUL:
			return nil, ErrNoLines
		case n > 0:
			r.head, r.bytesBefore = r.head+n, r.bytesBefore+int64(n)
			s.src.Consume(pending[:n])
			return pending[:n], nil
		case r.atEOF:
			return nil, io.EOF
		}
		if err := r.fill(ctx); err != nil {
			return nil, err
		}
		s.sawNUL = !s.Binary && bytes.IndexByte(r.buf[r.head+len(pending):], 0) >= 0 // Check only the bytes that fill has just added.
	}
}

// Read reads input that Next has not returned in a block. It returns at least one byte or an error, and stops waiting
// when ctx is done.
func (s *BlockSplitter) Read(ctx context.Context, p []byte) (int, error) {
	if n := copy(p, s.reader.buf[s.reader.head:]); n > 0 {
		s.reader.head += n
		return n, nil
	}
	return s.src.Read(ctx, p)
}

// Rest copies all remaining input to w, starting after the last block that Next returned.
func (s *BlockSplitter) Rest(ctx context.Context, w io.Writer) error {
	for buf := make([]byte, MinReadBytes); ; {
		n, err := s.Read(ctx, buf)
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

// An AdaptiveSplitter is a BlockSplitter whose caller can request larger blocks. The caller may also keep the blocks,
// since later calls do not overwrite them.
type AdaptiveSplitter struct {
	splitter       *BlockSplitter
	requestedBytes int // the block size that the caller last passed to Next
}

// NewAdaptiveSplitter wraps a BlockSplitter that was created with Config.Workers set. Such a BlockSplitter derives a
// target block size from the size of the input and the number of workers. The AdaptiveSplitter raises that target to the
// size that its caller requests.
func NewAdaptiveSplitter(splitter *BlockSplitter) *AdaptiveSplitter {
	s := &AdaptiveSplitter{splitter: splitter}
	defaultBlockBytes := splitter.src.targetBlockBytes
	splitter.src.targetBlockBytes = func() int { return max(defaultBlockBytes(), s.requestedBytes) }
	return s
}

// Next is like BlockSplitter.Next, but blocks grow to size bytes if the input arrives fast enough. The caller gets a
// copy of a small block. For a block larger than DefaultMaxBlockBytes, it gets the read buffer itself, and the
// BlockSplitter continues with a buffer from newBuffer.
func (s *AdaptiveSplitter) Next(ctx context.Context, size int, newBuffer func() []byte) ([]byte, error) {
	s.requestedBytes = size
	r := &s.splitter.reader
	// The reader keeps its current target block size in rule.Block. Raise that too, so that the request also applies to
	// input that is already buffered.
	r.rule.Block = max(r.rule.Block, size)
	block, err := s.splitter.Next(ctx)
	// The read buffer can be given away only if the block is at its start.
	if len(block) <= DefaultMaxBlockBytes || r.head != len(block) {
		return bytes.Clone(block), err
	}
	r.buf = append(newBuffer()[:0], r.buf[r.head:]...)
	r.head = 0
	return block, nil
}
