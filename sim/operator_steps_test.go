package sim

import (
	"context"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
	"weir/stream"
)

// The scenarios about operator actions hold all guarantees, and each of them reaches the event that it is about.
func TestOperatorScenarios(t *testing.T) {
	tier.In(t, tier.E2E)
	for name, kind := range map[string]check.EventKind{
		"rerun": check.EventAppended, "recover": check.EventRecovered, "replay": check.EventReplayed, "whole-disk-full": check.EventStored,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := Run(Config{Scenario: mustBuiltin(t, name), Seed: 1})
			checkAllAcked(t, r)
			for _, e := range r.History.All {
				if e.Kind == kind {
					return
				}
			}
			t.Error("the run never got there")
		})
	}
}

func TestOperatorStepErrors(t *testing.T) {
	for text, want := range map[string]string{
		"at 5s rerun":                           "rerun needs the data directories",
		"disks\nat 5s rerun work":               `"work" has no meaning here`,
		"disks\nat 5s rerun for 1s":             `leave out "for"`,
		"at 5s replay":                          "need disks",
		mergeScenario + "\nat 5s replay":        "where a role merges",
		"at 5s recover":                         "names no node",
		"at 5s recover voter":                   "takes one node",
		"at 5s recover sink":                    "takes one node",
		"at 5s recover bare-1 behind soon":      "is not a duration",
		"at 5s recover bare-1 behind 5s for 5s": "must last longer than 5s",
	} {
		if _, err := ParseScenario("mine", text, Shape{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// LevelHigh generates each of these steps in a fair share of the seeds.
func TestChaosGeneratesOperatorSteps(t *testing.T) {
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

// wrapRereadTaps plants a bug by wrapping the taps that keep a read history between runs.
func wrapRereadTaps(wrap func(workloadRereadTap) stream.Tap) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) {
		for i := range c.Roles {
			if t, ok := c.Roles[i].Tap.(workloadRereadTap); ok {
				c.Roles[i].Tap = wrap(t)
			}
		}
	}
}

type workloadRereadTap interface {
	workloadTap
	stream.RereadTap
}

// noNewInputTap is a faulty tap that never finds more input in a later run.
type noNewInputTap struct{ workloadRereadTap }

func (noNewInputTap) Unread(context.Context, string, []byte) (bool, error) { return false, nil }

// noHistoryTap is a faulty tap that reads all of its input in every run.
type noHistoryTap struct{ workloadRereadTap }

func (t noHistoryTap) SkipHistory([]byte) stream.Tap { return t.workloadRereadTap.SkipHistory(nil) }

// handleReplaysNTimes plants a bug in which each handler processes a replayed dead letter the given number of times,
// with a different ID each time.
func handleReplaysNTimes(times uint64) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) {
		for i := range c.Roles {
			if h := c.Roles[i].Handler; h != nil {
				c.Roles[i].Handler = repeatReplayHandler{h, times}
			}
		}
	}
}

type repeatReplayHandler struct {
	stream.Handler
	times uint64
}

func (h repeatReplayHandler) Handle(ctx context.Context, b *stream.Batch) (err error) {
	if b.Records[0].From != "" {
		return h.Handler.Handle(ctx, b)
	}
	for i := uint64(0); i < h.times && err == nil; i++ {
		b.Records[0].ID.Path += i
		err = h.Handler.Handle(ctx, b)
	}
	return err
}
