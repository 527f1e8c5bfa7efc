package datadir

// This file connects the facts about what roles have read to the provenance of the results. responses_reads.go does the same for
// stored responses, and internal/worker/readwatch/DESIGN.md has the rules.

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/assemble"
	"weir/internal/pipefile"
	"weir/internal/pipefile/roleversion"
	"weir/internal/plan/rerun"
	"weir/internal/responsecache/readlist"
	"weir/internal/state/cachestore"
)

// inputListVariable names the file in which weir_sdk.map lists what its caller has opened, such as the files with its items.
const inputListVariable = "MAP_INPUT_LIST"

// A readJudge implements cachestore.ReadJudge for the pipeline file of a run.
type readJudge struct {
	file   *pipefile.File
	dir    string // that of the store
	lists  *cachestore.ReadLists
	source readlist.Source
	// code and named have, by role, the set of its scripts and modules, and of the other files and directories that it names. They
	// are nil until a run has reported something.
	code, named map[string]map[string]bool
	// callerInputs is the set of the files in the list of inputListVariable.
	callerInputs map[string]bool
	// isOfOtherPipeline has, by role, the result of File.OtherPipelineMatcher.
	isOfOtherPipeline map[string]func(name string) bool
}

// settleReads settles the lists of the store in dir.
func settleReads(f *pipefile.File, dir string, lists *cachestore.ReadLists, wasKilled bool) (assumedOutputs []readlist.Key) {
	return lists.Settle(&readJudge{file: f, dir: dir, lists: lists, source: f.ReadSource("")}, wasKilled)
}

// IsDeclared is true for a role's own code. It is also true for the files of other roles, which those roles and weir open, and for
// those of other pipelines and of the caller of map, unless the role has itself reported the file.
func (j *readJudge) IsDeclared(role string, key readlist.Key, isRolesOwn bool) bool {
	kind, name := key.Split()
	if kind != readlist.File {
		return false
	}
	j.listDeclared()
	if j.code[role][name] || isRolesOwn {
		return j.code[role][name]
	}
	if isOther := j.isOfOtherPipeline[role]; j.callerInputs[name] || isOther != nil && isOther(name) {
		return true
	}
	return !containsFile(j.named[role], name) && slices.ContainsFunc(slices.Collect(maps.Keys(j.code)), func(other string) bool {
		return j.code[other][name] || containsFile(j.named[other], name)
	})
}

func (j *readJudge) listDeclared() {
	if j.code != nil {
		return
	}
	j.code, j.named = make(map[string]map[string]bool), make(map[string]map[string]bool)
	j.isOfOtherPipeline = make(map[string]func(string) bool)
	inputs, _ := os.ReadFile(os.Getenv(inputListVariable)) // Without the list, more files count.
	j.callerInputs = setOf(strings.Split(string(inputs), "\x00"))
	imports, _ := cachestore.LoadImportLists(j.dir) // Each run reports that error elsewhere. The lists are then empty.
	for role := range j.file.Roles {
		const code = roleversion.Program | roleversion.Table | roleversion.SinkScript
		list := j.file.Version(role, code|roleversion.Argument|roleversion.Implied)
		j.code[role] = setOf(slices.AppendSeq(list.Names(code, roleversion.Implied), maps.Keys(imports.Roles[role].Modules)))
		j.named[role] = setOf(list.Names(roleversion.Argument|roleversion.Implied, 0))
		if opened := j.lists.Roles[role].Reported.FileDigests(); len(opened) > 0 {
			j.isOfOtherPipeline[role] = j.file.OtherPipelineMatcher(role, slices.Collect(maps.Keys(opened)))
		}
	}
}

// containsFile reports whether a set has a file, or a directory above it.
func containsFile(set map[string]bool, name string) bool {
	for dir := filepath.Dir(name); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if set[dir+"/"] {
			return true
		}
	}
	return set[name]
}

func (j *readJudge) Ask(role string, key readlist.Key, old readlist.Fact) readlist.Fact {
	source := j.source
	if kind, _ := key.Split(); kind != readlist.File {
		source = j.file.ReadSource(role)
	}
	return source.Ask(key, old)
}

func (j *readJudge) Exists(key readlist.Key) bool {
	_, name := key.Split()
	_, err := os.Stat(j.source.Path(name))
	return err == nil
}

// loadReads returns the lists of the store in dir, as they are once a run that was killed is settled.
func loadReads(f *pipefile.File, dir string) (*cachestore.ReadLists, error) {
	lists, err := cachestore.LoadReadLists(dir)
	if err == nil {
		settleReads(f, dir, lists, true)
	}
	return lists, err
}

// addReads adds the facts of each role to its recorded version, and their present state to its present one.
func (d *Dir) addReads(r *rerun.ResultFacts) error {
	f := d.plan.File()
	lists, err := loadReads(f, cachestore.DirPath(d.Path))
	if err != nil || r.Recorded == nil {
		return err
	}
	for role, recorded := range r.Recorded.Roles {
		if now, exists := r.Versions[role]; exists {
			reads := lists.Roles[role].Results
			reads.Add(recorded.Reads) // from the version of an earlier release
			recorded.Reads, now.Reads = reads, assemble.ReadSource(d.plan, role).Compare(reads)
			r.Recorded.Roles[role], r.Versions[role] = recorded, now
		}
	}
	return nil
}

// beginReadLists stores the facts of the provenance, and prepares the lists for the reports of a run. It returns the set of the
// roles that the lists did not have, as after an upgrade.
func (d *Dir) beginReadLists() (isNew map[string]bool, _ error) {
	f, dir, next := d.plan.File(), cachestore.DirPath(d.Path), make(map[string]cachestore.RoleReads)
	for _, role := range d.plan.Roles() {
		reads := d.provenance.Roles[role].Reads
		if key, hasTable := assemble.TableQuestion(d.plan, role); hasTable && reads[key].Digest == "" {
			reads.Add(assemble.ReadSource(d.plan, role).Answers(key))
		}
		if reads.Add(f.ParameterFacts(role)); len(reads) > 0 || f.RunsProgram(role) {
			next[role] = cachestore.RoleReads{Results: reads}
		}
	}
	if d.listsReads = len(next) > 0; !d.listsReads {
		return nil, nil
	}
	isNew = make(map[string]bool)
	err := cachestore.UpdateReadLists(dir, func(lists *cachestore.ReadLists) {
		settleReads(f, dir, lists, true)
		for role, reads := range next {
			old, isListed := lists.Roles[role]
			reads.Namespace = old.Namespace // Unless Responses.BeginRun changes that, an idle run then writes nothing.
			if !d.plan.CachesResponses(role) {
				reads.Namespace = cachestore.Namespace{}
			}
			next[role], isNew[role] = reads, !isListed
		}
		lists.Roles = next
	})
	return isNew, err
}

// endReadLists settles the reports of a run whose nodes have stopped, and returns what the user must know about them.
func (d *Dir) endReadLists() (warnings []string) {
	if !d.listsReads {
		return nil
	}
	dir := cachestore.DirPath(d.Path)
	_ = cachestore.UpdateReadLists(dir, func(lists *cachestore.ReadLists) { // After an error, the next run settles them.
		if keys := settleReads(d.plan.File(), dir, lists, false); len(keys) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s changed during the run, which weir takes for the work of a program; "+
				"if a role only reads such a file, list it under files", rerun.FormatReads(keys)))
		}
		if lists.Gap != "" && !lists.IsGapReported {
			warnings = append(warnings, "weir cannot record all files that "+lists.Gap+": list those that affect the results under files")
			lists.IsGapReported = true
		}
	})
	return warnings
}
