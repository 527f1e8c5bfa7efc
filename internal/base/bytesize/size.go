// Package bytesize reads and writes numbers of bytes, as flags, pipeline files and scenarios give them.
package bytesize

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// Bytes is a size. It is also the value of a flag (pflag.Value).
type Bytes int64

// units are the suffixes of a size. Each is 1,024 times the one before.
var units = []string{"", "KiB", "MiB", "GiB"}

// Parse reads a size such as 65536, 64KiB, 4 MiB or 1GiB. It accepts 0: the caller checks the range.
func Parse(text string) (size Bytes, ok bool) {
	shift := 0
	for i, unit := range units[1:] {
		if digits, found := strings.CutSuffix(text, unit); found && shift == 0 {
			text, shift = strings.TrimSpace(digits), 10*(i+1)
		}
	}
	n, err := strconv.ParseInt(text, 10, 64)
	return Bytes(n << shift), err == nil && n >= 0 && n <= math.MaxInt64>>shift
}

// String writes the size in the largest unit that divides it.
func (b Bytes) String() string {
	i := 0
	for ; i < len(units)-1 && b%1024 == 0; i++ {
		b /= 1024
	}
	return strconv.FormatInt(int64(b), 10) + units[i]
}

// Type names the value in the help of a flag.
func (Bytes) Type() string { return "SIZE" }

// Set reads a size of at least one byte.
func (b *Bytes) Set(text string) error {
	size, ok := Parse(text)
	if !ok || size == 0 {
		return errors.New("want a size, as 64MiB or 65536")
	}
	*b = size
	return nil
}
