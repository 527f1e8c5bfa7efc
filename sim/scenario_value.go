package sim

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/bytesize"
	"weir/internal/base/spellcheck"
)

// A scenario is a text with one statement per line, such as "rate 100" or "at 5s kill leader". This file parses the values
// in those statements: numbers, durations, percentages and sizes. All functions are pure.

// parseInt parses an integer in [lo, hi].
func parseInt(word string, lo, hi int) (int, error) {
	n, err := strconv.Atoi(word)
	if err != nil || n < lo || n > hi {
		return 0, fmt.Errorf("%q is not a number from %d to %d", word, lo, hi)
	}
	return n, nil
}

// parseDuration parses a non-negative duration, such as 1h30m or 20ms.
func parseDuration(word string) (time.Duration, error) {
	d, err := time.ParseDuration(word)
	if err != nil || d < 0 {
		return 0, fmt.Errorf("%q is not a duration, such as 90s or 20ms", word)
	}
	return d, nil
}

// parsePercent parses a percentage below 100, such as 5%, and returns it as a fraction.
func parsePercent(word string) (float64, error) {
	digits, ok := strings.CutSuffix(word, "%")
	x, err := strconv.ParseFloat(digits, 64)
	if !ok || err != nil || !(x >= 0 && x < 100) {
		return 0, fmt.Errorf("%q is not a percentage from 0%% to below 100%%", word)
	}
	return x / 100, nil
}

// parseBytes parses a positive size of at most 1 GiB, such as 1500 or 64KiB.
func parseBytes(word string) (int, error) {
	if n, ok := bytesize.Parse(word); ok && n > 0 && n <= 1<<30 {
		return int(n), nil
	}
	return 0, fmt.Errorf("%q is not a size, such as 64KiB or 1500", word)
}

// unknownWordError returns the error for an unknown word of the given kind, such as "role". It suggests the closest
// known word, or lists all of them if none is close.
func unknownWordError(kind, word string, known ...string) error {
	if best := spellcheck.Nearest(word, known); best != "" {
		return fmt.Errorf("unknown %s %s: did you mean %s?", kind, word, best)
	}
	return fmt.Errorf("unknown %s %s: there are %s", kind, word, strings.Join(known, ", "))
}
