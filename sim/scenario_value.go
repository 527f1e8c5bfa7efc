package sim

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/bytesize"
	"weir/node/spec"
)

// This file is pure. It reads the values in a scenario's statements.

func number(word string, least, most int) (int, error) {
	n, err := strconv.Atoi(word)
	if err != nil || n < least || n > most {
		return 0, fmt.Errorf("%q is not a number from %d to %d", word, least, most)
	}
	return n, nil
}

// duration reads a time, such as 1h30m or 20ms.
func duration(word string) (time.Duration, error) {
	d, err := time.ParseDuration(word)
	if err != nil || d < 0 {
		return 0, fmt.Errorf("%q is not a time, such as 90s or 20ms", word)
	}
	return d, nil
}

// share reads a percentage.
func share(word string) (float64, error) {
	digits, ok := strings.CutSuffix(word, "%")
	x, err := strconv.ParseFloat(digits, 64)
	if !ok || err != nil || !(x >= 0 && x < 100) {
		return 0, fmt.Errorf("%q is not a share from 0%% to below 100%%", word)
	}
	return x / 100, nil
}

// bytesOf reads a size, such as 1500 or 64KiB.
func bytesOf(word string) (int, error) {
	if n, ok := bytesize.Parse(word); ok && n > 0 && n <= 1<<30 {
		return int(n), nil
	}
	return 0, fmt.Errorf("%q is not a size, such as 64KiB or 1500", word)
}

// unknown returns an error that names the nearest known word.
func unknown(what, word string, known ...string) error {
	if best := spec.Nearest(word, known); best != "" {
		return fmt.Errorf("unknown %s %s: did you mean %s?", what, word, best)
	}
	return fmt.Errorf("unknown %s %s: there are %s", what, word, strings.Join(known, ", "))
}
