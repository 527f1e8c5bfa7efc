// Package bytesize parses and formats sizes such as 64MiB, as used in flags, pipeline files and test scenarios.
package bytesize

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// Bytes is a size in bytes. It implements pflag.Value, so it can be the value of a flag.
type Bytes int64

// units lists the size suffixes. Each is 1,024 times the previous one.
var units = []string{"", "KiB", "MiB", "GiB"}

// Parse parses a size such as 65536, 64KiB, 4 MiB or 1GiB. It accepts 0, and leaves range checks to the caller.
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

// String formats the size in the largest unit that divides it evenly.
func (b Bytes) String() string {
	i := 0
	for ; i < len(units)-1 && b%1024 == 0; i++ {
		b /= 1024
	}
	return strconv.FormatInt(int64(b), 10) + units[i]
}

// Type returns the placeholder for the value in a flag's help text.
func (Bytes) Type() string { return "SIZE" }

// Set parses the value of a flag, which must be at least one byte.
func (b *Bytes) Set(text string) error {
	size, ok := Parse(text)
	if !ok || size == 0 {
		return errors.New("expected a size, such as 64MiB or 65536")
	}
	*b = size
	return nil
}
