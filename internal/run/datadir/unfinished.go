package datadir

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/exit"
	"weir/internal/base/glob"
	"weir/internal/base/wholefile"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/supervise"
	"weir/node"
	"weir/node/api"
)

// unfinished is what a run in a data dir leaves to the next one, which must do it in the same way. It is kept in a file from the start of
// a run on, so a run that is killed leaves it too.
type unfinished struct {
	// Flow is a hash of all that the IDs of records follow from. Sinks drop a record that comes again only if it has the same ID.
	// "": no record is in flight.
	Flow string `json:"flow,omitempty"`
	// Sums is a hash of the aggregates that emit at the end of their input; "": none has partial sums.
	Sums string `json:"sums,omitempty"`
	// Ways has the sinks and whole roles that may have stored records which are not acked, each with a hash of all that is upstream of it.
	Ways map[string]string `json:"ways,omitempty"`
	// Files has the input files as they were before these records were read, by path.
	Files map[string]fileStamp `json:"files,omitempty"`
	// Open says that the run has not finished.
	Open bool `json:"open,omitempty"`
	// Rejected says that bad input has ended it, after sinks had stored records.
	Rejected bool `json:"rejected,omitempty"`
	// Stored says that sinks may have records of it, or of the unfinished runs before it.
	Stored bool `json:"stored,omitempty"`
	// AllFailed says that every line has become a dead letter. A run without new input is no success while the letters remain.
	AllFailed bool `json:"all_failed,omitempty"`
}

// fileStamp changes with the content of a file.
type fileStamp struct {
	Bytes     int64 `json:"bytes"`
	WrittenNS int64 `json:"written_ns"`
}

// unfinishedOf is what a run leaves if it is killed.
func unfinishedOf(p *plan.Plan) unfinished {
	u := unfinished{Open: true, Stored: true}
	u.Flow, u.Sums, u.Ways = p.Hashes()
	if !p.Endless() { // Files that are followed or watched are meant to change.
		files := inputFiles(p.File())
		u.Files = make(map[string]fileStamp, len(files))
		for path, info := range files {
			u.Files[path] = fileStamp{info.Size(), info.ModTime().UnixNano()}
		}
	}
	return u
}

// doubles says why a run of p, which begins as ours, may store lines that the last run has stored; "": it does not. It is pure.
func (u unfinished) doubles(p *plan.Plan, ours unfinished) string {
	const inFlight = "it has ended with records in flight, and "
	for _, end := range slices.Sorted(maps.Keys(u.Ways)) {
		if way, stays := ours.Ways[end]; stays && way != u.Ways[end] {
			return inFlight + "the graph or a step upstream of role " + end + " has changed"
		}
	}
	for _, path := range slices.Sorted(maps.Keys(u.Files)) {
		was, is := u.Files[path], ours.Files[path]
		if ours.Files != nil && is != was && !(is.Bytes > was.Bytes && mayGrow(p.File(), path)) {
			return inFlight + path + " has changed"
		}
	}
	for _, tap := range p.Repeaters() {
		for role := range p.Downstream(tap) {
			if s := kinds.OfSink(p.File().Roles[role].Sink); u.Rejected && s.Repeats >= connector.RepeatsOnOtherNode && !s.Upserts {
				return "its sinks have the lines before the bad one, and role " + tap + " starts over"
			}
		}
	}
	return ""
}

// repeats says which tap starts over while a sink may have its lines from an unfinished run; "": none does. A pipe or a program may be
// a live stream, which must be able to restart. So unless the input is known to be finite, only its end shows that it was none.
func (u unfinished) repeats(p *plan.Plan) (why string, finite bool) {
	roles := p.File().Roles
	for _, tap := range p.Repeaters() {
		for _, role := range p.UpToTotals(tap) { // checkRestarts sees to the totals.
			if u.Stored && (mayHaveLines(kinds.OfSink(roles[role].Sink)) || p.CountsLive(role) && p.CountsAgain(tap, role)) {
				stdin, err := os.Stdin.Stat()
				finite = kinds.OfTap(roles[tap].Tap).Stdin && err == nil && stdin.Mode().IsRegular()
				return "role " + tap + " starts over, and role " + role + " keeps what an unfinished run has written", finite
			}
		}
	}
	return "", false
}

