package whole

import (
	"errors"
	"slices"
	"testing"

	"weir/stream"
)

// A role with another format may follow only when the results of the last one are made.
func TestAnotherFormat(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), Run: count, Format: "a", Pure: true}
	other := cfg
	other.Format = "b"
	h := begin(t, cfg, true)
	h.write("x1", "x2")
	h.sink.Close()

	_, sink, err := New(other)
	if err != nil {
		t.Fatal(err)
	}
	if err := sink.(stream.FileSink).Begin(t.Context(), false); !errors.Is(err, errFormat) {
		t.Fatalf("another format begins with %v", err)
	}

	h = begin(t, cfg, false)
	h.write("x3")
	h.tap.End()
	if got, _ := h.read(nil, 2); !slices.Equal(got, []string{"x 3", "end"}) {
		t.Errorf("got %q", got)
	}
	h.sink.Close()
	begin(t, other, false)
}
