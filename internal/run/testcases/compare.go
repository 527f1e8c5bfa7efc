package testcases

// This file compares the expected and actual lines of a test case, and formats their differences. Lines that are JSON
// are compared by value, so whitespace, member order and the spelling of numbers do not matter. It performs no I/O.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"weir/internal/base/jsonl"
)

const (
	// A failure message lists at most maxShownLines lines of each kind (missing or extra), and maxShownBytes of each line.
	// That is about one screen.
	maxShownLines = 20
	maxShownBytes = 2000
	// maxExponentDigits is the length of the longest exponent that is compared by value. Parsing an exponent takes time
	// quadratic in its length.
	maxExponentDigits = 100
)

// canonicalLine returns a normal form that is equal for two lines if they have the same JSON value, or are the same
// text apart from a final newline. Numbers of any size are compared exactly. Duplicate object members are preserved.
func canonicalLine(line string) string {
	text := jsonl.Trim([]byte(line))
	if !json.Valid(text) {
		return strings.TrimSuffix(line, "\n")
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	return nextCanonicalValue(d, text)
}

// nextCanonicalValue consumes the next value from d and returns its normal form. d reads text, which is valid JSON.
func nextCanonicalValue(d *json.Decoder, text []byte) string {
	from := d.InputOffset()
	token, _ := d.Token()
	raw := bytes.TrimLeft(text[from:d.InputOffset()], ",: \t\r\n")
	switch token := token.(type) {
	case json.Number:
		return canonicalNumber(string(token))
	case string:
		// The decoder replaces every invalid byte or surrogate with RuneError. Such a string keeps its raw form, so that
		// different strings stay different.
		if !strings.ContainsRune(token, utf8.RuneError) {
			raw, _ = json.Marshal(token)
		}
	case json.Delim:
		var members [][2]string // the name with its colon ("" in an array), and the value
		for d.More() {
			name := ""
			if token == '{' {
				name = nextCanonicalValue(d, text) + ":"
			}
			members = append(members, [2]string{name, nextCanonicalValue(d, text)})
		}
		// Sort the members of an object by name. The elements of an array all have the name "", so they keep their order.
		slices.SortStableFunc(members, func(a, b [2]string) int { return cmp.Compare(a[0], b[0]) })
		parts := make([]string, len(members))
		for i, m := range members {
			parts[i] = m[0] + m[1]
		}
		end, _ := d.Token()
		return fmt.Sprintf("%v%s%v", token, strings.Join(parts, ","), end)
	}
	return string(raw)
}

// canonicalNumber formats a JSON number as its significant digits and an exponent.
func canonicalNumber(number string) string {
	unsigned := strings.TrimPrefix(number, "-")
	sign := number[:len(number)-len(unsigned)]
	mantissa, exponent, _ := strings.Cut(strings.ToLower(unsigned), "e")
	integer, fraction, _ := strings.Cut(mantissa, ".")
	digits := strings.TrimRight(integer+fraction, "0")
	switch {
	case digits == "":
		return "0"
	case len(exponent) > maxExponentDigits:
		return number
	}
	power, _ := new(big.Int).SetString(cmp.Or(exponent, "0"), 10)
	power.Add(power, big.NewInt(int64(len(integer)-len(digits))))
	return sign + strings.TrimLeft(digits, "0") + "e" + power.String()
}

// diffLines returns the lines that are only in want and those that are only in got, compared by value. Both are
// treated as multisets: order is ignored, and duplicates count.
func diffLines(want, got []string) (missing, extra []string) {
	missing, extra = diffBy(want, got, func(line string) string { return line }) // Most lines match as text, which is cheaper.
	return diffBy(missing, extra, canonicalLine)
}

// diffBy returns the multiset differences of want and got. Two lines match if they have the same key.
func diffBy(want, got []string, keyOf func(string) string) (missing, extra []string) {
	unmatched := make(map[string]int)
	wantKeys := make([]string, len(want))
	for i, line := range want {
		wantKeys[i] = keyOf(line)
		unmatched[wantKeys[i]]++
	}
	for _, line := range got {
		if key := keyOf(line); unmatched[key] > 0 {
			unmatched[key]--
		} else {
			extra = append(extra, line)
		}
	}
	for i, key := range wantKeys {
		if unmatched[key] > 0 {
			unmatched[key]--
			missing = append(missing, want[i])
		}
	}
	return missing, extra
}

// describeMismatch describes how out differs from want, in content or in an order that the pipeline guarantees. It
// returns "" if they match. wantName is what the message calls want, such as the name of its file.
func describeMismatch(wantName string, want []string, out actualOutput) string {
	if missing, extra := diffLines(want, out.records); len(missing)+len(extra) > 0 {
		return fmt.Sprintf("differs from %s (- expected, + got)%s%s%s", wantName,
			formatLines("-", missing), formatLines("+", extra), mismatchHint(missing, extra))
	}
	// The contents match, so check the order. A pipeline guarantees at most the order of the output that stems from one
	// partition of a tap. orderedGroups has one list for each such guarantee, and each must be a subsequence of want.
	for _, group := range out.orderedGroups {
		unmatched := group
		for _, line := range want {
			if len(unmatched) > 0 && equalByValue(line, unmatched[0]) {
				unmatched = unmatched[1:]
			}
		}
		if len(unmatched) == 0 {
			continue
		}
		// The group is out of order. Show both lists from the first line at which they differ.
		i := 0
		for equalByValue(want[i], group[i]) {
			i++
		}
		return fmt.Sprintf("has a different order from %s, from line %d on (- expected, + got)%s%s",
			wantName, i+1, formatLines("-", want[i:]), formatLines("+", group[i:]))
	}
	return ""
}

func equalByValue(a, b string) bool { return a == b || canonicalLine(a) == canonicalLine(b) }

// mismatchHint explains a cause of a mismatch that is hard to see in a diff, or returns "".
func mismatchHint(missing, extra []string) string {
	switch {
	case len(missing) == 0 || len(extra) == 0:
	case strings.HasSuffix(missing[0], "\r") && !strings.HasSuffix(extra[0], "\r"):
		return "\nthe expected lines end with CRLF, and text is compared byte for byte: save them with LF"
	case (strings.HasPrefix(missing[0], "\ufeff") || !isText(missing[0])) && isText(extra[0]):
		return "\nthe expected lines are not plain UTF-8: save them as UTF-8, uncompressed and without a byte order mark"
	case jsonl.IsDocumentStart([]byte(missing[0])) && json.Valid([]byte(extra[0])):
		return "\neach expected JSON value must be on one line, as jq -c writes it"
	case len(missing) == 1 && len(extra) == 1:
		return firstDifferenceHint(canonicalLine(missing[0]), canonicalLine(extra[0]))
	}
	return ""
}

// firstDifferenceHint shows where two lines start to differ, if the diff might hide that because the lines are
// truncated or have characters that look alike. Otherwise it returns "".
func firstDifferenceHint(want, got string) string {
	i := 0
	for i < min(len(want), len(got)) && want[i] == got[i] {
		i++
	}
	beyondASCII := func(line string) bool { return i < len(line) && line[i] >= utf8.RuneSelf }
	if len(want) <= maxShownBytes && !beyondASCII(want) && !beyondASCII(got) {
		return ""
	}
	from := max(i-20, 0) // Show up to 20 bytes before the difference.
	return fmt.Sprintf("\nthe first difference: %+.40q against %+.40q", want[from:], got[from:])
}

func isText(line string) bool { return utf8.ValidString(line) && !strings.ContainsRune(line, 0) }

// formatLines formats up to maxShownLines lines, each after a newline and prefix. A line is quoted if part of it would
// otherwise be invisible.
func formatLines(prefix string, lines []string) string {
	var b strings.Builder
	for _, line := range lines[:min(len(lines), maxShownLines)] {
		if line == "" || line != strings.TrimSpace(line) || !isText(line) || strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
			line = strconv.Quote(line)
		}
		if len(line) > maxShownBytes {
			line = strings.ToValidUTF8(line[:maxShownBytes], "") + "…"
		}
		fmt.Fprintf(&b, "\n%s %s", prefix, line)
	}
	if len(lines) > maxShownLines {
		fmt.Fprintf(&b, "\n%s … and %d more", prefix, len(lines)-maxShownLines)
	}
	return b.String()
}

func splitLines(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}

// joinLines concatenates lines, adding a newline to each line that does not end with one.
func joinLines(lines []string) string {
	var b strings.Builder
	for _, line := range lines {
		b.WriteString(strings.TrimSuffix(line, "\n"))
		b.WriteByte('\n')
	}
	return b.String()
}
