package datadir

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
)

// unfinished is what a run in a data dir leaves to the next one, which must do it in the same way. It is kept in a file from the start of
// a run on, so a run that is killed leaves it too.
type unfinished struct {
	// Basis is the plan of the run. Releases before 0.5.0 drop it when they write the file, so it is never older than their runs.
	Basis *plan.Fingerprint `json:"basis,omitempty"`
	// Used and Emitted are as in plan.Progress.
	Used    []string `json:"used,omitempty"`
	Emitted []string `json:"emitted,omitempty"`
	// Folder is that of the pipeline file.
	Folder string `json:"folder,omitempty"`

	// Flow is a hash of all that the IDs of records follow from; "": no record is in flight. Releases without a Basis compare this hash
	// and the following ones.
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
	u := unfinished{Basis: new(p.Fingerprint()), Used: p.Roles(), Folder: p.File().Dir, Open: true, Stored: true}
	u.Flow, u.Sums, u.Ways = p.ResumeHashes()
	if !p.ExpectsGrowingInput() { // Files that are followed or watched are meant to change.
		files := inputFiles(p.File())
		u.Files = make(map[string]fileStamp, len(files))
		for path, info := range files {
			u.Files[path] = fileStamp{info.Size(), info.ModTime().UnixNano()}
		}
	}
	return u
}

// doubles says how the input may make a run of p, which begins as ours, store lines that the last run has stored, and the remedy.
// It returns "" if it does not. It is pure.
func (u unfinished) doubles(p *plan.Plan, ours unfinished) string {
	const inFlight = " while records are in flight, so their lines may arrive twice: "
	switch path, isNew := u.changedFile(p, ours); {
	case isNew:
		return path + " is new, and the folder has moved" + inFlight + "take that file away until the run has ended"
	case path != "":
		return path + " has changed" + inFlight + "put it back until the run has ended"
	}
	for _, name := range p.Roles() {
		r := p.File().Roles[name]
		if t := kinds.TapTraits(r.Tap); len(u.Ways) > 0 && u.moved(ours) && r.Shared && t.File+strings.Join(t.Globs, "") != "" {
			return "the folder of the shared role " + name + " has moved" + inFlight + "move it back until the run has ended"
		}
	}
	for _, tap := range p.RepeatingTaps() {
		for role := range p.Downstream(tap) {
			if s := kinds.SinkTraits(p.File().Roles[role].Sink); u.Rejected && s.Repeats >= connector.DuplicatesOnOtherNode && !s.Upserts {
				return "its sinks have the lines before the bad one, and role " + tap + " starts over, so lines may arrive twice: " +
					"give only the remaining input to a run with a new --data-dir"
			}
		}
	}
	return ""
}

func (u unfinished) moved(ours unfinished) bool { return u.Folder != "" && u.Folder != ours.Folder }

// changedFile returns an input file that is no longer as it was when the records in flight were read; "": there is none.
func (u unfinished) changedFile(p *plan.Plan, ours unfinished) (_ string, isNew bool) {
	if u.Files == nil || ours.Files == nil {
		return "", false
	}
	paths := make(map[string]string) // of ours, by their names in the folder
	for path := range ours.Files {
		paths[relative(ours.Folder, path)] = path
	}
	for _, old := range slices.Sorted(maps.Keys(u.Files)) {
		name := relative(cmp.Or(u.Folder, ours.Folder), old)
		path := cmp.Or(paths[name], old)
		delete(paths, name)
		was, is := u.Files[old], ours.Files[path]
		if path != old {
			is.WrittenNS = was.WrittenNS // A copy of the folder has new times.
		}
		if is != was && !(is.Bytes > was.Bytes && mayGrow(p.File(), path)) {
			return path, false
		}
	}
	if added := slices.Sorted(maps.Values(paths)); u.moved(ours) && len(added) > 0 { // After a move, a tap cannot tell new files by their times.
		return added[0], true
	}
	return "", false
}

