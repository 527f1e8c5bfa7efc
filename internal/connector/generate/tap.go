// Package generate implements the tap that produces numbered lines, for experiments and benchmarks. It starts no
// goroutines.
package generate

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"time"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
	"weir/stream"
)

// Lines holds the parameters of the lines to generate.
type Lines struct {
	Records int     // the total number of lines; 0 means unbounded
	Size    int     // bytes per line, without the newline; a line is never shorter than the 12-digit number at its start
	Rate    float64 // lines per second; 0 means as fast as they are consumed
}

// Validate returns an error that names the first invalid field.
func (l Lines) Validate() error {
	switch {
	case l.Records < 0:
		return fmt.Errorf("field Records: %d is negative", l.Records)
	case l.Size < 0:
		return fmt.Errorf("field Size: %d is negative", l.Size)
	case l.Rate != 0 && !(l.Rate >= minRate && l.Rate <= maxRate): // Written this way to reject NaN too.
		return fmt.Errorf("field Rate: %v lines a second is not between %v and %v", l.Rate, minRate, maxRate)
	}
	return nil
}

// minRate and maxRate bound the rate, in lines per second, to the range in which the time of each line can be computed
// exactly. They stand for one line in 11 days, and one per nanosecond.
const (
	minRate = 1e-6
	maxRate = 1e9
)

// These durations apply to a tap with a rate.
const (
	// maxCatchUp is how much lost time the tap makes up for after a period in which no lines were consumed. More would
	// cause the kind of burst that the rate is meant to prevent.
	maxCatchUp = 100 * time.Millisecond
	// blockInterval is the time span of the lines in one block, and thus the delay of the block's first line.
	blockInterval = 100 * time.Millisecond
)

// NewTap returns a tap of numbered lines, starting with `000000000001 xxx…`. It always produces the same lines from the
// same position. params.Records counts lines, even if they are grouped into blocks.
func NewTap(params Lines, cfg text.Config) (stream.Tap, error) {
	if err := params.Validate(); err != nil {
		return nil, fmt.Errorf("tap generate: %w", err)
	}
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap generate: %w", err)
	}
	if params.Size > text.MaxRecordBytes(cfg) {
		return nil, fmt.Errorf("tap generate: Size: %d is more than a record may hold, %d bytes: raise record-max", params.Size, text.MaxRecordBytes(cfg))
	}
	// false means that the partition is not divided among nodes, and true that it can be read again from a position.
	return &generateTap{PartitionScope: text.NewPartitionScope(false, true), cfg: cfg, params: params}, nil
}

type generateTap struct {
	text.PartitionScope
	cfg    text.Config
	params Lines
}

func (t *generateTap) Partitions(context.Context) ([]string, error) {
	return []string{"generate"}, nil
}

// Open starts with the line at pos. Any rate is measured from this call.
func (t *generateTap) Open(_ context.Context, partition string, pos stream.Position) (stream.Reader, error) {
	if partition != "generate" {
		return nil, fmt.Errorf("open tap generate: it has no partition %s", partition)
	}
	line := lineTemplate(t.params.Size)
	// The rule says how the text is split into records. By default, a block's size grows with the amount of input that
	// precedes it. With a rate, the framing mode, rule.Cut, is changed to blocks of a fixed size.
	rule := text.NewFramingRule(t.cfg, text.FrameGrowingBlocks)
	if t.cfg.Block && t.params.Rate > 0 {
		rule.Cut = text.FrameFixedBlocks
		// The block size in bytes covers the lines of one blockInterval.
		rule.Block = int(min(t.params.Rate*blockInterval.Seconds()*float64(len(line)), text.DefaultMaxBlockBytes))
	}
	// A position holds the count of bytes generated so far, and a hash of the framing rule and the line size.
	// ParseCountPosition returns the count, and fails if the rule or the size has changed.
	offset, err := filepos.ParseCountPosition(rule, pos, t.params.Size)
	if err != nil {
		return nil, fmt.Errorf("open tap %s: %w", partition, err)
	}
	src := &lineSource{
		params:         t.params,
		line:           line,
		linesGenerated: offset / int64(len(line)),
		ruleHash:       rule.Hash(t.params.Size),
		consumedBytes:  offset,
		limiter:        rateLimiter{rate: t.params.Rate, startedAt: time.Now()},
	}
	// The reader needs only one field of t.cfg: Spread, a limiter that shrinks blocks to keep the workers of a cluster busy.
	return text.NewReader(text.Config{Spread: t.cfg.Spread}, src, rule, offset), nil
}

