package inputfile

import (
	"errors"
	"io"
	"testing"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// A position is accepted only while the file has the text that was read before it.
func TestSeekAndVerify(t *testing.T) {
	var pos filepos.Position
	pos.Advance([]byte("one\n"))
	for _, tc := range []struct{ name, content, wantRest string }{
		{"same", "one\ntwo\n", "two\n"},
		{"same.gz", taptest.Compress(t, ".gz", "one\ntwo\n"), "two\n"},
		{"replaced", "ONE\ntwo\n", ""},
		{"truncated", "on", ""},
	} {
		in := taptest.Must(Open(text.Config{}, nil, taptest.WriteFile(t, t.TempDir(), tc.name, tc.content)))
		var rest []byte
		err := in.SeekAndVerify(pos, 0)
		if err == nil {
			rest, err = io.ReadAll(in)
		}
		if string(rest) != tc.wantRest || errors.Is(err, stream.ErrReset) != (tc.wantRest == "") {
			t.Errorf("%s: got %q and %v, want %q, or a reset if that is empty", tc.name, rest, err, tc.wantRest)
		}
		in.Close()
	}
}