// repeats says which tap starts over while a sink may have its lines from an unfinished run; "": none does. A pipe or a program may be
// a live stream, which must be able to restart. So unless the input is known to be finite, only its end shows that it was none.
func (u unfinished) repeats(p *plan.Plan) (why string, finite bool) {
	roles := p.File().Roles
	for _, tap := range p.RepeatingTaps() {
		for _, role := range p.DownstreamUntilTotals(tap) { // checkRestarts sees to the totals.
			if u.Stored && (mayHaveLines(kinds.SinkTraits(roles[role].Sink)) || p.CountsIncrementally(role) && p.WouldCountTwice(tap, role)) {
				stdin, err := os.Stdin.Stat()
				finite = kinds.TapTraits(roles[tap].Tap).Stdin && err == nil && stdin.Mode().IsRegular()
				return "role " + tap + " starts over, and role " + role + " keeps what an unfinished run has written", finite
			}
		}
	}
	return "", false
}

// mayHaveLines reports whether a sink that is meant to store each line once may have lines, to which it would add.
func mayHaveLines(s connector.SinkTraits) bool {
	discards := s.Stores == connector.StoresText && s.File == "" && s.Objects == ""
	if s.Repeats < connector.DuplicatesOnOtherNode || s.Upserts || discards {
		return false
	}
	path := cmp.Or(s.File, s.Database)
	if path == "" || s.Rotates || s.HoldsAcks || strings.Contains(path, "{") { // One that holds acks may have a hidden file.
		return true
	}
	info, err := os.Stat(path)
	return err == nil && info.Size() > 0
}

// mayGrow reports whether the records of a file keep their IDs when lines are appended. Its last block or event would not, nor would
// the records of later files of a glob.
func mayGrow(f *pipefile.File, path string) bool {
	for _, role := range f.Roles {
		if kinds.TapTraits(role.Tap).File == path && role.Records == "line" && role.Tap.Events == nil {
			return true
		}
	}
	return false
}

