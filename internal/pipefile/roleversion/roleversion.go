// Package roleversion defines what counts as a change of a role.
//
// A role's version is a List of what its results depend on, besides its input. A role has changed if an item has another
// digest, has appeared or has gone. For `weir run --update`, these count:
//
//  1. Its keys, with the values of their variables, and its edges. Keys that are declared configkey.TuningOnly do not count,
//     and neither do variables that are certainly credentials.
//  2. The files that the pipeline file names for it: its program or scripts, what `files` lists, a lookup table, and the
//     files and directories in its command, env or args, except hidden ones.
//  3. The modules that a function has imported, which its processes report.
//  4. The lock files of its project, without what only serves Python's dev group.
//  5. What it has read: the answers to the questions of package readlist. The variables of item 1 that are only named like
//     credentials belong here too. Such a thing can change without the user's knowledge, so weir asks before it acts.
//
// Nothing else counts: weir does not guess what a program reads. Input, output and logs are never part of a version. Neither is
// a data file that the role writes, unless `files` lists it. Upgrading weir is no change, even if it changes this list: see Rule.
//
// Less outdates the responses that `remember` has stored: the keys that make a call, and items 2 and 3. For item 5, the user decides.
//
// pipefile.File.Version collects what needs no run. Each other answer to "has this role changed?" selects some kinds from it:
//
//	ProgramHash        Definition                      do two nodes have the same role?
//	FileDigests        FileGroup                       do they have the same files?
//	RoleFingerprint    Request, Fingerprinted          which stored responses apply?
//	RoleSnapshot       Request, Program, Argument      which edit has outdated them?
//	rerun.Fingerprint  the scripts in Program          what must a resumed run warn of?
//	rerun.Provenance   all in the numbered list        would a fresh run give other results?
package roleversion

import "slices"

// A Rule numbers the definitions of what counts. A stored version has its Rule, and is compared by that one once more.
type Rule int

const (
	// RuleOf010 is that of release 0.10.0. It has LockFile instead of Environment.
	RuleOf010 Rule = iota
	// RuleOf011 is that of release 0.11.0. Like the one before, it has the files that a script mentions instead of those it reads.
	RuleOf011
	// RuleOf012 is that of release 0.12.0. Like those before, it has the files of the kind Implied.
	RuleOf012
	// PresentRule is the one that the package comment describes.
	PresentRule
)

// A Kind says why an item belongs to a version. Kinds are bits, so that one value can select several.
type Kind uint32

// The items of these kinds have a Value.
const (
	Definition  Kind = 1 << iota // the role as written, without the values of variables
	Setting                      // a key that affects results
	Request                      // a setting that each call depends on; the Value is its text, since fingerprints hash that
	FileGroup                    // the files of one pattern that is shipped
	LockFile                     // a file from which release 0.10.0 built the project's environment
	Environment                  // a file that decides the packages of the project's programs

	// The items of the other kinds are files, and have no Value. List.Hash reads only those that a caller needs.

	Shipped          // a file that `files` lists, or that the command names by a relative path
	Listed           // a file that `files` lists
	Package          // a file of the Python package that a function is named by
	PackageSource    // a .py file in Package that is not Shipped; in a run, it counts only if it is imported
	Executable       // a program or script that the command names by an absolute path
	ExecutableOnNode // the same as a node of a cluster sees it, for which that path lies outside the project
	Script           // a source file in the command, env or args
	Argument         // any other file or directory in those
	Table            // the table of a lookup step
	SinkScript       // a Script of a sink's program; any other file that it names may be its output
	// Implied marks an item of another kind that does not count in a run, unless the role reads it: the data of a function's package,
	// a directory of its PYTHONPATH, and a hidden file that only the command names.
	Implied
)

// The sets of kinds that several answers share.
const (
	Fingerprinted = Shipped | Package | Executable
	Program       = Fingerprinted | Script
)

// An Item is a setting or a file that a role's results depend on.
type Item struct {
	Kind Kind
	// Name is a key's path, a description, or a file. A file within the pipeline's directory is relative to that, and the name
	// of a directory ends in a slash.
	Name string
	// Value is a digest, unless the kind says otherwise.
	Value string
}

// A List is the version of a role. A file has an item for each kind that applies to it.
type List []Item

// AddFiles appends an item for each name.
func (l *List) AddFiles(kind Kind, names ...string) {
	for _, name := range names {
		*l = append(*l, Item{Kind: kind, Name: name})
	}
}

// Names returns the sorted names that have one of kinds, and none of except.
func (l List) Names(kinds, except Kind) (names []string) {
	kindsByName := make(map[string]Kind)
	for _, item := range l {
		kindsByName[item.Name] |= item.Kind
	}
	for name, has := range kindsByName {
		if has&kinds != 0 && has&except == 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Hash returns the digests of the files that Names selects.
func (l List) Hash(kinds, except Kind, digest func(name string) string) map[string]string {
	digests := make(map[string]string)
	for _, name := range l.Names(kinds, except) {
		digests[name] = digest(name)
	}
	return digests
}

// Values returns the Value of each item of kinds, by name.
func (l List) Values(kinds Kind) map[string]string {
	values := make(map[string]string)
	for _, item := range l {
		if item.Kind&kinds != 0 {
			values[item.Name] = item.Value
		}
	}
	return values
}
