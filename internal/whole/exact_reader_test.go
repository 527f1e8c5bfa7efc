package whole

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/file/write"
	"weir/internal/connector/text"
	"weir/stream"
)

// The result is reopened after every record, as after a restart, and must still be reproduced byte for byte.
func TestExactResultSurvivesReopening(t *testing.T) {
	long := strings.Repeat("x", 50)
	for _, tt := range []struct {
		result, added string
		beside, lines bool
	}{
		{result: ""}, {result: "a\nb\n"}, {result: "a\n\nb"}, {result: "a\n" + long + "\nb\n"}, {result: "a\n" + long}, {result: "\xff\xfea\x00\n\x00"},
		{result: "a\nb", beside: true, added: "\n"}, {result: long, beside: true, added: "\n"}, {result: "\x1f\x8b\x08\x00\nb", beside: true},
		{result: "\x1f\x8b\x08\x00\nb", lines: true, added: "\n"},
	} {
		for _, block := range []bool{false, true} {
			h := startTestRole(t, Config{
				Node: "n", Exact: !tt.lines, Beside: tt.beside, Tap: text.Config{Block: block, RecordMax: 16},
				Print: func(_ context.Context, _ io.Reader, w io.Writer) error {
					_, err := io.WriteString(w, tt.result)
					return err
				},
			}, true)
			h.tap.End()
			var got strings.Builder
			for pos := stream.Position(nil); ; {
				r, err := h.tap.Open(t.Context(), "result", pos)
				if err != nil {
					t.Fatal(err)
				}
				out, nextPos, err := r.Next(t.Context())
				if err == nil {
					pos, err = slices.Clone(nextPos), write.Writer(&got, "got").Write(t.Context(), []stream.Record{{Out: out}}, stream.Seen{})
				}
				if r.Close(); errors.Is(err, io.EOF) {
					break
				} else if err != nil {
					t.Fatal(err)
				}
			}
			if got.String() != tt.result+tt.added {
				t.Errorf("%q, blocks %v: the sink wrote %q", tt.result, block, got.String())
			}
		}
	}
}
