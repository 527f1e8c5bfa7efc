package pipefile

// Each function in this file answers "has this role changed?" for one purpose, from some kinds of File.Version. Their results
// are stored, and must be the same in every release. The fingerprints of responses are in role_remember.go.

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/pipefile/roleversion"
	"weir/internal/responsecache"
	"weir/internal/responsecache/readlist"
)

// maxDigestedScriptBytes is the size of the largest program that ScriptDigests reads. Each run waits for the digests.
const maxDigestedScriptBytes = 64 << 20

// ProgramHash returns a hash of the parts of a role that the cluster's Raft log does not contain: its program, step,
// tap or sink, and how a program is run. The result has 16 hex digits, or is "" if the file has no such role.
func (f *File) ProgramHash(role string) string {
	return f.VersionValues(role, roleversion.Definition)[role]
}

// FileDigests returns content hashes of the files that a role's program needs, one for each pattern that is shipped.
func (f *File) FileDigests(role string) map[string]string {
	return f.VersionValues(role, roleversion.FileGroup)
}

// VersionValues returns the values of a role's items of one kind, by name.
func (f *File) VersionValues(role string, kind roleversion.Kind) map[string]string {
	return f.Version(role, kind).Values(kind)
}

// RoleSnapshot returns what currently determines the responses of a program or an endpoint.
func (f *File) RoleSnapshot(role string) responsecache.Snapshot {
	list := f.Version(role, roleversion.Request|roleversion.Program|roleversion.Argument|roleversion.Implied)
	s := responsecache.Snapshot{Settings: list.Values(roleversion.Request), Program: make(responsecache.Digests), Surroundings: f.surroundings(list)}
	delete(s.Settings, SettingInterpreter)
	for name, text := range s.Settings {
		s.Settings[name] = f.settingDigest(text, 16)
	}
	for _, name := range programFiles(list, roleversion.PackageSource|roleversion.Implied) {
		s.Program[name], _ = f.hashFiles([]string{name})
	}
	return s
}

// RoleSurroundings returns that part of a RoleSnapshot.
func (f *File) RoleSurroundings(role string) responsecache.Surroundings {
	return f.surroundings(f.Version(role, roleversion.Program|roleversion.Argument|roleversion.Implied))
}

func (f *File) surroundings(list roleversion.List) responsecache.Surroundings {
	return responsecache.Surroundings{Named: list.Hash(roleversion.Argument, roleversion.Program|roleversion.Implied, f.sampledDigest)}
}

// programFiles leaves out interpreters, because they differ between machines.
func programFiles(list roleversion.List, except roleversion.Kind) []string {
	return slices.DeleteFunc(list.Names(roleversion.Program, except), isInterpreter)
}

// LacksProgramFile reports whether a script of a role, or a file that is shipped with it, does not exist on this machine.
func (f *File) LacksProgramFile(role string) bool {
	isMissing := func(name string) bool { return f.statFile(name) == fileVersion{} }
	return slices.ContainsFunc(programFiles(f.Version(role, roleversion.Program), 0), isMissing)
}

// UntrackedFiles returns the files and directories of a role's snapshot that RoleFingerprint does not cover.
func (f *File) UntrackedFiles(role string) []string {
	list := f.Version(role, roleversion.Program|roleversion.Argument)
	tracked := list.Names(roleversion.Fingerprinted, 0)
	return slices.DeleteFunc(list.Names(roleversion.Script|roleversion.Argument, 0), func(name string) bool {
		i, found := slices.BinarySearch(tracked, name)
		return found || strings.HasSuffix(name, "/") && i < len(tracked) && strings.HasPrefix(tracked[i], name)
	})
}

// ScriptDigests returns a digest of each of the user's programs and source files that a role needs, by name. It omits data
// files, because the program may write those.
func (f *File) ScriptDigests(role string) map[string]string {
	return f.digestScripts(role, roleversion.Script, 0)
}

