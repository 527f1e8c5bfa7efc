package assemble

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/internal/roleconfig"
	"weir/stream"
	"weir/topology"
)

// ExternalState is what the taps and sinks of a pipeline have stored outside the data directory: committed offsets and
// output files. The flag --from-start discards it, in two phases. OpenExternalState first verifies that a new run could
// start, and only then do the Reset methods delete anything.
type ExternalState struct {
	taps, sinks []resettableConnector
}

// A resettableConnector is an open tap or sink that can delete what it has stored.
type resettableConnector struct {
	connector.StateClearer
	role string
	sink stream.Sink // nil for a tap
}

// OpenExternalState opens the taps that commit their offsets outside weir, as to Kafka. It also opens the sinks that
// write files, which locks those files. nodeIDs returns the nodes of a role, because a sink whose file name contains the
// placeholder `{node}` has a file for each. OpenExternalState deletes nothing, and returns an error if a run could not
// open them. It leaves out env.HeldSinks. Call CheckInputsExist first.
func OpenExternalState(p *plan.Plan, env Env, nodeIDs func(role string) []string) (_ *ExternalState, err error) {
	state, f := new(ExternalState), p.File()
	defer func() {
		if err != nil {
			state.Close()
		}
	}()
	for _, name := range p.Roles() {
		r := f.Roles[name]
		tapTraits, sinkTraits := kinds.TapTraits(r.Tap), kinds.SinkTraits(r.Sink)
		if err := checkInputIsNotOutput(f, r); err != nil {
			return nil, err
		}
		// A sink with {input} replaces each output when its successor is complete.
		if !tapTraits.Commits && sinkTraits.File == "" || sinkTraits.PerInput || slices.Contains(env.HeldSinks, name) {
			continue
		}
		// Leave special files alone. If the sink opened and closed a named pipe, the pipe's reader would see the end of its
		// input.
		if info, err := os.Stat(sinkTraits.File); err == nil && !info.Mode().IsRegular() {
			continue
		}
		ids := nodeIDs(name)
		if !strings.Contains(sinkTraits.File, "{node}") {
			ids = []string{""}
		}
		for _, id := range ids {
			env.Node = topology.NodeID(id)
			builtRole, err := BuildRole(p, name, env)
			if err != nil {
				return nil, err
			}
			state.add(name, builtRole)
		}
	}
	return state, nil
}

// A NoInputError reports that a tap finds no input at all.
type NoInputError struct {
	Role string
	Err  error
}

func (e *NoInputError) Error() string {
	return fmt.Sprintf("role %s has no input, so --from-start changed nothing: %v", e.Role, e.Err)
}

func (e *NoInputError) Unwrap() error { return e.Err }

// CheckInputsExist returns an error if a run that starts over would fail because a tap has no input at all. The taps in
// needsNoInput would not fail.
func CheckInputsExist(p *plan.Plan, needsNoInput []string) error {
	for _, name := range p.Roles() {
		if err := p.File().CheckVariables(name); err != nil {
			return err
		}
		if err := checkInputExists(kinds.TapTraits(p.File().Roles[name].Tap)); err != nil && !slices.Contains(needsNoInput, name) {
			return exitcode.Wrap(exitcode.Failed, &NoInputError{name, err})
		}
	}
	return nil
}

// checkInputExists returns an error if the file of a bounded tap is missing, or if one of its patterns matches no file.
func checkInputExists(tap connector.TapTraits) error {
	switch {
	case tap.Endless: // The input is unbounded, so it may appear later.
		return nil
	case tap.File != "":
		_, err := os.Stat(tap.File)
		return err
	}
	return filelist.CheckPatternsMatch(tap.Globs)
}

// add registers the tap or sink of a role, if it can be reset.
func (e *ExternalState) add(name string, built roleconfig.Role) {
	if tap, ok := built.Tap.(connector.StateClearer); ok {
		e.taps = append(e.taps, resettableConnector{tap, name, nil})
	}
	if sink, ok := built.Sink.(connector.StateClearer); ok {
		e.sinks = append(e.sinks, resettableConnector{sink, name, built.Sink})
	}
}

// ClaimPreviousOutput tells the sinks the previous name of a renamed pipeline, so that ResetFiles also removes the files
// that were written under that name.
func (e *ExternalState) ClaimPreviousOutput(previousName string) {
	for _, s := range e.sinks {
		if sink, ok := s.sink.(interface{ ClaimPreviousOutput(pipeline string) }); ok {
			sink.ClaimPreviousOutput(previousName)
		}
	}
}

// ResetOffsets deletes the offsets that the taps have committed. report receives messages for the user.
func (e *ExternalState) ResetOffsets(ctx context.Context, report func(string)) error {
	return resetAll(ctx, e.taps, nil, report)
}

// ResetFiles removes what the sinks have written to files. The sinks in keepOutput rename their files instead.
// report receives messages for the user.
func (e *ExternalState) ResetFiles(ctx context.Context, keepOutput []string, report func(string)) error {
	return resetAll(ctx, e.sinks, keepOutput, report)
}

func resetAll(ctx context.Context, connectors []resettableConnector, keepOutput []string, report func(string)) error {
	for _, c := range connectors {
		reportForRole := func(message string) { report("role " + c.role + " " + message) }
		if err := connector.ResetState(ctx, c.StateClearer, slices.Contains(keepOutput, c.role), reportForRole); err != nil {
			return fmt.Errorf("role %s: %w", c.role, err)
		}
	}
	return nil
}

// Close releases the locks on the files.
func (e *ExternalState) Close() {
	for _, s := range e.sinks {
		_ = s.sink.Close() // The sink has written nothing, so no data can be lost.
	}
}
