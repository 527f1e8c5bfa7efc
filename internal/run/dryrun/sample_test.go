package dryrun

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/stream"
)

// scriptedTap is a tap that emits each of its words as a record, except that a duration pauses, "gap" returns
// stream.ErrGap and "reset" returns stream.ErrReset. A position is the index of the next word.
type scriptedTap struct {
	stream.RereadTap
	t          *testing.T
	words      []string
	waitReason string
	next       byte
	browsed    bool
}

type routineError struct{ error }

func (routineError) Routine() bool { return true }

func (s scriptedTap) Partitions(context.Context) ([]string, error) { return []string{"only"}, nil }
func (s scriptedTap) Input(string) stream.Input                    { return stream.Input{} }
func (s scriptedTap) Waits() string                                { return s.waitReason }
func (s scriptedTap) Close() error                                 { return nil }
func (s scriptedTap) Done(stream.Position, error)                  { s.t.Error("a record was acked") }
func (s scriptedTap) Acked(stream.Position)                        { s.t.Error("a position was committed") }
func (s *scriptedTap) Browse()                                     { s.browsed = true }

func (s scriptedTap) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return &s, nil
}

func (s scriptedTap) ReadHistory(_ context.Context, _ string, _ []byte, pos stream.Position) ([]byte, error) {
	return pos, nil
}

func (s scriptedTap) SkipHistory(history []byte) stream.Tap {
	if history != nil {
		s.next = history[0] + 1
	}
	return s
}

func (s *scriptedTap) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if int(s.next) == len(s.words) {
		return stream.Out{}, nil, io.EOF
	}
	word := s.words[s.next]
	s.next++
	pos := stream.Position{s.next}
	switch pause, err := time.ParseDuration(word); {
	case err == nil, word == "gap":
		return stream.Out{}, pos, cmp.Or(wait.Sleep(ctx, pause), stream.ErrGap)
	case word == "reset" && s.browsed:
		return stream.Out{}, nil, routineError{stream.ErrReset}
	}
	return stream.Out{Body: []byte(word)}, pos, nil
}

func TestSampleStopConditions(t *testing.T) {
	bounded := connector.TapTraits{Resumes: true}
	unbounded := connector.TapTraits{Resumes: true, Endless: true}
	for name, c := range map[string]struct {
		traits             connector.TapTraits
		blocks             bool
		words, waits, want string
	}{
		"a block is cut":       {traits: bounded, blocks: true, words: "a b\nc\nd", want: `["a" "b\nc"] that is the --limit`},
		"a message is not":     {traits: bounded, words: "a b\nc\nd", want: `["a" "b\nc\nd"] that is all its input`},
		"large records":        {traits: bounded, words: "abcdef ghijkl m", want: `["abcdef" "ghijkl"] that fills the --memory`},
		"a slow query":         {traits: bounded, words: "1h a", want: `["a"] that is all its input`},
		"an idle stream":       {traits: unbounded, words: "1h a", want: `[] no new input arrived for 10s`},
		"a stream that pauses": {traits: unbounded, words: "9s a 1s b 3s c", want: `["a" "b"] no new input arrived for 2s`},
		"a pipe that is open":  {words: "a 1h", want: `["a"] no new input arrived for 2s`},
		"a new generation":     {traits: unbounded, words: "a gap reset b c d", want: `["a" "b" "c"] that is the --limit`},
		"a server is away":     {traits: bounded, words: "1h a", waits: "nobody answers", want: "nobody answers"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &tapSample{tap: scriptedTap{t: t, words: strings.Split(c.words, " "), waitReason: c.waits}, traits: c.traits, emitsBlocks: c.blocks}
				err := s.readSample(t.Context(), Config{Limit: 3, Memory: 10, Log: slog.New(slog.DiscardHandler)})
				var bodies [][]byte
				for _, r := range s.records {
					bodies = append(bodies, r.Body)
				}
				got := fmt.Sprintf("%q %s", bodies, s.stopReason)
				if err != nil {
					got = err.Error()
				}
				if got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				}
			})
		})
	}
}
