package remember

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"weir/internal/responsecache"
	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// largeProgram responds with 70 outputs of a megabyte, each of which starts with its number. It then fails on the line "bad".
const largeProgram = `head -c 1000000 /dev/zero | tr '\0' x >pad
while read -r l; do id=${l#*:}; id=${id%%,*}
	for i in $(seq 70); do printf '{"id":%s,"body":"%s ' $id $i; cat pad; echo '"}'; done
	case $l in *'"bad"'*) echo '{"id":'$id',"error":"late","poison":true}';; *) echo '{"id":'$id',"done":true}';; esac
done`

// countingEmitter counts the outputs of largeProgram, and fails unless they are complete and in order.
type countingEmitter struct {
	workertest.Emitter
	outputs int
}

func (e *countingEmitter) Emit(_ context.Context, o stream.Out) error {
	e.outputs++
	if number, pad, _ := strings.Cut(string(o.Body), " "); number != strconv.Itoa(e.outputs) || strings.Count(pad, "x") != 1e6 {
		return fmt.Errorf("output %d is %.20q with %d bytes", e.outputs, o.Body, len(o.Body))
	}
	if o.Header["weir-response-large"] == "" {
		return fmt.Errorf("output %d does not name its cache entry", e.outputs)
	}
	return nil
}

func TestLargeResponseIsStoredInChunks(t *testing.T) {
	tier.In(t, tier.E2E)
	cache := workertest.NewCache()
	deleteLastChunk := func() {
		for _, stored := range cache.Responses {
			if isChunkList(stored) {
				delete(cache.Responses, responsecache.Key(stored[len(stored)-keyBytes:]))
			}
		}
	}
	for _, step := range []struct {
		name, line, accept, spillDir string
		before                       func()
		calls, outputs               int
		err                          string
	}{
		{name: "late failure", line: "bad", calls: 1, err: "late"},
		{name: "last output rejected", line: "a", accept: `startswith("70 ") | not`, calls: 1, err: "accept rejected"},
		{name: "no disk", line: "a", spillDir: "/missing", calls: 1, err: "cannot keep the large outputs"},
		{name: "first call", line: "a", calls: 1, outputs: 70},
		{name: "hit", line: "a", accept: `endswith("x")`, outputs: 70},
		{name: "expired chunk", line: "a", before: deleteLastChunk, calls: 1, outputs: 70},
		{name: "hit after the repair", line: "a", outputs: 70},
	} {
		t.Run(step.name, func(t *testing.T) {
			if step.before != nil {
				step.before()
			}
			handler, err := newProgramHandler(workerconfig.Config{Sh: largeProgram, Frame: true, Procs: 1, Role: "large", Dir: t.TempDir(),
				Accept: step.accept, SpillDir: t.TempDir() + step.spillDir, Remember: workertest.FixedRemember(1)})
			h, em := runCachingHandler(t, handler, err, cache.Open), new(countingEmitter)
			err = h.HandleOne(t.Context(), workertest.Record(step.line), em)
			if (err == nil) != (step.err == "") || !strings.Contains(fmt.Sprint(err), step.err) {
				t.Errorf("got the error %v, want %q", err, step.err)
			}
			if calls := int(h.Calls().Made); calls != step.calls || em.outputs != step.outputs {
				t.Errorf("got %d calls and %d outputs, want %d and %d", calls, em.outputs, step.calls, step.outputs)
			}
			if len(cache.KeyLocks) > 0 {
				t.Errorf("%d keys are still locked, want none", len(cache.KeyLocks))
			}
			for _, stored := range cache.Responses {
				if len(stored) > chunkBytes {
					t.Errorf("an entry has %d bytes, want at most %d", len(stored), chunkBytes)
				}
			}
		})
	}
}
