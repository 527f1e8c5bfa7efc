package session

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
)

// maxTrackedFiles is the number of existing files per sink that a run tracks. That many take about a second and 30 MB.
const maxTrackedFiles = 100_000

// outputSnapshots records the files or objects that each sink had before the run, by role.
//
// Some sinks write several files, such as one for each value of a field or for each day. A run over all input overwrites
// the files that it produces, but leaves any others from an earlier run, where readers would mistake them for current
// output. So the session takes a snapshot before the run, and afterwards reports every entry that is unchanged.
type outputSnapshots map[string]outputSnapshot

type outputSnapshot struct {
	files   map[string]os.FileInfo // by path
	objects map[string]string      // maps each object's address to a version that changes with every write
	err     error                  // why the objects could not be listed
}

// numberedFiles returns rerun.LocalFacts.NumberedFiles.
func (s *Session) numberedFiles() map[string][]string {
	if s.Dir.Again {
		return nil
	}
	files := make(map[string][]string)
	for _, name := range s.outputs.fileSinks() {
		if sink := s.Plan.Traits(name).Sink; sink.Rotates {
			files[name] = slices.Collect(maps.Keys(s.snapshotFiles(sink)))
		}
	}
	for _, name := range rerun.NumberedObjectSinks(s.Plan) {
		// With {node}, runs share the address on purpose, and whether one has written yet is a matter of timing. A listing takes
		// time, so it is made only if any object would stop the run.
		sink := s.Plan.Traits(name).Sink
		if !strings.Contains(sink.Objects, "{node}") && s.CheckLeftoverFiles(s.Plan, name, []string{name}) != nil {
			files[name] = storedObjects(sink)
		}
	}
	return files
}

// filesNamedByID returns rerun.LocalFacts.FilesNamedByID for some sinks.
func (s *Session) filesNamedByID(sinks []string) map[string][]string {
	files := make(map[string][]string)
	for _, name := range sinks {
		switch sink := s.Plan.Traits(name).Sink; {
		case s.ownsDirectory(sink):
			files[name] = slices.Collect(maps.Keys(s.snapshotFiles(sink)))
		case sink.Stored != nil && !strings.Contains(sink.Objects, "{node}"):
			files[name] = storedObjects(sink)
		}
	}
	return files
}

// ownsDirectory reports whether a sink writes a file for each record to a directory that does not also hold the project.
func (s *Session) ownsDirectory(sink connector.SinkTraits) bool {
	return sink.Directory != "" && !strings.HasPrefix(s.Plan.File().Dir+"/", filepath.Clean(sink.Directory)+"/")
}

// snapshotOutputs lists the existing output of the sinks that write several files or objects and will receive all
// their lines again. The result is empty for a run that resumes, is unbounded, or keeps the outputs of deleted files.
func (s *Session) snapshotOutputs() outputSnapshots {
	all := make(outputSnapshots)
	if s.Resume || s.Dir.IsResuming() || s.Plan.Endless() || len(s.verdict.KeptInputs) > 0 {
		return all
	}
	for _, name := range rerun.MultiFileSnapshotSinks(s.Plan) {
		sink := kinds.SinkTraits(s.Plan.File().Roles[name].Sink)
		if sink.PerInput && s.DataDir != "" { // The file table knows which outputs are stale, and which are history.
			continue
		}
		var before outputSnapshot
		if sink.Stored != nil { // The sink writes to an object store, and Stored lists its objects.
			before.objects, before.err = sink.Stored(context.Background())
		} else {
			before.files = s.snapshotFiles(sink)
		}
		all[name] = before
	}
	return all
}

func (s *Session) snapshotFiles(sink connector.SinkTraits) map[string]os.FileInfo {
	files := make(map[string]os.FileInfo)
	for _, path := range sinkOutputPaths(sink) {
		info, err := os.Stat(path)
		if err == nil && info.Mode().IsRegular() && !s.Plan.ReadsFile(path) && len(files) < maxTrackedFiles {
			files[path] = info
		}
	}
	return files
}

// sinkOutputPaths returns the existing paths that a reader would regard as the output of a sink.
func sinkOutputPaths(sink connector.SinkTraits) []string {
	// The sink writes one file per record below Directory. In a sink's path, {node} stands for the name of the writing node.
	if sink.Directory != "" {
		return glob.FindIn("", globPattern(sink.Directory, "{node}")+"/**")
	}
	// sink.File is the template of the file names, and sink.Shown is the form of it that users see, with * for the parts that
	// vary. Find candidates with the latter, and keep those that the template could have produced.
	shown := strings.ReplaceAll(sink.Shown, "{node}", "*")
	matches := fileseries.Matcher(sink.File)
	return slices.DeleteFunc(glob.FindIn("", globPattern(shown, "*")), func(path string) bool { return !matches(path) })
}

// globPattern returns a glob pattern for name in which placeholder is the only wildcard.
func globPattern(name, placeholder string) string {
	return glob.JoinByWildcards(strings.Split(name, placeholder))
}

// checkStaleOutputs reports the files and objects that a complete run has left unchanged. In a first run, such files are an
// error if the sink owns their directory. Files that are named by ID are checked before the run instead: see Facts.IDSinksToCheck.
func (s *Session) checkStaleOutputs() (firstErr error) {
	before := s.prevOutputs
	for _, name := range slices.Sorted(maps.Keys(before)) {
		sink := kinds.SinkTraits(s.Plan.File().Roles[name].Sink)
		subject := "warning: the output of role " + name
		remedy := "remove those that are stale"
		objects, err := before[name].staleObjects(sink)
		switch files := before[name].staleFiles(); {
		case err != nil:
			s.Verb.Notify(subject + " is not checked for stale objects: " + err.Error())
		case len(objects) > 0:
			s.Verb.Notify(subject + " also has objects that this run has not written: " + connector.FormatNames(objects) + "; " + remedy)
		case len(files) > 0 && s.isFirstRun && s.ownsDirectory(sink) && !sink.NamesByID():
			firstErr = cmp.Or(firstErr, exitcode.Errorf(exitcode.Config, "%s", relativeToWorkDir("the directory of role "+name+
				" also has files that this run has not written: "+connector.FormatNames(files)+"; remove them, or add --resume to keep them")))
		case len(files) > 0:
			if s.verdict.Outcome != rerun.StartOver && sink.Directory == "" {
				remedy = "--from-start removes those that the pipeline has written"
			}
			s.notifyRelative(subject + " also has files that this run has not written: " + connector.FormatNames(files) + "; " + remedy)
		}
	}
	return firstErr
}

// staleFiles returns the sorted paths of the files that have not changed since the snapshot.
func (o outputSnapshot) staleFiles() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(o.files)), func(path string) bool {
		before := o.files[path]
		now, err := os.Stat(path)
		return err != nil || !os.SameFile(before, now) || !before.ModTime().Equal(now.ModTime()) || before.Size() != now.Size()
	})
}

// staleObjects returns the sorted addresses of the objects that have not changed since the snapshot.
func (o outputSnapshot) staleObjects(sink connector.SinkTraits) ([]string, error) {
	if o.err != nil || len(o.objects) == 0 {
		return nil, o.err
	}
	now, err := sink.Stored(context.Background())
	changed := func(address string) bool { return now[address] != o.objects[address] }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(o.objects)), changed), err
}
