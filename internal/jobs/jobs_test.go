package jobs

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
	"weir/stream"
	"weir/stream/wire"
)

// The outputs of a job's record belong to that job, even if the program sets other headers. A merged record has the
// steps of all its parts.
func TestStampPropagatesJobHeaders(t *testing.T) {
	start := time.Now().Add(-time.Minute)
	record := func(header map[string]string) *stream.Record { return &stream.Record{Out: stream.Out{Header: header}} }
	first := record(map[string]string{HeaderJob: "a", headerNumber: "7", "mine": "1"})
	var merged stream.Record
	for i, role := range []string{"right", "left"} {
		output := record(JobHeaderHook(role, "node-1")(first, map[string]string{"mine": "2"}, start.Add(time.Duration(i)*time.Second)))
		merged.Parts = append(merged.Parts, *output)
	}
	last := record(JobHeaderHook("both", "node-2")(&merged, nil, start.Add(time.Hour)))
	if last.Header[HeaderJob] != "a" || NumberOf(last) != 7 || last.Header["mine"] != "" {
		t.Errorf("the merged record has the headers %v", last.Header)
	}
	got := ""
	for _, s := range parseTimings(last) {
		got += fmt.Sprintf("%s %s %d ", s.Role, s.Node, (s.StartMS-start.UnixMilli())/1000)
	}
	if want := "right node-1 0 left node-1 1 both node-2 3600 "; got != want {
		t.Errorf("its steps are %s; want %s", got, want)
	}
	if took := parseTimings(&merged.Parts[0])[0].TookMS; took < 60_000 || took > 90_000 {
		t.Errorf("a step of a minute took %d ms", took)
	}
	if header := JobHeaderHook("x", "node-1")(record(nil), map[string]string{"mine": "3"}, start); len(header) != 1 {
		t.Errorf("a record of no job has the headers %v", header)
	}
}

// Large results are split over several commands, because a log entry has a maximum size.
func TestUpdateBatchLen(t *testing.T) {
	large, small := make([]state.JobUpdate, 100), make([]state.JobUpdate, 1000)
	for i := range large {
		large[i].Result = &state.JobResult{Body: make([]byte, state.JobBytesMax)}
	}
	if n := updateBatchLen(large); n != 6 {
		t.Errorf("%d large results go into one command", n)
	}
	if n := updateBatchLen(small); n != state.JobUpdatesMax {
		t.Errorf("%d news without a result go into one command", n)
	}
}

// In a long pipeline, a record loses its oldest step headers, but not the headers that identify its job.
func TestStampDropsOldestSteps(t *testing.T) {
	r := &stream.Record{Out: stream.Out{Header: map[string]string{HeaderJob: "a", headerNumber: "7"}}}
	for i := range 40 {
		r.Header = JobHeaderHook(fmt.Sprint("role-", i), "node")(r, nil, time.UnixMilli(int64(i)))
	}
	if err := (&wire.Record{Header: r.Header}).Check(); err != nil || NumberOf(r) != 7 || parseTimings(r)[0].Role != "role-10" {
		t.Errorf("%v: the record has the headers %v", err, r.Header)
	}
}

// fullLog is a Log that rejects results with ErrBusy until a given time.
type fullLog struct {
	until   time.Time
	updates []state.JobUpdate
}

func (*fullLog) State() *state.State    { return new(state.State) }
func (*fullLog) Moved() <-chan struct{} { return nil }

func (l *fullLog) Propose(_ context.Context, c state.Command) error {
	if c.JobUpdates[0].Result != nil && time.Now().Before(l.until) {
		return state.ErrBusy
	}
	l.updates = slices.Concat(l.updates, c.JobUpdates)
	return nil
}

// A result waits for space in the log. If none becomes free in time, its job fails.
func TestResultWaitsForSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, full := range []time.Duration{spaceTimeout / 2, 2 * spaceTimeout} {
			log := &fullLog{until: time.Now().Add(full)}
			err := proposeUpdates(t.Context(), log, "p", []state.JobUpdate{{Number: 1, Result: new(state.JobResult)}})
			if err != nil || len(log.updates) != 1 || (log.updates[0].Failure != nil) != (full > spaceTimeout) {
				t.Errorf("full for %v: %v, the log has %+v", full, err, log.updates)
			}
		}
	})
}

// Each JSON value in a record is a result with its own ID.
func TestEachJSONValueIsAResult(t *testing.T) {
	for body, want := range map[string]string{
		"\ufeff{\"n\":1}\r\n\r\n[\n2]\n1234567890123456789": "{\"n\":1}|[\n2]|1234567890123456789|",
		"\r":          "",
		"3 14":        `the result is not JSON: "3 14"`,
		"\"Jos\xe9\"": "the result is not JSON, since it is not UTF-8: convert it, as with encoding: windows-1252 on a tap, or with iconv",
	} {
		log, got, ids := new(fullLog), "", map[uint64]bool{}
		r := stream.Record{Out: stream.Out{Body: []byte(body), Header: map[string]string{headerNumber: "1"}}}
		if err := new(Sink).In(log, "p").Write(t.Context(), []stream.Record{r}, stream.Seen{}); stream.IsPoison(err) {
			got = err.Error()
		}
		for _, n := range log.updates {
			if n.Result != nil && !ids[n.Result.ID] {
				got, ids[n.Result.ID] = got+string(n.Result.Body)+"|", true
			}
		}
		if got != want {
			t.Errorf("%q gives %q; want %q", body, got, want)
		}
	}
}
