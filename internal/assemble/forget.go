package assemble

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/file/read"
	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/plan"
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

// ExternalState is what the taps and sinks of a pipeline have outside the data directory, and --from-start takes back.
type ExternalState struct {
	taps, sinks []leftover
}

type leftover struct {
	connector.StateClearer
	role string
	sink stream.Sink // nil for a tap
}

// OpenExternalState opens the taps that commit offsets, and locks the files of the sinks, as nodes with these names would. It destroys
// nothing, and refuses what would keep a run from starting.
func OpenExternalState(p *plan.Plan, nodes func(role string) []string) (_ *ExternalState, err error) {
	l, f := new(ExternalState), p.File()
	defer func() {
		if err != nil {
			l.Close()
		}
	}()
	for _, name := range p.Roles() {
		r := f.Roles[name]
		tap, sink := kinds.TapTraits(r.Tap), kinds.SinkTraits(r.Sink)
		if err := cmp.Or(f.CheckVariables(name), readsOutput(f, r)); err != nil {
			return nil, err
		}
		if err := missingInput(tap); err != nil {
			return nil, exitcode.Errorf(exitcode.Failed, "role %s has no input, so --from-start leaves all as it is: %w", name, err)
		}
		if !tap.Commits && sink.File == "" {
			continue
		}
		if info, err := os.Stat(sink.File); err == nil && !info.Mode().IsRegular() { // To close a pipe would end its reader.
			continue
		}
		ids := nodes(name)
		if !strings.Contains(sink.File, "{node}") {
			ids = []string{""}
		}
		for _, id := range ids {
			made, err := BuildRole(p, name, Env{Node: topology.NodeID(id)})
			if err != nil {
				return nil, err
			}
			l.add(name, made)
		}
	}
	return l, nil
}

// missingInput returns an error if a tap that ends lacks its file, or has a pattern that matches none.
func missingInput(tap connector.TapTraits) error {
	switch {
	case tap.Endless:
		return nil
	case tap.File != "":
		_, err := os.Stat(tap.File)
		return err
	}
	return read.CheckPatternsMatch(tap.Globs)
}

func (l *ExternalState) add(name string, made runner.Role) {
	if tap, ok := made.Tap.(connector.StateClearer); ok {
		l.taps = append(l.taps, leftover{tap, name, nil})
	}
	if sink, ok := made.Sink.(connector.StateClearer); ok {
		l.sinks = append(l.sinks, leftover{sink, name, made.Sink})
	}
}

// ClaimPreviousOutput has the sinks count as their own what the pipeline has written under its former name.
func (l *ExternalState) ClaimPreviousOutput(former string) {
	for _, s := range l.sinks {
		if heir, ok := s.sink.(interface{ ClaimPreviousOutput(pipeline string) }); ok {
			heir.ClaimPreviousOutput(former)
		}
	}
}

// ResetOffsets forgets the positions that taps have committed.
func (l *ExternalState) ResetOffsets(ctx context.Context, say func(string)) error {
	return forget(ctx, l.taps, say)
}

// ResetFiles takes back what sinks have written to files.
func (l *ExternalState) ResetFiles(ctx context.Context, say func(string)) error {
	return forget(ctx, l.sinks, say)
}

func forget(ctx context.Context, all []leftover, say func(string)) error {
	for _, l := range all {
		if err := l.ClearState(ctx, func(sentence string) { say("role " + l.role + " " + sentence) }); err != nil {
			return fmt.Errorf("role %s: %w", l.role, err)
		}
	}
	return nil
}

// Close unlocks the files.
func (l *ExternalState) Close() {
	for _, s := range l.sinks {
		_ = s.sink.Close() // It has written nothing.
	}
}