// RunScriptDigests is ScriptDigests for a run. It leaves out a package that the role names, whose files count once they are read.
func (f *File) RunScriptDigests(role string) map[string]string {
	return f.digestScripts(role, roleversion.Script, roleversion.PackageSource|roleversion.Implied)
}

// digestScripts hashes the program files that are source code or of the kind included.
func (f *File) digestScripts(role string, included, except roleversion.Kind) map[string]string {
	if !f.Roles[role].runsProgram() {
		return nil
	}
	list, digests := f.Version(role, roleversion.Program|except), make(map[string]string)
	includedFiles := list.Values(included)
	for _, name := range programFiles(list, except) {
		_, isIncluded := includedFiles[name]
		if size := f.statFile(name).size; size == 0 || size > maxDigestedScriptBytes || !IsSourceFile(name) && !isIncluded {
			continue
		}
		if digest, ok := f.hashFiles([]string{name}); ok {
			digests[name] = digest
		}
	}
	return digests
}

// ResultSnapshot returns what a role's results may depend on, except for what it has read or imported. It covers more than
// RoleSnapshot does for responses: every kind of role, and every key that is not for tuning. Program has the files that the
// role certainly does not write: its source files, its lookup table, the project's lock files, and the files that it lists.
func (f *File) ResultSnapshot(role string, rule roleversion.Rule) responsecache.Snapshot {
	lockFiles := roleversion.Environment
	if rule == roleversion.RuleOf010 {
		lockFiles = roleversion.LockFile
	}
	r, kinds := f.Roles[role], roleversion.Setting|lockFiles|roleversion.Table|roleversion.SinkScript
	if r.runsProgram() {
		kinds |= roleversion.Program | roleversion.Listed | roleversion.Argument
	}
	if rule > roleversion.RuleOf012 {
		kinds |= roleversion.Implied
	}
	list := f.Version(role, kinds)
	s := responsecache.Snapshot{Settings: list.Values(roleversion.Setting), Program: list.Values(lockFiles), Surroundings: f.surroundings(list)}
	maps.Copy(s.Program, list.Hash(roleversion.Table|roleversion.SinkScript, 0, f.versionDigest))
	listed := list.Values(roleversion.Listed)
	for _, name := range programFiles(list, roleversion.PackageSource|roleversion.Implied) {
		if _, isListed := listed[name]; isListed || IsSourceFile(name) {
			s.Program[name] = f.versionDigest(name)
		} else {
			s.Named[name] = f.versionDigest(name)
		}
	}
	return s
}

// TakeImpliedFiles removes from a snapshot of a release up to 0.12.0 the files that no longer count by their names, and returns their
// digests. The data of the role's package becomes facts, since that release has not recorded which of it was read.
func (f *File) TakeImpliedFiles(role string, s responsecache.Snapshot, outputs []string) (taken responsecache.Digests, _ readlist.Set) {
	if !f.Roles[role].runsProgram() {
		return nil, nil
	}
	list, taken := f.Version(role, roleversion.Program|roleversion.Argument|roleversion.Implied), make(responsecache.Digests)
	for _, name := range list.Names(roleversion.Implied, 0) {
		if digest := cmp.Or(s.Program[name], s.Named[name]); digest != "" && !slices.Contains(outputs, name) {
			taken[name] = digest
		}
		delete(s.Program, name)
		delete(s.Named, name)
	}
	packaged := list.Names(roleversion.Package, 0)
	return taken, readlist.OfFiles(taken, func(name string) bool { return !slices.Contains(packaged, name) })
}

// settingDigest returns the first bytes of the hash of a setting, in hex. It stays the same when the pipeline's directory moves.
func (f *File) settingDigest(text string, bytes int) string {
	sum := sha256.Sum256([]byte(strings.ReplaceAll(text, f.Dir+"/", "./")))
	return fmt.Sprintf("%x", sum[:bytes])
}
