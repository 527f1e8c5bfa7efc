package read_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/connector/file/read"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
)

func TestEventsWithCRLineEnds(t *testing.T) {
	const log = "2026 a\n at b\n2026 c\n2026 d\n"
	var results []string
	for _, lineEnd := range []string{"\n", "\r"} {
		dir := t.TempDir()
		taptest.WriteFile(t, dir, "a", strings.ReplaceAll(log, "\n", lineEnd))
		events, _, err := taptest.ReadCSV(t, taptest.Must(read.NewGlobTap([]string{dir + "/*"}, text.Config{Events: &text.Events{Start: "^2026"}})), nil)
		results = append(results, fmt.Sprint(events, err))
	}
	if results[0] != results[1] || strings.Count(results[1], "message") != 3 {
		t.Errorf("LF gives %s, and CR gives %s", results[0], results[1])
	}
}