// afterFailure returns what a failed run leaves, which began as u after a run that had left before. It is pure. The remedy may be
// another file or input, so only those ways stay fixed on which records may have arrived without an ack.
func (u unfinished) afterFailure(before unfinished, run *plan.Plan, st api.Status) unfinished {
	p := runmonitor.PipelineOf(st, run.Pipeline().Name)
	badInput := p.ExitCode == exitcode.Data
	left := unfinished{Sums: u.Sums, Open: true, Rejected: badInput && p.RecordsOut > 0, Ways: make(map[string]string)}
	counted := p.RecordsIn > 0 && slices.ContainsFunc(run.Roles(), run.CountsIncrementally)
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
	for _, tap := range d.plan.RepeatingTaps() {
		for _, role := range slices.Sorted(maps.Keys(d.plan.Downstream(tap))) {
			if d.plan.IsTotaling(role) && (replays || d.holds(role, "input.*") || d.left.Open && d.holds(role, "result.*")) {
				return exitcode.Errorf(exitcode.Config, "the run in %s cannot go on: role %s starts over, so role %s would count lines twice; "+
					"give all input to a run with --from-start", d.Path, tap, role)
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
	paths := glob.FindIn(d.Path, filepath.Join("*", "whole", d.plan.Pipeline().Name, role, files))
	return slices.ContainsFunc(paths, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Size() > 0
	})
}

// BeginRun refuses a file that cannot continue what the last run has left. Otherwise it notes that a run has begun, and Leave must follow.
// replays says that the run replays dead letters. say is told of warnings.
func (d *Dir) BeginRun(replays bool, say func(sentence string)) error {
	if d.Path == "" {
		return nil
	}
	left, err := d.load()
	if err != nil {
		return err
	}
	d.plan = d.keepingCuts(left)
	ours := unfinishedOf(d.plan)
	verdict := left.verdict(d.plan, ours)
	repeats, finite := left.repeats(d.plan)
	switch {
	case verdict.Refusal != "":
		return exitcode.Errorf(exitcode.Config, "the run in %s cannot go on: %s", d.Path, verdict.Refusal)
	case finite:
		return exitcode.Errorf(exitcode.Config, "the run in %s cannot go on: %s, so lines may arrive twice: start over with --from-start", d.Path, repeats)
	}
	ours.Basis = &verdict.Basis
	ours.Emitted = left.within(verdict.Basis, left.Emitted)
	d.left, d.ours, d.repeats = left, ours, repeats
	if err := d.checkRestarts(replays, say); err != nil {
		return err
	}
	for _, note := range verdict.Notes {
		say(note)
	}
	return d.save(ours)
}

// AllFailed reports whether every line has failed in the last run that had any.
func (d *Dir) AllFailed() bool { return d.left.AllFailed }

// RunOutcome is how a run has ended.
type RunOutcome struct {
	Status    api.Status // It is the last one that had the pipeline.
	Complete  bool       // All input that can be read is acked, though some of it may have failed.
	Cut       bool       // A second Ctrl-C killed the nodes.
	Unstarted bool       // No cluster has got the pipeline.
	AllFailed bool       // It is what AllFailed will report in the next run.
}

// EndRun notes what a run leaves that has ended with err. It returns the error of the verb.
func (d *Dir) EndRun(end RunOutcome, err error) error {
	if d.Path == "" {
		return err
	}
	ours, used := d.ours, d.ours.Used
	exact := reached(d.plan, d.left.within(*ours.Basis, d.left.Used), end.Status) // The last status of other ends may be old.
	begun := runmonitor.PipelineOf(end.Status, d.plan.Pipeline().Name).RecordsIn > 0
	_, failed := errors.AsType[*node.FailedError](err)
	coded, hasCode := errors.AsType[*exitcode.Error](err)
	refused := hasCode && coded.Code == exitcode.Config || exitcode.FromProcessError(err) == exitcode.Config
	switch {
	case end.Complete:
		ours = unfinished{AllFailed: end.AllFailed}
		used = exact
	case end.Unstarted && d.Again, refused && !failed && !begun && d.Again: // The nodes may not have taken the file.
		return cmp.Or(err, d.save(d.left))
	case end.Unstarted, (failed || refused) && !begun:
		ours = d.left
		used = exact
	case failed:
		ours = ours.afterFailure(d.left, d.plan, end.Status)
		used = exact
	case errors.Is(err, exitcode.ErrInterrupted) && !end.Cut:
		ours = ours.afterInterrupt(d.left, d.plan.Pipeline().Name, end.Status)
	}
	ours.Basis = d.ours.Basis
	ours.Folder = cmp.Or(ours.Folder, d.ours.Folder)
	ours.Used, ours.Emitted = used, d.ours.Emitted
	if end.Complete {
		ours.Emitted = used
	}
	if err == nil && d.repeats != "" && begun {
		err = exitcode.Errorf(exitcode.Config, "lines may have arrived twice, since %s: unless all input was new, start over with --from-start", d.repeats)
	}
	return cmp.Or(err, d.save(ours))
}

func (d *Dir) unfinishedFile() string { return filepath.Join(d.Path, "unfinished.json") }

func (d *Dir) save(u unfinished) error {
	text, _ := json.Marshal(u) // texts can be encoded
	if err := atomicfile.Replace(d.unfinishedFile(), text, true); err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return nil
}

// inputFiles returns the local files that the taps of f read, by path. It leaves out those that the pipeline writes, as a tap does.
// It returns none if one of them is a pipe or a device, of which nobody can tell whether it has changed.
func inputFiles(f *pipefile.File) map[string]os.FileInfo {
	var written []os.FileInfo
	for _, r := range f.Roles {
		if info, err := os.Stat(kinds.SinkTraits(r.Sink).File); err == nil {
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
		t := kinds.TapTraits(r.Tap)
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
