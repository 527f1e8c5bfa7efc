package write

import (
	"slices"
	"testing"
)

func TestFileOfIndentedJSONIsOneRow(t *testing.T) {
	for body, want := range map[string][]string{"{\n \"n\": 1\n}\n": {`{"n":1}`}, "{}\n{ }\n": {"{}", "{ }"}} {
		var got []string
		for _, text := range linesOf(new(perrecord.fileRecord("", "a", body)), true) {
			got = append(got, string(text))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got the rows %q, want %q", body, got, want)
		}
	}
}
