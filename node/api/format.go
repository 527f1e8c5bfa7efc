package api

import (
	"strconv"
	"strings"
)

// Size formats a byte count for people, such as "3.2 MiB". It uses the largest unit, up to GiB, in which the number is
// at least 1.
func Size(bytes int64) string {
	f, unit := float64(bytes), "B"
	for _, larger := range []string{"KiB", "MiB", "GiB"} {
		if f < 1024 {
			break
		}
		f, unit = f/1024, larger
	}
	return strings.TrimSuffix(strconv.FormatFloat(f, 'f', 1, 64), ".0") + " " + unit
}

// Count formats a number with commas as thousands separators.
func Count(n uint64) string {
	s := strconv.FormatUint(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Plural formats a count with its noun: "1 line", "2 lines".
func Plural[N int | int64 | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return Count(uint64(n)) + " " + noun + "s"
}

// Percent formats a fraction as a percentage: 0.25 becomes "25 %".
func Percent(fraction float64) string { return strconv.FormatFloat(100*fraction, 'f', 0, 64) + " %" }
