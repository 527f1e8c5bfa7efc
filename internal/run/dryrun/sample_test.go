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

// script is a tap whose words are records, except for a duration, "gap" and "reset". A position is the index of the next word.
type script struct {
	stream.RereadTap
	t       *testing.T
	words   []string
	waits   string
	next    byte
	browsed bool
}

type routineError struct{ error }

func (routineError) Routine() bool { return true }

func (s script) Partitions(context.Context) ([]string, error) { return []string{"only"}, nil }
func (s script) Input(string) stream.Input                    { return stream.Input{} }
func (s script) Waits() string                                { return s.waits }
func (s script) Close() error                                 { return nil }
func (s script) Done(stream.Position, error)                  { s.t.Error("a record was acked") }
func (s script) Acked(stream.Position)                        { s.t.Error("a position was committed") }
func (s *script) Browse()                                     { s.browsed = true }

func (s script) Open(context.Context, string, stream.Position) (stream.Reader, error) { return &s, nil }

func (s script) Ledger(_ context.Context, _ string, _ []byte, at stream.Position) ([]byte, error) {
	return at, nil
}

func (s script) Beyond(ledger []byte) stream.Tap {
	if ledger != nil {
		s.next = ledger[0] + 1
	}
	return s
}

func (s *script) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if int(s.next) == len(s.words) {
		return stream.Out{}, nil, io.EOF
	}
	word := s.words[s.next]
	s.next++
	at := stream.Position{s.next}
	switch pause, err := time.ParseDuration(word); {
	case err == nil, word == "gap":
		return stream.Out{}, at, cmp.Or(wait.Sleep(ctx, pause), stream.ErrGap)
	case word == "reset" && s.browsed:
		return stream.Out{}, nil, routineError{stream.ErrReset}
	}
	return stream.Out{Body: []byte(word)}, at, nil
}

func TestSample(t *testing.T) {
	ends := connector.TapTraits{Resumes: true}
	endless := connector.TapTraits{Resumes: true, Endless: true}
	for name, c := range map[string]struct {
		traits             connector.TapTraits
		blocks             bool
		words, waits, want string
	}{
		"a block is cut":       {traits: ends, blocks: true, words: "a b\nc\nd", want: `["a" "b\nc"] that is the --limit`},
		"a message is not":     {traits: ends, words: "a b\nc\nd", want: `["a" "b\nc\nd"] that is all its input`},
		"large records":        {traits: ends, words: "abcdef ghijkl m", want: `["abcdef" "ghijkl"] that fills the --memory`},
		"a slow query":         {traits: ends, words: "1h a", want: `["a"] that is all its input`},
		"an idle stream":       {traits: endless, words: "1h a", want: `[] no new input came for 10s`},
		"a stream that pauses": {traits: endless, words: "9s a 1s b 3s c", want: `["a" "b"] no new input came for 2s`},
		"a pipe that is open":  {words: "a 1h", want: `["a"] no new input came for 2s`},
		"a new generation":     {traits: endless, words: "a gap reset b c d", want: `["a" "b" "c"] that is the --limit`},
		"a server is away":     {traits: ends, words: "1h a", waits: "nobody answers", want: "nobody answers"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &sample{tap: script{t: t, words: strings.Split(c.words, " "), waits: c.waits}, traits: c.traits, blocks: c.blocks}
				err := s.fill(t.Context(), Config{Limit: 3, Memory: 10, Log: slog.New(slog.DiscardHandler)})
				var bodies [][]byte
				for _, r := range s.records {
					bodies = append(bodies, r.Body)
				}
				got := fmt.Sprintf("%q %s", bodies, s.end)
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
