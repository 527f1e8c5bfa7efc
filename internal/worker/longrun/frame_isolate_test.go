package longrun

import (
	"testing"

	"weir/internal/record/document"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

func TestFailedFrameBlockIsRetriedLineByLine(t *testing.T) {
	pool, ctx := startFrame(t, workerconfig.Config{Sh: workertest.FrameScript(`case $line in
		*partial*) echo '{"id":'$id',"body":"first"}'; echo '{"id":'$id',"error":"no","poison":true}';;
		*poison*) echo '{"id":'$id',"error":"no","poison":true}';;
		*fail*) echo '{"id":'$id',"error":"no"}';;
		*) echo '{"id":'$id',"done":true,"body"'"${line#*\"body\"}";; esac`)})
	for _, tc := range []struct {
		body     string
		attempt  int
		want     string
		isNacked bool
	}{
		{"a\npoison\nb", 1, `dead2:"poison""a""b"`, false},
		{"a\nfail", 1, "", true},
		{"a\nfail", stream.AttemptsDefault, `dead2:"fail""a"`, false},
		{"a\npoison\nfail", 1, "", true}, // One line has attempts left, so the others must not be emitted yet.
		{"a\npartial", 1, `"first"`, true},
		{"[\n\"poison\"]", 1, "", true},
	} {
		records, b := workertest.Records(tc.body), workertest.NewResults(1)
		records[0].Attempt, records[0].Header = tc.attempt, document.Mark(records[0].Body, nil, "")
		err := frameBlockHandler{FrameHandler: pool}.handle(ctx, records, b)
		if got := workertest.Format(&b.Emitters[0]); err != nil || got != tc.want || (b.Nacks[0] != nil) != tc.isNacked {
			t.Errorf("%+v: got %s, nack %v, error %v", tc, got, b.Nacks[0], err)
		}
	}
}
