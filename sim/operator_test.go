package sim

import (
	"context"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node"
	"weir/sim/check"
	"weir/stream"
)

// The scenarios about what an operator does keep all promises, and each reaches what it is about.
func TestOperatorScenarios(t *testing.T) {
	tier.In(t, tier.E2E)
	for name, kind := range map[string]check.EventKind{
		"rerun": check.EventAppended, "recover": check.EventRecovered, "replay": check.EventReplayed, "whole-disk-full": check.EventStored,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := Run(Config{Scenario: builtin(t, name), Seed: 1})
			allAcked(t, r)
			for _, e := range r.History.All {
				if e.Kind == kind {
					return
				}
			}
			t.Error("the run never got there")
		})
	}
}

func TestOperatorMistakes(t *testing.T) {
	for text, want := range map[string]string{
		"at 5s rerun":                           "rerun needs the data dirs",
		"disks\nat 5s rerun work":               `"work" has no meaning here`,
		"disks\nat 5s rerun for 1s":             `leave out "for"`,
		"at 5s replay":                          "need disks",
		merging + "\nat 5s replay":              "where a role merges",
		"at 5s recover":                         "names no node",
		"at 5s recover voter":                   "takes one node",
		"at 5s recover sink":                    "takes one node",
		"at 5s recover bare-1 behind soon":      "is not a time",
		"at 5s recover bare-1 behind 5s for 5s": "must last longer than 5s",
	} {
		if _, err := ParseScenario("mine", text, Shape{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// Chaos high draws each of these steps often.
func TestChaosDrawsOperatorSteps(t *testing.T) {
	tier.Slow(t)
	for _, words := range []string{
		" rerun\n", " recover ", " replay\n", " full sort ", " 300x ", " break ", " lag leader ", " lag random sink ", " lose ", "\nephemeral ",
		" reinstall ",
	} {
		n := 0
		for seed := range uint64(300) {
			if text, _ := Chaos(LevelHigh, seed, 0); strings.Contains(text, words) {
				n++
			}
		}
		if n < 15 {
			t.Errorf("%d of 300 seeds have %q", n, words)
		}
	}
}

// inRereaders wraps the taps that keep a ledger.
func inRereaders(wrap func(rereader) stream.Tap) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) {
		for i := range c.Roles {
			if t, ok := c.Roles[i].Tap.(rereader); ok {
				c.Roles[i].Tap = wrap(t)
			}
		}
	}
}

type rereader interface {
	fullTap
	stream.RereadTap
}

// blindTap never finds more input.
type blindTap struct{ rereader }

func (blindTap) Unread(context.Context, string, []byte) (bool, error) { return false, nil }

// forgetfulTap reads all of its input in each run.
type forgetfulTap struct{ rereader }

func (t forgetfulTap) Beyond([]byte) stream.Tap { return t.rereader.Beyond(nil) }

// inReplays has each handler take a replayed record so many times, with another ID each time.
func inReplays(times uint64) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) {
		for i := range c.Roles {
			if h := c.Roles[i].Handler; h != nil {
				c.Roles[i].Handler = replayHandler{h, times}
			}
		}
	}
}

type replayHandler struct {
	stream.Handler
	times uint64
}

func (h replayHandler) Handle(ctx context.Context, b *stream.Batch) (err error) {
	if b.Records[0].From != "" {
		return h.Handler.Handle(ctx, b)
	}
	for i := uint64(0); i < h.times && err == nil; i++ {
		b.Records[0].ID.Path += i
		err = h.Handler.Handle(ctx, b)
	}
	return err
}
