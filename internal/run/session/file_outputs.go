package session

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"

	"weir/internal/cluster/callerdir"
	"weir/internal/configkey"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/write"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run/datadir"
)

// fileOutputs examines, locks and stages the output of the file sinks, while no node runs.
type fileOutputs struct {
	plan     *plan.Plan
	dir      *datadir.Dir
	nodes    []plan.LocalNode
	reporter Reporter
	pipes    []string // rerun.LocalFacts.Pipes

	rebuild *rerun.Rebuild // that of this run, also after it is published; nil if the sinks write in place
	locks   []io.Closer
	// hasBegunToPublish is set once this run may have changed the published output.
	hasBegunToPublish bool
	// withTemporaryRecords has the outputs whose hidden records no later run needs. See sink_records.go.
	withTemporaryRecords []write.Output
	newFiles             []write.Output // those among them that did not exist before this run
}

func (o *fileOutputs) fileSinks() []string { return rerun.FileSinks(o.plan, o.pipes) }

// staged returns the sinks that write to hidden directories, for assemble.Env.HeldSinks.
func (o *fileOutputs) staged() []string { return o.rebuild.StagedSinks(o.plan) }

// filled filters roles down to the sinks that have published any file, or any object that a run can replace.
func (o *fileOutputs) filled(roles []string) []string {
	return slices.DeleteFunc(roles, func(sink string) bool {
		traits := o.plan.Traits(sink).Sink
		if traits.Objects != "" {
			return !mayHaveObjects(traits)
		}
		return traits.File+traits.Directory == "" || !slices.ContainsFunc(append(sinkOutputPaths(traits), traits.File), func(path string) bool {
			info, err := os.Stat(path)
			return err == nil && info.Mode().IsRegular() && info.Size() > 0 && !o.plan.ReadsFile(path)
		})
	})
}

// nodesOfSinks returns rerun.LocalFacts.NodesOf.
func (o *fileOutputs) nodesOfSinks() map[string][]string {
	nodes := make(map[string][]string)
	for _, sink := range o.fileSinks() {
		nodes[sink] = o.nodesOfRole(sink)
	}
	return nodes
}