// mayHaveLines reports whether a sink that is meant to store each line once may have lines, to which it would add.
func mayHaveLines(s connector.SinkTraits) bool {
	discards := s.Stores == connector.StoresText && s.File == "" && s.Objects == ""
	if s.Repeats < connector.RepeatsOnOtherNode || s.Upserts || discards {
		return false
	}
	path := cmp.Or(s.File, s.Database)
	if path == "" || s.Rotates || s.HoldsAcks || strings.Contains(path, "{") { // One that holds acks may have a hidden file.
		return true
	}
	info, err := os.Stat(path)
	return err == nil && info.Size() > 0
}

// mayGrow reports whether the records of a file keep their IDs when lines are appended. Its last block would not, nor would the records
// of later files of a glob.
func mayGrow(f *pipefile.File, path string) bool {
	for _, role := range f.Roles {
		if kinds.OfTap(role.Tap).File == path && role.Records == "line" {
			return true
		}
	}
	return false
}

// afterFailure returns what a failed run leaves, which began as u after a run that had left before. It is pure. The remedy may be
// another file or input, so only those ways stay fixed on which records may have arrived without an ack.
func (u unfinished) afterFailure(before unfinished, run *plan.Plan, st api.Status) unfinished {
	p := supervise.PipelineOf(st, run.Pipeline().Name)
	badInput := p.ExitCode == exit.Data
	left := unfinished{Sums: u.Sums, Open: true, Rejected: badInput && p.RecordsOut > 0, Ways: make(map[string]string)}
	counted := p.RecordsIn > 0 && slices.ContainsFunc(run.Roles(), run.CountsLive)
	left.Stored = before.Stored || p.RecordsOut > 0 || counted
	inFlight := slices.ContainsFunc(p.Taps, func(t api.Tap) bool { return t.Read > t.Acked })
	if inFlight || !badInput { // Otherwise this run has come as far as any before it.
		maps.Copy(left.Ways, before.Ways)
	}
	for _, e := range st.Edges {
		stored := e.DeliveriesTotal > 0 && (p.RecordsOut > 0 || run.Kind(e.To) != plan.KindSink)
		if way, isEnd := u.Ways[e.To]; isEnd && inFlight && stored {
			left.Ways[e.To] = way
		}
	}
	if len(left.Ways) > 0 && !badInput {
		left.Files = u.Files
	}
	return left
}

// checkRestarts refuses a run in which a tap starts over while a whole role has its lines, or gets some of them from a replay too.
func (d *Dir) checkRestarts(replays bool, say func(string)) error {
	for _, tap := range d.plan.Repeaters() {
		for _, role := range slices.Sorted(maps.Keys(d.plan.Downstream(tap))) {
			if d.plan.Totals(role) && (replays || d.holds(role, "input.*") || d.left.Open && d.holds(role, "result.*")) {
				return exit.Errorf(exit.Config, "the run in %s cannot go on: role %s starts over, so role %s would count lines twice; "+
					"give all input to a run with another --data-dir", d.Path, tap, role)
			}
		}
		if d.left.Open {
			say("warning: role " + tap + " starts over, and the sinks keep what the unfinished run has written")
		}
	}
	return nil
}

// holds reports whether a whole role has lines in such files, on any node.
func (d *Dir) holds(role, files string) bool {
	paths := glob.In(d.Path, filepath.Join("*", "whole", d.plan.Pipeline().Name, role, files))
	return slices.ContainsFunc(paths, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Size() > 0
	})
}

