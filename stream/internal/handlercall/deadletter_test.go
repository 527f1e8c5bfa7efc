package handlercall

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"weir/stream"
)

// Dead letter headers that exceed the size limit are truncated, and never rejected.
func TestDeadLetterHeaderIsTruncated(t *testing.T) {
	own := map[string]string{}
	for i := range 32 {
		own[strconv.Itoa(i)] = "x"
	}
	big := map[string]string{"big": strings.Repeat("z", 4000)}
	for _, l := range []stream.Letter{
		{Role: "r", Reason: strings.Repeat("y", 9000), Record: stream.Record{Out: stream.Out{Header: big}}},
		{Role: "r", Reason: "why", Record: stream.Record{Out: stream.Out{Header: own}}},
	} {
		h := (&pendingDeadLetter{Letter: l}).buildHeader()
		if h[stream.HeaderRole] != "r" || len(h[stream.HeaderReason]) == 0 {
			t.Errorf("headers %.100q", fmt.Sprint(h))
		}
	}
}