// nodesOfRole returns the nodes that may have served a role, in this run or in an earlier one.
func (o *fileOutputs) nodesOfRole(role string) (ids []string) {
	for _, n := range o.nodes {
		if n.Role == role || len(o.nodes) == 1 {
			ids = append(ids, n.ID)
		}
	}
	// An earlier run may have had more nodes. Their IDs have the form ROLE-NUMBER, and the data directory lists them.
	for _, id := range o.dir.NodeIDs() {
		var number int
		servedAllRoles := id == datadir.RunNodeID || id == callerdir.NodeName
		if _, err := fmt.Sscanf(id, role+"-%d", &number); (err == nil || servedAllRoles) && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// nodesOf adds to nodesOfRole the nodes that r has recorded for a sink. r may be nil.
func (o *fileOutputs) nodesOf(sink string, r *rerun.Rebuild) []string {
	return configkey.SortedUnique(append(o.nodesOfRole(sink), cmp.Or(r, new(rerun.Rebuild)).Nodes[rerun.OutputName(o.plan, sink)]...))
}

// each calls f with the published output of each of some file sinks on each of its nodes, until it returns an error.
func (o *fileOutputs) each(sinks []string, f func(sink string, output write.Output) error) error {
	file, r := o.plan.File(), cmp.Or(o.rebuild, new(rerun.Rebuild))
	for _, sink := range sinks {
		if o.plan.Traits(sink).Sink.Objects != "" { // See eachSeries.
			continue
		}
		for _, output := range kinds.FileOutputs(file.Roles[sink].Sink, file.Pipeline.Name, file.Dir, o.nodesOf(sink, r)) {
			output.PreviousPipeline, output.IsScratch = r.Pipeline, o.dir.Path == ""
			if err := f(sink, output); err != nil {
				return fmt.Errorf("role %s: %w", sink, err)
			}
		}
	}
	return nil
}

// lock keeps other runs from the output that this one will replace.
func (o *fileOutputs) lock() error {
	return o.each(o.staged(), func(_ string, output write.Output) error {
		lock, err := output.Lock()
		if err == nil {
			o.locks = append(o.locks, lock)
		}
		return err
	})
}

func (o *fileOutputs) unlock() {
	for _, lock := range o.locks {
		_ = lock.Close() // Nothing was written.
	}
}

// prepareStaging creates the hidden directory of each staged output, unless the run continues there. An update has started over if
// one that is missing had any output.
func (o *fileOutputs) prepareStaging(isUpdate bool) error {
	if err := o.prepareObjectStaging(); err != nil {
		return err
	}
	return o.each(o.staged(), func(sink string, output write.Output) error {
		switch {
		case output.IsScratch:
			if err := o.dropStaging(sink, output); err != nil {
				return err
			}
		case output.IsStaged() && o.dir.Again && (isUpdate || output.CheckStagingIntact() == nil):
			return nil
		case !isUpdate && o.dir.HasProgress():
			return reasoncode.Wrap(reasoncode.NeedsFromStart, exitcode.Errorf(exitcode.Config,
				"the hidden files in which an unfinished run builds %s are missing: start over with --from-start", output.Template))
		}
		return diskError(output, output.PrepareStaging())
	})
}

// dropStaging removes the hidden directory of an output. It first sets the rows aside if their input cannot be read again.
func (o *fileOutputs) dropStaging(sink string, output write.Output) error {
	if !output.IsStaged() {
		return nil
	}
	if o.plan.HasUnrepeatableInput(sink) || output.IsScratch && o.plan.ReadsOnce(sink) {
		path, err := output.SetStagingAside()
		if err != nil {
			return diskError(output, err)
		} else if path != "" {
			o.reporter.Warn(relativeToWorkDir(fmt.Sprintf("role %s keeps the rows of the unfinished run in %s, since their input cannot be read again", sink, path)))
		}
	}
	return diskError(output, output.DiscardStaging())
}

// discardStagingOfRemovedSinks removes what r has built for the files that the pipeline no longer has, and all its hidden objects.
// r may be nil.
func (o *fileOutputs) discardStagingOfRemovedSinks(r *rerun.Rebuild) error {
	for template, nodes := range cmp.Or(r, new(rerun.Rebuild)).Nodes {
		if slices.ContainsFunc(o.fileSinks(), func(sink string) bool { return rerun.OutputName(o.plan, sink) == template }) {
			continue
		}
		for _, node := range nodes {
			if err := write.DiscardStagingOf(strings.ReplaceAll(template, "{node}", node), o.plan.File().Dir); err != nil {
				return publish.WithRemedy(err)
			}
		}
	}
	return o.discardObjectStaging(r)
}

// discardAbandonedStaging follows a run whose output is complete, and removes the hidden directories of other runs.
func (o *fileOutputs) discardAbandonedStaging() {
	for _, isScratch := range []bool{true, false} {
		_ = o.each(o.fileSinks(), func(sink string, output write.Output) error {
			output.IsScratch = isScratch
			_ = o.dropStaging(sink, output) // A directory that stays is hidden, or belongs to a run that is still going.
			return nil
		})
	}
}

// closeColumns fixes the inferred columns of the outputs that a run has written in place, now that it has read all its input.
func (o *fileOutputs) closeColumns() error {
	inPlace := slices.DeleteFunc(o.fileSinks(), func(sink string) bool { return slices.Contains(o.staged(), sink) })
	return o.each(inPlace, func(_ string, output write.Output) error { return diskError(output, output.CloseColumns()) })
}

// diskError gives an error of the disk its exit code. err may be nil.
func diskError(output write.Output, err error) error {
	if _, isDiskErr := errors.AsType[syscall.Errno](err); isDiskErr {
		return diskio.ClassifyDiskError(output.Template, err)
	}
	return err
}