// TakeOver refuses a file that cannot finish what the last run has left. Otherwise it notes that a run has begun, and Leave must follow.
// replays says that the run replays dead letters. say is told of warnings.
func (d *Dir) TakeOver(replays bool, say func(sentence string)) error {
	if d.Path == "" {
		return nil
	}
	var left unfinished
	path, ours := d.unfinishedFile(), unfinishedOf(d.plan)
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &left)
	}
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return exit.Errorf(exit.Disk, "--data-dir: read %s: %w", path, err)
	case left.Sums != "" && left.Sums != ours.Sums:
		return d.CannotGoOn("it has partial sums of an aggregate that this file lacks")
	case left.Flow != "" && left.Flow != ours.Flow:
		return d.CannotGoOn("it has ended with records in flight, which another graph or step would deliver twice")
	}
	why := left.doubles(d.plan, ours)
	repeats, finite := left.repeats(d.plan)
	if why == "" && finite {
		why = repeats
	}
	if why != "" {
		return exit.Errorf(exit.Config, "the run in %s cannot go on: %s, so lines may arrive twice; "+
			"start over with another --data-dir, or remove %s to continue at that risk", d.Path, why, path)
	}
	d.left, d.ours, d.repeats = left, ours, repeats
	if err := d.checkRestarts(replays, say); err != nil {
		return err
	}
	return d.save(ours)
}

// AllFailed reports whether every line has failed in the last run that had any.
func (d *Dir) AllFailed() bool { return d.left.AllFailed }

// End is how a run has ended.
type End struct {
	Status    api.Status // It is the last one that had the pipeline.
	Complete  bool       // All input that can be read is acked, though some of it may have failed.
	Cut       bool       // A second Ctrl-C killed the nodes.
	AllFailed bool       // It is what AllFailed will report in the next run.
}

// Leave notes what a run leaves that has ended with err. It returns the error of the verb.
func (d *Dir) Leave(end End, err error) error {
	if d.Path == "" {
		return err
	}
	ours := d.ours
	begun := supervise.PipelineOf(end.Status, d.plan.Pipeline().Name).RecordsIn > 0
	_, failed := errors.AsType[*node.FailedError](err)
	switch {
	case end.Complete:
		ours = unfinished{AllFailed: end.AllFailed}
	case (failed || exit.OfProcess(err) == exit.Config) && !begun:
		ours = d.left
	case failed:
		ours = ours.afterFailure(d.left, d.plan, end.Status)
	case errors.Is(err, exit.ErrInterrupted) && !end.Cut: // all was acked
		ours = unfinished{Sums: ours.Sums, Open: true, Stored: true}
	}
	if err == nil && d.repeats != "" && begun {
		err = exit.Errorf(exit.Config, "lines may have arrived twice, since %s: unless all input was new, "+
			"empty the sinks and start over with another --data-dir", d.repeats)
	}
	return cmp.Or(err, d.save(ours))
}

func (d *Dir) unfinishedFile() string { return filepath.Join(d.Path, "unfinished.json") }

func (d *Dir) save(u unfinished) error {
	text, _ := json.Marshal(u) // texts can be encoded
	if err := wholefile.Replace(d.unfinishedFile(), text, true); err != nil {
		return exit.Errorf(exit.Disk, "--data-dir: %w", err)
	}
	return nil
}

// inputFiles returns the local files that the taps of f read, by path. It leaves out those that the pipeline writes, as a tap does.
// It returns none if one of them is a pipe or a device, of which nobody can tell whether it has changed.
func inputFiles(f *pipefile.File) map[string]os.FileInfo {
	var written []os.FileInfo
	for _, r := range f.Roles {
		if info, err := os.Stat(kinds.OfSink(r.Sink).File); err == nil {
			written = append(written, info)
		}
	}
	files := make(map[string]os.FileInfo)
	for _, path := range inputPaths(f) {
		switch info, err := os.Stat(path); {
		case err != nil, info.IsDir(): // Its tap says what is wrong.
		case slices.ContainsFunc(written, func(w os.FileInfo) bool { return os.SameFile(w, info) }):
		case !info.Mode().IsRegular():
			return nil
		default:
			files[path] = info
		}
	}
	return files
}

// inputPaths returns the paths that the taps of f name or match.
func inputPaths(f *pipefile.File) (paths []string) {
	for _, r := range f.Roles {
		t := kinds.OfTap(r.Tap)
		if t.File != "" {
			paths = append(paths, t.File)
		}
		for _, pattern := range t.Globs {
			words, _ := glob.Find(pattern) // Its tap says what is wrong.
			for _, w := range words {
				paths = append(paths, w.Paths...)
			}
		}
	}
	return paths
}
