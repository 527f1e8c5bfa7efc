package cli

import (
	"fmt"
	"strings"
	"time"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// formatTable renders t, or returns the line "no <noun>" if t has no rows.
func formatTable(t *terminal.Table, noun string) string {
	b := new(strings.Builder)
	if t.IsEmpty() {
		fmt.Fprintf(b, "no %s\n", noun)
	} else {
		t.Render(b, "") // without indentation
	}
	return b.String()
}

// formatOmittedRows returns a line that says how many rows a list omits and how to see them, or "" if it omits none. The
// flag --limit raises the number of rows, but only up to maxListLimit. If there are more, the line includes advice, which
// tells the user how to narrow the query.
func formatOmittedRows(shown, omitted int, advice string) string {
	switch {
	case omitted == 0:
		return ""
	case shown+omitted <= maxListLimit:
		return fmt.Sprintf("and %s more: --limit shows them\n", formatCount(uint64(omitted)))
	}
	return fmt.Sprintf("and %s more: --limit goes up to %s; for the rest, %s\n", formatCount(uint64(omitted)), formatCount(maxListLimit), advice)
}

// formatUnixMilli formats a Unix time in milliseconds as a local date and time, to the second.
func formatUnixMilli(ms int64) string { return time.UnixMilli(ms).Format(time.DateTime) }

// truncateToLine returns text as a single line of at most maxRunes printable characters.
func truncateToLine(text string, maxRunes int) string {
	line := []rune(strings.Join(strings.Fields(text), " "))
	if len(line) > maxRunes {
		line = append(line[:maxRunes-1], '…')
	}
	return terminal.Sanitize(string(line))
}

// indentLines indents each line of text by two spaces, and replaces unprintable characters.
func indentLines(text string) string {
	var b strings.Builder
	for line := range strings.Lines(strings.TrimRight(text, "\n")) {
		b.WriteString("  " + terminal.Sanitize(strings.TrimRight(line, "\r\n")) + "\n")
	}
	return b.String()
}

// formatTimeOfDay formats t as a local time of day with milliseconds.
func formatTimeOfDay(t time.Time) string { return t.Local().Format("15:04:05.000") }

// formatPlural formats a count with its noun, as in "2 lines". formatCount formats a number with thousands separators.
// Both come from package api, so that the CLI prints numbers in the same way as the messages that it gets from nodes.
var formatPlural, formatCount = api.Plural[uint64], api.Count

// formatMicros formats a duration in microseconds with a suitable unit. It returns "-" unless us is positive.
func formatMicros(us int64) string {
	switch d := time.Duration(us) * time.Microsecond; {
	case us <= 0:
		return "-"
	case d < time.Millisecond:
		return fmt.Sprintf("%d µs", us)
	case d < time.Second:
		return fmt.Sprintf("%.1f ms", float64(us)/1e3)
	default:
		return fmt.Sprintf("%.2f s", d.Seconds())
	}
}

// writeTable writes a blank line and then t, unless t has no rows.
func writeTable(b *strings.Builder, t *terminal.Table) {
	if !t.IsEmpty() {
		b.WriteByte('\n')
		t.Render(b, "")
	}
}
