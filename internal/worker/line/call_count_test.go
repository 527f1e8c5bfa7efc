package line

import (
	"testing"

	"weir/stream"
)

func TestLinesRead(t *testing.T) {
	records := []stream.Record{{Out: stream.Out{Body: []byte("a\nbb")}}, {}, {Out: stream.Out{Body: []byte("ccc")}}}
	for _, tt := range []struct{ sent, unreadBytes, want int }{
		{4, 0, 4}, {4, 3, 4}, {4, 4, 3}, {4, 5, 2}, {4, 10, 0}, {1, 0, 1}, {1, 2, 0}, {0, 0, 0},
	} {
		if got := linesRead(records, tt.sent, tt.unreadBytes); got != tt.want {
			t.Errorf("%+v: got %d", tt, got)
		}
	}
}
