package pipefile

// This file finds what the results of a role depend on, besides its input. It covers more than RoleSnapshot does for responses:
// every kind of role, and every key that is not for tuning.

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/expr/urltemplate"
	"weir/internal/responsecache"
)

// ResultSettings returns a digest of each setting of a role that affects its results, by the key's path or by a description.
// The values of variables count, except for credentials.
func (f *File) ResultSettings(role string) responsecache.Digests {
	r, values, digests := f.Roles[role], f.Variables(role), make(responsecache.Digests)
	add := func(name, value string) {
		sum := sha256.Sum256([]byte(strings.ReplaceAll(value, f.Dir+"/", "./")))
		digests[name] = fmt.Sprintf("%x", sum[:8])
	}
	withoutCredential := func(variable string) string {
		if name := strings.Trim(variable, "${}"); !urltemplate.IsCredentialName(name) {
			return values[name]
		}
		return variable
	}
	makesCalls := r.runsProgram() || r.HTTP != nil
	for _, kv := range f.KeyValues(role) {
		switch {
		case strings.HasPrefix(kv.Path, "sink.rotate"): // A resumed run may tune it, but it decides which files there are.
			add(kv.Path, kv.Value)
		case kv.Edit == configkey.TuningOnly, kv.Edit == configkey.GroupsKeys:
		case makesCalls && slices.Contains([]string{"env", "http", "http.url", "http.header"}, kv.Path): // added below
		case r.Step != nil, kv.Edit == configkey.ChangesLocation, kv.Edit == configkey.ResetsPosition: // Here, a "key" is data.
			add(kv.Path, kv.Value)
		default:
			add(kv.Path, variablePattern.ReplaceAllStringFunc(kv.Written, withoutCredential))
		}
	}
	if makesCalls {
		for _, s := range f.responseSettings(role) {
			if s.name == "its URL" || strings.HasPrefix(s.name, "env ") || strings.HasPrefix(s.name, "header ") {
				add(strings.TrimPrefix(s.name, "its "), s.text)
			}
		}
	}
	if f.NeedsEnvironment(role) && f.project.Setup != "" {
		add("project.setup", f.project.Setup)
	}
	return digests
}

// CredentialDigests returns a digest of each variable of a program or an endpoint that is named like a credential. The digests
// are too short to identify a secret.
func (f *File) CredentialDigests(role string) responsecache.Digests {
	r, values, digests := f.Roles[role], f.Variables(role), make(responsecache.Digests)
	for name, value := range r.Env {
		values[name] = string(value)
	}
	for name, value := range values {
		if (r.runsProgram() || r.HTTP != nil) && urltemplate.IsCredentialName(name) {
			sum := sha256.Sum256([]byte(value))
			digests[name] = fmt.Sprintf("%x", sum[:2])
		}
	}
	return digests
}

// ResultFiles hashes the files that a role's results may depend on, except for the modules of a function. Program has those
// that the role certainly does not write: its source files, its lookup table, the project's lock files, and the files that it lists.
func (f *File) ResultFiles(role string) responsecache.Snapshot {
	r, files := f.Roles[role], responsecache.Snapshot{Program: make(responsecache.Digests)}
	if table := r.stepTraits().Table; table != nil && table.Path != "" && !(table.Database && f.isInputOrOutput(table.Path)) {
		files.Program[table.Path] = f.versionDigest(table.Path)
		if wal := table.Path + "-wal"; table.Database && f.statFile(wal).size > 0 { // SQLite keeps its newest rows there.
			files.Program[wal] = f.versionDigest(wal)
		}
	}
	if f.NeedsEnvironment(role) {
		for name, digest := range f.LockFileDigests() {
			files.Program[filepath.Join(f.project.Dir, name)] = digest
		}
	}
	if program := r.sinkTraits().Program; program.IsSet() { // Any other file that a sink names may be its output.
		scripts, _ := f.WithRole(role, Role{Exec: program.Exec, Sh: program.Sh}).commandPaths(role)
		for _, name := range scripts {
			files.Program[name] = f.versionDigest(name)
		}
	}
	if !r.runsProgram() {
		return files
	}
	var listed []string
	for _, pattern := range slices.Concat(f.Files, r.Files) {
		listed = append(listed, f.expandPattern(pattern)...)
	}
	slices.Sort(listed)
	files.Surroundings = f.RoleSurroundings(role)
	for _, name := range f.withoutPackageSource(role, f.ProgramFiles(role)) {
		if _, isListed := slices.BinarySearch(listed, name); isListed || IsSourceFile(name) {
			files.Program[name] = f.versionDigest(name)
		} else {
			files.Named[name] = f.versionDigest(name)
		}
	}
	maps.DeleteFunc(files.Neighbors, func(name, _ string) bool { return r.Function != nil && IsSourceFile(name) })
	return files
}

// versionDigest is sampledDigest, with the modification time of a file that is too large to be read entirely.
func (f *File) versionDigest(name string) string {
	if version := f.statFile(name); version.size > maxHashedBytes {
		return fmt.Sprint(f.sampledDigest(name), "-", version.modTimeNanos)
	}
	return f.sampledDigest(name)
}
