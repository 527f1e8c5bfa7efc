package text

import (
	"bytes"
	"context"
)

// SizedCutter is a Cutter whose caller may ask for larger blocks, and owns those that it gets.
type SizedCutter struct {
	cutter *Cutter
	size   int // bytes
}

// NewSizedCutter wraps a Cutter that was made with Workers.
func NewSizedCutter(c *Cutter) *SizedCutter {
	s := &SizedCutter{cutter: c}
	plan := c.src.plan
	c.src.plan = func() int { return max(plan(), s.size) }
	return s
}

// Next is that of the Cutter, but blocks grow to size bytes where the input comes fast enough. A block above BlockMax
// keeps its buffer, and the Cutter continues with one from fresh.
func (s *SizedCutter) Next(ctx context.Context, size int, fresh func() []byte) ([]byte, error) {
	s.size = size
	r := &s.cutter.lines
	r.rule.Block = max(r.rule.Block, size) // for what is read already
	block, err := s.cutter.Next(ctx)
	if len(block) <= BlockMax || r.head != len(block) {
		return bytes.Clone(block), err
	}
	r.buf = append(fresh()[:0], r.buf[r.head:]...)
	r.head = 0
	return block, nil
}
