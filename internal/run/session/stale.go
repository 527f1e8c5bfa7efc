package session

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/kinds"
)

// staleMax is how many earlier files of a sink a run watches, which takes a second and some 30 MB.
const staleMax = 100_000

// outputs has what sinks had before a run, by role. The run reads all input, so what it leaves is stale.
type outputs map[string]output

type output struct {
	files   map[string]os.FileInfo // by path
	objects map[string]string      // See connector.SinkTraits.Stored.
	err     error                  // It says why the objects are not known.
}

// earlierOutputs lists the files or objects of the sinks that write several, and get all their lines again.
func (s *Session) earlierOutputs() outputs {
	all := make(outputs)
	if s.Dir.IsResuming() || s.Plan.Endless() {
		return all
	}
	for _, name := range s.Plan.MultiFileSnapshotSinks() {
		sink := kinds.SinkTraits(s.Plan.File().Roles[name].Sink)
		var before output
		if sink.Stored != nil {
			before.objects, before.err = sink.Stored(context.Background())
		} else {
			before.files = s.earlierFiles(sink)
		}
		all[name] = before
	}
	return all
}

func (s *Session) earlierFiles(sink connector.SinkTraits) map[string]os.FileInfo {
	files := make(map[string]os.FileInfo)
	for _, path := range filesOf(sink) {
		info, err := os.Stat(path)
		if err == nil && info.Mode().IsRegular() && !s.Plan.ReadsFile(path) && len(files) < staleMax {
			files[path] = info
		}
	}
	return files
}

// filesOf returns the paths that a reader would take for the output of a sink.
func filesOf(sink connector.SinkTraits) []string {
	if sink.Directory != "" {
		return glob.FindIn("", wildcards(sink.Directory, "{node}")+"/**")
	}
	shown := strings.ReplaceAll(sink.Shown, "{node}", "*")
	fits := fileseries.Matcher(sink.File)
	return slices.DeleteFunc(glob.FindIn("", wildcards(shown, "*")), func(path string) bool { return !fits(path) })
}

// wildcards makes a pattern of a name, in which only mark stands for any text.
func wildcards(name, mark string) string {
	parts := strings.Split(name, mark)
	for i, part := range parts {
		parts[i] = glob.Quote(part)
	}
	return strings.Join(parts, "*")
}

// sayStale names the files and objects that a complete run has left as they were.
func (s *Session) sayStale(before outputs) {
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
		case len(files) > 0:
			if !s.FromStart && sink.Directory == "" {
				remedy = "--from-start removes those that the pipeline has written"
			}
			s.sayShort(subject + " also has files that this run has not written: " + connector.FormatNames(files) + "; " + remedy)
		}
	}
}

// staleFiles returns the paths of the files that have not changed, sorted.
func (o output) staleFiles() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(o.files)), func(path string) bool {
		was := o.files[path]
		is, err := os.Stat(path)
		return err != nil || !os.SameFile(was, is) || !was.ModTime().Equal(is.ModTime()) || was.Size() != is.Size()
	})
}

// staleObjects returns the addresses of the objects that have not changed, sorted.
func (o output) staleObjects(sink connector.SinkTraits) ([]string, error) {
	if o.err != nil || len(o.objects) == 0 {
		return nil, o.err
	}
	now, err := sink.Stored(context.Background())
	changed := func(address string) bool { return now[address] != o.objects[address] }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(o.objects)), changed), err
}
