package read_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"weir/internal/connector/file/read"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

var (
	traceEvents    = &text.Events{Start: `^\S`}
	criTraceEvents = &text.Events{Format: "cri", Start: `^\S`}
	// eventAbbreviator shortens the JSON of events to their values.
	eventAbbreviator = strings.NewReplacer(`{"time":"`, "<", `","stream":"std`, " ", `","message":"`, " ", `{"message":"`, "<", `"}`, ">")
)

var conversions = []struct {
	cfg             text.Config
	text, want, err string
}{
	{text.Config{Events: traceEvents}, "\ufeff lost\r\na\r\n\n\tb\ufffd\nc", `< lost> <a\n\n\tb�> <c>`, ""},
	{text.Config{Events: traceEvents}, "a\nb\n \xff\nc", "<a>", "the event at byte 2 is not UTF-8"},
	{text.Config{Events: &text.Events{Continue: "^ "}}, "a\n b\nc\n", `<a\n b> <c>`, ""},
	{text.Config{Events: criTraceEvents}, "1 stdout P \xc3\n2 stderr F x\n3 stdout F:y \xa9\n\ntorn\n4 stderr F\n5 stdout F  b\n6 stdout P c", `<1 out é\n b> <2 err x\n> <torn> <6 out c>`, ""},
	{text.Config{Events: &text.Events{Format: "docker"}, JSON: true}, `{"log":"\"\u0061","stream":"stdout","time":"1"}
{"log":"x\r\n","stream":"stderr","attrs":{"a":"b"},"time":"2"}
{"time": "3", "log": "b\n", "stream": "stdout"}`, `<1 out \"ab> <2 err","attrs":{"a":"b>,"message":"x>`, ""},
	{text.Config{Events: criTraceEvents}, "plain\n", "", "byte 0 is not in the format cri"},
	{text.Config{Events: traceEvents, RecordMax: 20}, "a\nb\n c\n d\n", "<a>", "the event at byte 2 does not end within 20 bytes"},
	{text.Config{Events: traceEvents, RecordMax: 20}, "123456\n1234567\n", "<123456>", "the line at byte 7 is longer"},
	{text.Config{JSON: true}, "{\n \"a\": 1\n}\n[\n]", `{"a":1} []`, ""},
	{text.Config{JSON: true}, "{}{}", `{} {}`, ""},
	{text.Config{JSON: true}, "{ }\noops\n", `{ } oops`, ""},
	{text.Config{}, "(\n{\n}", `( { }`, ""},
	{text.Config{JSONPath: ".R[]"}, `{"R":[1,{ }]}`, `1 {}`, ""},
	{text.Config{JSONPath: ".[]"}, "", "", ""},
	{text.Config{JSONPath: ".[]"}, `[1,2,{"a`, `1 2`, "is truncated"},
}

// Files and pipes yield the same lines, whether they are compressed or not.
func TestConversions(t *testing.T) {
	dir := t.TempDir()
	for _, tc := range conversions {
		for i, packing := range []string{"", "", ".gz", ".zst"} {
			tc.cfg.Block = i%2 == 0
			tc.cfg.Shared = true
			content := taptest.Compress(t, packing, tc.text)
			for _, tap := range []stream.Tap{
				taptest.Must(read.NewFileTap(taptest.WriteFile(t, dir, "in", content), tc.cfg)),
				taptest.Must(text.Stdin(iotest.OneByteReader(strings.NewReader(content)), tc.cfg)),
			} {
				got, _, err := taptest.ReadCSV(t, tap, nil)
				if eventAbbreviator.Replace(got) != tc.want || !strings.Contains(taptest.ErrorMessage(err), tc.err) || err != nil && (tc.err == "" || stream.ExitCode(err) != 65) {
					t.Errorf("%T%s of %q: %s, %v; want %s, %s", tap, packing, tc.text, eventAbbreviator.Replace(got), err, tc.want, tc.err)
				}
			}
		}
	}
}

// overlappingEventLog returns a log in which the events of stdout and stderr overlap, and those events.
func overlappingEventLog(n int) (log string, events []string) {
	dice := rand.New(rand.NewPCG(1, 1))
	var left [2][]string
	for len(events) < n || len(left[0])+len(left[1]) > 0 {
		i := dice.IntN(2)
		name := []string{"out", "err"}[i]
		if len(left[i]) == 0 && len(events) < n {
			left[i] = []string{"P e", fmt.Sprint("F ", len(events)), "P  a", "F t"}
			events = append(events, fmt.Sprintf(`<T %s e%d\n at>`, name, len(events)))
		}
		if len(left[i]) > 0 {
			log += "T std" + name + " " + left[i][0] + "\n"
			left[i] = left[i][1:]
		}
	}
	return log, events
}

