package endpoint

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"weir/internal/base/bisect"
	"weir/stream"
)

// maxLineNumbersBytes limits the list of line numbers in a dead letter, because all headers of a record must fit into
// 4 KiB (see stream.Out).
const maxLineNumbersBytes = 1 << 10

// rejectedLines is the set of rejected lines of a block. When a destination rejects a block because of a few bad lines, the
// method Sift finds those by bisection, so that all other lines are delivered and only the bad ones become a dead
// letter. The zero value is empty.
type rejectedLines struct {
	lines    [][]byte
	ranges   [][2]int // first and last line number, from 1, of each run of consecutive rejected lines
	firstErr error    // why the first line was rejected
}

// Sift delivers as many of the lines as possible, and adds the rejected ones to r.
//
// deliver must deliver lines[lo:hi] atomically. If it returns a stream.Poison, it has delivered none of them, and Sift
// tries each half separately. Any other error aborts Sift. One bad line among n costs 2·log2(n) calls of deliver, and no
// number of bad lines costs more than 2n.
//
// firstIndex is the zero-based index of lines[0] within its block. allLinesErr is the error if the caller has already
// tried all the lines together, in which case Sift does not repeat that call. Otherwise it is nil.
func (r *rejectedLines) Sift(lines [][]byte, firstIndex int, allLinesErr error, deliver func(lo, hi int) error) error {
	// The callback returns true if its range was rejected. Search then calls it for each half, unless the range is a
	// single line.
	return bisect.Search(0, len(lines), func(lo, hi int) (bool, error) {
		err := allLinesErr
		if err == nil || hi-lo < len(lines) {
			err = deliver(lo, hi)
		}
		if !stream.IsPoison(err) {
			return false, err
		}
		if hi-lo == 1 {
			r.add(lines[lo], firstIndex+lo+1, err)
		}
		return true, nil
	})
}

func (r *rejectedLines) add(line []byte, number int, cause error) {
	r.firstErr = cmp.Or(r.firstErr, cause)
	r.lines = append(r.lines, line)
	if n := len(r.ranges); n > 0 && r.ranges[n-1][1] == number-1 {
		r.ranges[n-1][1] = number
		return
	}
	r.ranges = append(r.ranges, [2]int{number, number})
}

// Err returns a stream.Poison that carries the rejected lines and their numbers, or nil if there are none.
func (r *rejectedLines) Err() error {
	if len(r.lines) == 0 {
		return nil
	}
	var numbers strings.Builder
	for i, lineRange := range r.ranges {
		if i > 0 {
			numbers.WriteByte(',')
		}
		if numbers.Len() > maxLineNumbersBytes {
			numbers.WriteString("...")
			break
		}
		numbers.WriteString(strconv.Itoa(lineRange[0]))
		if lineRange[1] > lineRange[0] {
			numbers.WriteString("-" + strconv.Itoa(lineRange[1]))
		}
	}
	return stream.PoisonLines(fmt.Errorf("line %d of the record: %w", r.ranges[0][0], r.firstErr), bytes.Join(r.lines, []byte{'\n'}), numbers.String())
}
