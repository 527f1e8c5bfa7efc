package session

import (
	"maps"
	"os"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/base/series"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
)

// staleMax is how many earlier files of a sink a run watches, which takes a second and some 30 MB.
const staleMax = 100_000

// outputs has the files that sinks had before a run, by role and path. The run reads all input, so those that it leaves are stale.
type outputs map[string]map[string]os.FileInfo

// earlierOutputs lists the files of the sinks that write several, and get all their lines again.
func (s *Session) earlierOutputs() outputs {
	all := make(outputs)
	if s.Dir.Continues() || s.Plan.Endless() {
		return all
	}
	for _, name := range s.Plan.Rewriters() {
		sink := kinds.OfSink(s.Plan.File().Roles[name].Sink)
		all[name] = make(map[string]os.FileInfo)
		for _, path := range filesOf(sink) {
			if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && !s.Plan.Reads(path) && len(all[name]) < staleMax {
				all[name][path] = info
			}
		}
	}
	return all
}

// filesOf returns the paths that a reader would take for the output of a sink.
func filesOf(sink connector.SinkTraits) []string {
	if sink.Directory != "" {
		return glob.In("", wildcards(sink.Directory, "{node}")+"/**")
	}
	shown := strings.ReplaceAll(sink.Shown, "{node}", "*")
	fits := series.Matcher(sink.File)
	return slices.DeleteFunc(glob.In("", wildcards(shown, "*")), func(path string) bool { return !fits(path) })
}

// wildcards makes a pattern of a name, in which only mark stands for any text.
func wildcards(name, mark string) string {
	parts := strings.Split(name, mark)
	for i, part := range parts {
		parts[i] = glob.Quote(part)
	}
	return strings.Join(parts, "*")
}

// sayStale names the files that a complete run has left as they were.
func (s *Session) sayStale(before outputs) {
	for _, name := range slices.Sorted(maps.Keys(before)) {
		stale := slices.DeleteFunc(slices.Sorted(maps.Keys(before[name])), func(path string) bool {
			was := before[name][path]
			is, err := os.Stat(path)
			return err != nil || !os.SameFile(was, is) || !was.ModTime().Equal(is.ModTime()) || was.Size() != is.Size()
		})
		remedy := "--from-start removes those that the pipeline has written"
		if sink := kinds.OfSink(s.Plan.File().Roles[name].Sink); s.FromStart || sink.Directory != "" {
			remedy = "remove those that are stale"
		}
		if len(stale) > 0 {
			s.sayShort("warning: the output of role " + name + " also has files that this run has not written: " + connector.Some(stale) + "; " + remedy)
		}
	}
}