// Resuming from any position yields the same records as the first read.
func TestConversionsResume(t *testing.T) {
	log, events := overlappingEventLog(40)
	for content, tc := range map[string]struct {
		cfg  text.Config
		want []string
	}{
		log:                               {text.Config{Events: criTraceEvents}, events},
		strings.Repeat("[\n 1234\n]", 40): {text.Config{JSON: true}, slices.Repeat([]string{"[1234]"}, 40)},
	} {
		dir := t.TempDir()
		taptest.WriteFile(t, dir, "a", content)
		taptest.WriteFile(t, dir, "b", taptest.Compress(t, ".gz", content))
		for _, size := range []int{0, 150} {
			tc.cfg.Block = size > 0
			tc.cfg.BlockBytes = size
			tc.cfg.Numbered = true
			tap := taptest.Must(read.NewGlobTap([]string{dir + "/*"}, tc.cfg)).(stream.RereadTap).SkipHistory(nil)
			all, marks, err := taptest.ReadAll(taptest.Must(taptest.Open(t, tap, nil)))
			if got := eventAbbreviator.Replace(string(taptest.JoinLines(all))); err != nil || got != strings.Repeat(strings.Join(tc.want, "\n")+"\n", 2) {
				t.Fatalf("%s, %v", got, err)
			}
			for i, at := range marks {
				rest, _, err := taptest.ReadAll(taptest.Must(taptest.Open(t, tap, at)))
				if err != nil || !slices.EqualFunc(rest, all[i+1:], bytes.Equal) {
					t.Fatalf("blocks of %d, after record %d: %.60q, %v", size, i, rest, err)
				}
			}
		}
	}
}

// channelSource is an unbounded text.Source of the strings that are sent to it.
type channelSource chan string

func (s channelSource) Read(ctx context.Context, p []byte) (int, error) {
	select {
	case piece, ok := <-s:
		if !ok {
			return 0, io.EOF
		}
		return copy(p, piece), nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

func (channelSource) Consume([]byte) stream.Position { return nil }
func (channelSource) Location() (string, int64)      { return "trickle", 0 }
func (channelSource) Close() error                   { return nil }
func (channelSource) Endless() bool                  { return true }

func TestEventsOfAStream(t *testing.T) {
	long := strings.Repeat("x", 15)
	for _, packing := range []string{"", ".gz", ".zst"} {
		synctest.Test(t, func(t *testing.T) {
			src := make(channelSource, 1)
			r := text.NewLiveReader(text.Config{Events: criTraceEvents, Block: true, RecordMax: 64}, src)
			defer r.Close()
			for _, step := range []struct {
				text, want string
				after      time.Duration
			}{
				{"1 stdout F a\n2 stdout F b\n", "<1 out a>", 0},
				{"3 stdout F  c\n", `<2 out b\n c>`, time.Second},
				{"4 stdout P d\n", "<4 out d>", 10 * time.Second},
				{"5 stdout P " + long + "\n6 stdout F " + long + "\n", "<5 out " + long + ">", 0},
				{"7 stdout F " + long + long + "\n8 stdout F e\n", "<6 out " + long + ">", 0},
				{"", stream.ErrGap.Error(), 0},
				{"", "<8 out e>", time.Second},
			} {
				time.Sleep(time.Minute) // Backpressure must not end an event.
				if step.text != "" {
					src <- taptest.Compress(t, packing, step.text)
				}
				began := time.Now()
				got, _, err := taptest.NextWithin(t, r, time.Hour)
				if eventAbbreviator.Replace(got)+taptest.ErrorMessage(err) != step.want || time.Since(began) != step.after {
					t.Fatalf("%s: %s, %v after %v; want %v", packing, got, err, time.Since(began), step)
				}
			}
		})
	}
}

// If stdout or stderr is silent, it delays the events of the other only within a bounded window.
func TestEventWindow(t *testing.T) {
	j := text.NewEventJoiner(text.Config{Events: criTraceEvents})
	log := "1 stderr F a\n" + strings.Repeat("2 stdout F "+taptest.KilobyteLines(1), j.MaxScanBytes()>>10)
	if got, e := j.Next(nil, []byte(log), text.ConsumedAhead{}, text.InputGrowing); eventAbbreviator.Replace(string(got)) != "<1 err a>" || e.Defect != 0 {
		t.Errorf("%s, %+v", got, e)
	}
}

// Each event is valid JSON within the size limit. An event that is completed early is the same as it would be with all
// text available.
func FuzzJoiner(f *testing.F) {
	for _, tc := range conversions {
		f.Add([]byte(tc.text), uint8(30))
	}
	var joiners []*text.EventJoiner
	for _, e := range []*text.Events{traceEvents, criTraceEvents, {Format: "cri", Start: "b$"}, {Format: "docker", Continue: "b"}} {
		joiners = append(joiners, text.NewEventJoiner(text.Config{Events: e, RecordMax: 55}))
	}
	f.Fuzz(func(t *testing.T, log []byte, part uint8) {
		for _, j := range joiners {
			var ahead text.ConsumedAhead
			for rest := log; len(rest) > 0; {
				got, e := j.Next(nil, rest, ahead, text.InputEnded)
				if e.Size == 0 || len(got) > 55 || len(got) > 0 && !json.Valid(got) {
					t.Fatalf("%q: %q, %+v", rest, got, e)
				}
				early, same := j.Next(nil, rest[:min(int(part), len(rest))], ahead, text.InputGrowing)
				if same.Size > 0 && (same != e || !bytes.Equal(early, got)) {
					t.Fatalf("%q: %q, %+v, but early %q, %+v", rest, got, e, early, same)
				}
				rest, ahead = rest[e.Size:], e.Ahead
			}
		}
	})
}
