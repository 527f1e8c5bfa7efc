package post

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"weir/internal/base/bisect"
	"weir/stream"
)

// numbersBytesMax is how much a letter says of the numbers of its lines, in bytes: the headers of a record have
// 4 KiB together (stream.Out).
const numbersBytesMax = 1 << 10

// Refused are the lines of a block that were refused where all others were taken. The zero value has none.
type Refused struct {
	lines [][]byte
	spans [][2]int // of their numbers, from 1: first and last
	why   error    // of the first
}

// Sift has try take all lines that it can: try takes the lines from lo to below hi, or none of them where it returns a
// stream.Poison; then each half is tried. Any other error ends that. The first line has the number first in its block,
// from 0; why says that all lines together were refused already, nil: they were not tried. One refused line among n
// costs 2 log2 n tries, and no number of them costs more than 2n.
func (r *Refused) Sift(lines [][]byte, first int, why error, try func(lo, hi int) error) error {
	return bisect.Search(0, len(lines), func(lo, hi int) (bool, error) {
		err := why
		if err == nil || hi-lo < len(lines) {
			err = try(lo, hi)
		}
		if !stream.IsPoison(err) {
			return false, err
		}
		if hi-lo == 1 {
			r.add(lines[lo], first+lo+1, err)
		}
		return true, nil
	})
}

func (r *Refused) add(line []byte, number int, why error) {
	r.why = cmp.Or(r.why, why)
	r.lines = append(r.lines, line)
	if n := len(r.spans); n > 0 && r.spans[n-1][1] == number-1 {
		r.spans[n-1][1] = number
		return
	}
	r.spans = append(r.spans, [2]int{number, number})
}

// Err is the stream.Poison of the lines, nil where there are none.
func (r *Refused) Err() error {
	if len(r.lines) == 0 {
		return nil
	}
	var numbers strings.Builder
	for i, span := range r.spans {
		if i > 0 {
			numbers.WriteByte(',')
		}
		if numbers.Len() > numbersBytesMax {
			numbers.WriteString("...")
			break
		}
		numbers.WriteString(strconv.Itoa(span[0]))
		if span[1] > span[0] {
			numbers.WriteString("-" + strconv.Itoa(span[1]))
		}
	}
	return stream.PoisonLines(fmt.Errorf("line %d of it: %w", r.spans[0][0], r.why), bytes.Join(r.lines, []byte{'\n'}), numbers.String())
}
