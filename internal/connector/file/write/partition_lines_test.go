package write

import (
	"slices"
	"testing"

	"weir/stream"
)

func TestFileOfIndentedJSONIsOneRow(t *testing.T) {
	for body, want := range map[string][]string{"{\n \"n\": 1\n}\n": {`{"n":1}`}, "{}\n{ }\n": {"{}", "{ }"}} {
		var got []string
		file := stream.Out{Body: []byte(body), Header: map[string]string{stream.HeaderRecord: stream.RecordFile}}
		for _, text := range linesOf(&stream.Record{Out: file}, true) {
			got = append(got, string(text))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got the rows %q, want %q", body, got, want)
		}
	}
}
