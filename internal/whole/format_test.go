package whole

import (
	"errors"
	"slices"
	"testing"

	"weir/stream"
)

// A role with a different format may reuse a directory only after the old inputs have been turned into results.
func TestFormatChangeRequiresConsumedInputs(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Run: countLines, Format: "a", Pure: true}
	other := cfg
	other.Format = "b"
	h := startTestRole(t, cfg, true)
	h.write("x1", "x2")
	h.sink.Close()

	_, sink, err := New(other)
	if err != nil {
		t.Fatal(err)
	}
	if err := sink.(stream.FileSink).Begin(t.Context(), false); !errors.Is(err, errFormatMismatch) {
		t.Fatalf("another format begins with %v", err)
	}

	h = startTestRole(t, cfg, false)
	h.write("x3")
	h.tap.End()
	if got, _ := h.read(nil, 2); !slices.Equal(got, []string{"x 3", "end"}) {
		t.Errorf("got %q", got)
	}
	h.sink.Close()
	startTestRole(t, other, false)
}
