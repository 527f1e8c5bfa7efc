package textformat

import (
	"slices"
	"strings"
	"testing"
)

func TestNoFileEndsWithinDocument(t *testing.T) {
	items := []string{"a\n", "<p>\nb\n</p>\n", "{\n}\n", "c\n", "d\n", "[\n1,\n2\n]\n"}
	var documents DocumentSpans
	var ends []int
	for _, item := range items {
		documents.Append(len(item), strings.Count(item, "\n") > 1)
		ends = append(ends, documents.textBytes)
	}
	text := []byte(strings.Join(items, ""))
	for limit := range len(text) + 1 {
		for rest := text; len(rest) > 0; {
			var file []byte
			file, rest = Format{}.FitLines(rest, documents, int64(limit), true)
			isTooLarge := len(file) > limit && !slices.Contains(items, string(file))
			if len(file) == 0 || isTooLarge || !slices.Contains(ends, len(text)-len(rest)) {
				t.Fatalf("limit %d: got the file %q, want complete items", limit, file)
			}
		}
	}
}