// numberDigits is the width of a line's number. The number wraps around when it overflows.
const numberDigits = 12

// lineTemplate returns a line of size bytes plus a newline. The caller overwrites its start with the line's number.
func lineTemplate(size int) []byte {
	line := bytes.Repeat([]byte("x"), max(size, numberDigits)+1)
	if size > numberDigits {
		line[numberDigits] = ' '
	}
	line[len(line)-1] = '\n'
	return line
}

// lineSource is the text.Source that generates the lines.
type lineSource struct {
	params         Lines
	line           []byte // the current line
	unread         []byte // the suffix of line that Read has not yet returned
	linesGenerated int64
	ruleHash       uint32 // the hash of the framing rule and line size, stored in positions
	consumedBytes  int64
	position       []byte // the position after consumedBytes
	limiter        rateLimiter
}

func (s *lineSource) Read(ctx context.Context, p []byte) (int, error) {
	due, err := s.waitForDueLines(ctx)
	if err != nil {
		return 0, err
	}
	n := 0
	for n < len(p) {
		if len(s.unread) == 0 {
			if due <= 0 {
				break
			}
			s.nextLine()
			due--
		}
		m := copy(p[n:], s.unread)
		s.unread = s.unread[m:]
		n += m
	}
	return n, nil
}

// waitForDueLines returns how many lines may be generated now. If there is a rate, it waits until one is due.
func (s *lineSource) waitForDueLines(ctx context.Context) (int, error) {
	due := math.MaxInt
	if s.params.Records > 0 {
		due = s.params.Records - int(s.linesGenerated)
	}
	switch {
	case due <= 0 && len(s.unread) == 0:
		return 0, io.EOF
	case s.params.Rate == 0:
		return due, nil
	case len(s.unread) > 0: // Finish the current line, which was already due.
		return 0, nil
	}
	allowed, err := s.limiter.wait(ctx)
	return min(due, allowed), err
}

// nextLine writes the next number into the current line and marks it as unread.
func (s *lineSource) nextLine() {
	s.linesGenerated++
	s.limiter.linesIssued++
	for i, v := numberDigits-1, s.linesGenerated; i >= 0; i-- {
		s.line[i] = byte('0' + v%10)
		v /= 10
	}
	s.unread = s.line
}

// Consume records that the bytes p have become a record, and returns the position after them.
func (s *lineSource) Consume(p []byte) stream.Position {
	s.consumedBytes += int64(len(p))
	s.position = filepos.AppendCountPosition(s.position[:0], s.ruleHash, s.consumedBytes)
	return s.position
}

// Location returns the name of the input and the offset of its first unconsumed byte, as shown to users.
func (s *lineSource) Location() (string, int64) { return "generate", s.consumedBytes }

func (s *lineSource) Close() error { return nil }

// A rateLimiter computes how many lines are due at a fixed rate.
type rateLimiter struct {
	rate        float64 // lines per second
	startedAt   time.Time
	linesIssued int64 // lines generated, plus those forgone because the tap fell behind by more than maxCatchUp
}

// dueLines returns how many lines may be generated at now. The first is due immediately, and another every 1/rate
// seconds.
func (l *rateLimiter) dueLines(now time.Time) int {
	due := int64(l.rate*now.Sub(l.startedAt).Seconds()) + 1 - l.linesIssued
	maxBurst := max(1, int64(l.rate*maxCatchUp.Seconds()))
	if due > maxBurst {
		l.linesIssued += due - maxBurst
		due = maxBurst
	}
	return int(due)
}

// wait blocks until at least one line is due, and returns how many are.
func (l *rateLimiter) wait(ctx context.Context) (int, error) {
	for {
		if n := l.dueLines(time.Now()); n > 0 {
			return n, nil
		}
		dueAt := l.startedAt.Add(time.Duration(float64(l.linesIssued) / l.rate * float64(time.Second)))
		// SleepIdle counts the sleep as waiting for input in the tap's metrics. dueAt may have been rounded down, so sleep for at
		// least a microsecond, or the loop would spin.
		if err := text.SleepIdle(ctx, max(time.Until(dueAt), time.Microsecond)); err != nil {
			return 0, err
		}
	}
}
