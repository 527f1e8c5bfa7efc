package session

// This file has the part of fileOutputs that concerns the sinks of numbered objects.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/write"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan/rerun"
)

// storedObjects returns the addresses of a sink's objects. If the store does not tell, the sink will report that.
func storedObjects(sink connector.SinkTraits) []string {
	objects, _ := sink.Stored(context.Background())
	return slices.Collect(maps.Keys(objects))
}

// mayHaveObjects reports whether a sink whose objects a run can replace has any, or whether that is unknown.
func mayHaveObjects(sink connector.SinkTraits) bool {
	if !sink.Rotates && !sink.PerInput {
		return false
	}
	objects, err := sink.Stored(context.Background())
	return err != nil || len(objects) > 0
}

// eachSeries calls f with the series of each of some sinks that writes numbered objects, until it returns an error. Sinks with one
// address share a series.
func (o *fileOutputs) eachSeries(sinks []string, f func(sink string, series publish.ObjectSeries) error) error {
	isDone := make(map[string]bool)
	for _, sink := range sinks {
		address := o.plan.Traits(sink).Sink.Objects
		if address == "" || isDone[address] {
			continue
		}
		isDone[address] = true
		owner, err := o.dir.FileTable().OwnerID()
		if err == nil {
			err = f(sink, publish.ObjectSeries{Template: address, Owner: owner})
		}
		if err != nil {
			return fmt.Errorf("role %s: %w", sink, err)
		}
	}
	return nil
}

// createOwnerID precedes all nodes, so that no file is read before the time in that ID.
func (o *fileOutputs) createOwnerID() error {
	if !slices.ContainsFunc(o.plan.Roles(), func(name string) bool { return o.plan.Traits(name).Sink.Objects != "" }) {
		return nil
	}
	_, err := o.dir.FileTable().OwnerID()
	return err
}

// prepareObjectStaging is prepareStaging for objects. Unlike hidden files, a hidden prefix is not examined before an update.
func (o *fileOutputs) prepareObjectStaging() error {
	return publish.WithRemedy(o.eachSeries(o.staged(), func(_ string, series publish.ObjectSeries) error {
		switch isStaged, err := series.IsStaged(); {
		case err != nil, isStaged && o.dir.Again:
			return err
		case o.dir.HasProgress():
			return reasoncode.Wrap(reasoncode.NeedsFromStart, exitcode.Errorf(exitcode.Config,
				"the hidden objects in which an unfinished run builds %s are missing: start over with --from-start", series.Template))
		}
		return series.PrepareStaging()
	}))
}

// discardObjectStaging removes the objects that r has built. r may be nil.
func (o *fileOutputs) discardObjectStaging(r *rerun.Rebuild) error {
	for _, address := range cmp.Or(r, new(rerun.Rebuild)).Staged {
		if !publish.IsObject(address) {
			continue
		}
		owner, err := o.dir.FileTable().OwnerID()
		if err == nil {
			err = publish.ObjectSeries{Template: address, Owner: owner}.DiscardStaging()
		}
		if err != nil {
			return publish.WithRemedy(err)
		}
	}
	return nil
}

// sinksWithUnmarkedObjects returns rerun.LocalFacts.UnmarkedSinks.
func (o *fileOutputs) sinksWithUnmarkedObjects() (sinks []string, _ error) {
	for _, sink := range rerun.ReplacedObjectSinks(o.plan) {
		hasUnmarked, err := publish.ObjectSeries{Template: o.plan.Traits(sink).Sink.Objects}.HasUnmarkedObjects()
		if err != nil {
			return nil, fmt.Errorf("examine the output of role %s: %w", sink, errors.Unwrap(err))
		} else if hasUnmarked {
			sinks = append(sinks, sink)
		}
	}
	return sinks, nil
}

// checkNoHeldRows returns an error if an earlier run has acked rows for a sink of objects, and an edit has kept them from it.
func (s *Session) checkNoHeldRows() error {
	nodeDirs, _ := os.ReadDir(s.Dir.Path) // Without a data directory, there are none.
	for _, entry := range nodeDirs {
		switch hasRows, err := write.HasHeldRows(filepath.Join(s.Dir.Path, entry.Name())); {
		case err != nil:
			return err
		case hasRows:
			return reasoncode.Wrap(reasoncode.NeedsFromStart, exitcode.Errorf(exitcode.Config, "the output lacks rows that an unfinished run "+
				"has collected for an S3 sink with other settings: finish that run with the earlier file, or start over with --from-start"))
		}
	}
	return nil
}
