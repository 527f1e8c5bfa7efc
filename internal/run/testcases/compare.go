package testcases

// This file compares lines by value, and shows how they differ. It is pure.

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
	// shownLines is how many lines a failure lists of one kind, and shownBytes how much of each: about a screen.
	shownLines = 20
	shownBytes = 2000
	// exponentDigitsMax is the longest exponent that is compared by value. Parsing one takes time with the square of its length.
	exponentDigitsMax = 100
)

// canonical returns the same text for two lines if they have the same JSON value, or are the same text but for a final newline.
// Numbers are exact, whatever their size. A member that is there twice counts twice.
func canonical(line string) string {
	text := jsonl.Trim([]byte(line))
	if !json.Valid(text) {
		return strings.TrimSuffix(line, "\n")
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	return nextValue(d, text)
}

// nextValue returns the canonical form of the next value of text, which is valid JSON.
func nextValue(d *json.Decoder, text []byte) string {
	from := d.InputOffset()
	token, _ := d.Token()
	written := bytes.TrimLeft(text[from:d.InputOffset()], ",: \t\r\n")
	switch token := token.(type) {
	case json.Number:
		return canonicalNumber(string(token))
	case string:
		if !strings.ContainsRune(token, utf8.RuneError) { // The decoder puts that in place of any bad byte or surrogate.
			written, _ = json.Marshal(token)
		}
	case json.Delim:
		var members [][2]string // the name with its colon, and the value
		for d.More() {
			name := ""
			if token == '{' {
				name = nextValue(d, text) + ":"
			}
			members = append(members, [2]string{name, nextValue(d, text)})
		}
		slices.SortStableFunc(members, func(a, b [2]string) int { return cmp.Compare(a[0], b[0]) })
		parts := make([]string, len(members))
		for i, m := range members {
			parts[i] = m[0] + m[1]
		}
		end, _ := d.Token()
		return fmt.Sprintf("%v%s%v", token, strings.Join(parts, ","), end)
	}
	return string(written)
}

// canonicalNumber writes a number as its significant digits and an exponent.
func canonicalNumber(number string) string {
	unsigned := strings.TrimPrefix(number, "-")
	sign := number[:len(number)-len(unsigned)]
	mantissa, exponent, _ := strings.Cut(strings.ToLower(unsigned), "e")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	digits := strings.TrimRight(whole+fraction, "0")
	switch {
	case digits == "":
		return "0"
	case len(exponent) > exponentDigitsMax:
		return number
	}
	power, _ := new(big.Int).SetString(cmp.Or(exponent, "0"), 10)
	power.Add(power, big.NewInt(int64(len(whole)-len(digits))))
	return sign + strings.TrimLeft(digits, "0") + "e" + power.String()
}

// diff returns the lines that only want has, and those that only got has, by value. Order does not count, and each copy of a line does.
func diff(want, got []string) (missing, extra []string) {
	missing, extra = diffBy(want, got, func(line string) string { return line }) // Most lines are equal as text, which is cheaper.
	return diffBy(missing, extra, canonical)
}

func diffBy(want, got []string, keyOf func(string) string) (missing, extra []string) {
	unmatched := make(map[string]int)
	wanted := make([]string, len(want))
	for i, line := range want {
		wanted[i] = keyOf(line)
		unmatched[wanted[i]]++
	}
	for _, line := range got {
		if key := keyOf(line); unmatched[key] > 0 {
			unmatched[key]--
		} else {
			extra = append(extra, line)
		}
	}
	for i, key := range wanted {
		if unmatched[key] > 0 {
			unmatched[key]--
			missing = append(missing, want[i])
		}
	}
	return missing, extra
}

// differs says how an output differs from the records that source has, or returns "".
func differs(source string, want []string, out output) string {
	if missing, extra := diff(want, out.records); len(missing)+len(extra) > 0 {
		return fmt.Sprintf("differs from %s (- expected, + got)%s%s%s", source, listed("-", missing), listed("+", extra), hint(missing, extra))
	}
	for _, run := range out.runs {
		rest := run
		for _, line := range want {
			if len(rest) > 0 && equal(line, rest[0]) {
				rest = rest[1:]
			}
		}
		if len(rest) == 0 {
			continue
		}
		i := 0
		for equal(want[i], run[i]) {
			i++
		}
		return fmt.Sprintf("has another order than %s, from line %d on (- expected, + got)%s%s", source, i+1, listed("-", want[i:]), listed("+", run[i:]))
	}
	return ""
}

func equal(a, b string) bool { return a == b || canonical(a) == canonical(b) }

// hint names a cause that is hard to see in a diff.
func hint(missing, extra []string) string {
	switch {
	case len(missing) == 0 || len(extra) == 0:
	case strings.HasSuffix(missing[0], "\r") && !strings.HasSuffix(extra[0], "\r"):
		return "\nthe expected lines end with CRLF, and text is compared byte for byte: save them with LF"
	case (strings.HasPrefix(missing[0], "\ufeff") || !isText(missing[0])) && isText(extra[0]):
		return "\nthe expected lines are not plain UTF-8: save them so, uncompressed and without a byte order mark"
	case jsonl.IsDocumentStart([]byte(missing[0])) && json.Valid([]byte(extra[0])):
		return "\neach expected JSON value must be on one line, as jq -c writes it"
	case len(missing) == 1 && len(extra) == 1:
		return hiddenDifference(canonical(missing[0]), canonical(extra[0]))
	}
	return ""
}

// hiddenDifference shows where two lines begin to differ, if the diff may not: they are too long, or their letters may look alike.
func hiddenDifference(want, got string) string {
	at := 0
	for at < min(len(want), len(got)) && want[at] == got[at] {
		at++
	}
	beyondASCII := func(line string) bool { return at < len(line) && line[at] >= utf8.RuneSelf }
	if len(want) <= shownBytes && !beyondASCII(want) && !beyondASCII(got) {
		return ""
	}
	from := max(at-20, 0)
	return fmt.Sprintf("\nthe first difference: %+.40q against %+.40q", want[from:], got[from:])
}

func isText(line string) bool { return utf8.ValidString(line) && !strings.ContainsRune(line, 0) }

// listed shows some lines, each on a new line after a mark. A line is quoted if a part of it could not be seen otherwise.
func listed(mark string, lines []string) string {
	var b strings.Builder
	for _, line := range lines[:min(len(lines), shownLines)] {
		if line == "" || line != strings.TrimSpace(line) || !isText(line) || strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
			line = strconv.Quote(line)
		}
		if len(line) > shownBytes {
			line = strings.ToValidUTF8(line[:shownBytes], "") + "…"
		}
		fmt.Fprintf(&b, "\n%s %s", mark, line)
	}
	if len(lines) > shownLines {
		fmt.Fprintf(&b, "\n%s … and %d more", mark, len(lines)-shownLines)
	}
	return b.String()
}

func splitLines(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}

// joinLines ends each line with a newline, unless it has one.
func joinLines(lines []string) string {
	var b strings.Builder
	for _, line := range lines {
		b.WriteString(strings.TrimSuffix(line, "\n"))
		b.WriteByte('\n')
	}
	return b.String()
}
