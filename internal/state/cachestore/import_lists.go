package cachestore

// This file defines the lists of the modules that functions have imported, and their file. DESIGN.md has the rules.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"weir/internal/base/atomicfile"
	"weir/internal/failure/exitcode"
	"weir/internal/responsecache"
	"weir/internal/responsecache/importlist"
)

// The files of the ImportLists and the ReadLists are replaced by a rename, so their writers lock another one.
const (
	importsFileName = "imports.json"
	importsLockName = "imports.lock"
)

// ImportLists records which of the user's modules have produced the results in the data directory of a run.
type ImportLists struct {
	Roles      map[string]RoleImports         `json:"roles"`      // for each function of the latest run
	Namespaces map[Namespace]NamespaceImports `json:"namespaces"` // for the stored responses of functions
}

// An ImportList has the digests of modules, by importlist.Module.Path.
type ImportList struct {
	Modules responsecache.Digests `json:"modules,omitempty"`
	// Expected has the digests that some other files must have, if they turn out to be modules. A namespace has none.
	Expected responsecache.Digests `json:"expected,omitempty"`
	// NeedsLoad is set if there are results, but no process has reported their modules.
	NeedsLoad bool `json:"needs_load,omitempty"`
}

// RoleImports lists the code with which the latest run of a role began. It outlasts runs until that code is edited.
type RoleImports struct {
	ImportList
	Function string `json:"function"` // a digest of the role's key function
	// NeedsReads asks for a load too. It is set if there are results, but the ReadLists are newer than those.
	NeedsReads bool `json:"needs_reads,omitempty"`
	// Changed lists the modules of which a process of that run has loaded another version.
	Changed []string `json:"changed,omitempty"`
	// Namespace has the responses of that run, whose nodes must have one of the Fingerprints. It is zero without remember.
	Namespace    Namespace   `json:"namespace,omitzero"`
	Fingerprints []Namespace `json:"fingerprints,omitempty"`
	// IsLoadCheck is that of importlist.Reply. LoadErrors then has an entry for each node on which the function did not load.
	IsLoadCheck bool     `json:"is_load_check,omitempty"`
	LoadErrors  []string `json:"load_errors,omitempty"`
}

// NamespaceImports lists the modules on which the responses in a namespace may depend.
type NamespaceImports struct {
	ImportList
	// IsPartial is set if some responses are older than the list, which may therefore lack what their calls have imported.
	IsPartial bool `json:"is_partial,omitempty"`
	// Fingerprint is set, until the next run begins, if a node has started the namespace after an edit during a run.
	Fingerprint Namespace `json:"fingerprint,omitzero"`
}

// add lists the modules that are new, and returns the paths of those that are listed or expected with another digest.
func (l *ImportList) add(modules []importlist.Module) (conflicts []string) {
	if l.Modules == nil {
		l.Modules = make(responsecache.Digests)
	}
	for _, m := range modules {
		l.Modules[m.Path] = cmp.Or(l.Modules[m.Path], l.Expected[m.Path], m.Digest)
		if l.Modules[m.Path] != m.Digest {
			conflicts = append(conflicts, m.Path)
		}
	}
	return conflicts
}

// apply adds the report of a node. It performs no I/O.
func (lists *ImportLists) apply(roleName string, report importlist.Report) (reply importlist.Reply) {
	role, isTracked := lists.Roles[roleName]
	if !isTracked {
		return reply
	}
	role.Changed = slices.Compact(slices.Sorted(slices.Values(append(role.Changed, role.add(report.Modules)...))))
	role.NeedsLoad, role.NeedsReads = role.NeedsLoad && !report.IsLoaded, role.NeedsReads && !report.IsLoaded
	if role.IsLoadCheck && report.LoadError != "" {
		role.LoadErrors = append(role.LoadErrors, report.LoadError)
	}
	lists.Roles[roleName] = role
	if role.IsLoadCheck {
		return importlist.Reply{NeedsLoad: role.NeedsLoad, IsLoadCheck: true}
	}

	hasOtherFingerprint := report.Fingerprint != [16]byte{} && !slices.Contains(role.Fingerprints, report.Fingerprint)
	switch {
	case report.Namespace != [16]byte{}:
		return lists.applyToNamespace(report.Namespace, report)
	case role.Namespace == Namespace{}:
	case hasOtherFingerprint:
		reply.Conflict = "its script or files"
	default:
		reply = lists.applyToNamespace(role.Namespace, report)
	}
	reply.NeedsLoad = reply.NeedsLoad || role.NeedsLoad || role.NeedsReads
	return reply
}

func (lists *ImportLists) applyToNamespace(namespace Namespace, report importlist.Report) (reply importlist.Reply) {
	list, exists := lists.Namespaces[namespace]
	if !exists && namespace == report.Namespace {
		list.Fingerprint = report.Fingerprint
	}
	before := maps.Clone(list.Modules)
	if conflicts := list.add(report.Modules); len(conflicts) > 0 {
		// What else the other code imports says nothing about these responses.
		maps.DeleteFunc(list.Modules, func(path, _ string) bool { return before[path] == "" && !slices.Contains(conflicts, path) })
		reply.Conflict = conflicts[0]
	} else if report.IsLoaded {
		list.NeedsLoad = false
	}
	lists.Namespaces[namespace], reply.NeedsLoad = list, list.NeedsLoad
	return reply
}

// LoadImportLists reads the lists of the store in dir, which are empty if there are none. It needs no lock.
func LoadImportLists(dir string) (*ImportLists, error) {
	lists := new(ImportLists)
	err := loadJSON(dir, importsFileName, lists)
	if lists.Roles == nil || lists.Namespaces == nil {
		lists.Roles, lists.Namespaces = make(map[string]RoleImports), make(map[Namespace]NamespaceImports)
	}
	return lists, err
}

// loadJSON decodes a file of the store in dir into value, unless there is no such file.
func loadJSON(dir, name string, value any) error {
	path := filepath.Join(dir, name)
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, value)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return exitcode.Errorf(exitcode.Disk, "cannot read %s: %w: restore it, or delete %s with all stored responses", path, err, dir)
	}
	return nil
}

// UpdateImportLists durably applies a change to the lists of the store in dir. Several processes may call it concurrently.
func UpdateImportLists(dir string, change func(*ImportLists)) error {
	return updateLists(dir, importsFileName, LoadImportLists, change)
}

// updateLists loads the lists in a file of the store in dir, and replaces the file if change has an effect.
func updateLists[T any](dir, name string, load func(dir string) (*T, error), change func(*T)) error {
	diskError := func(err error) error {
		return exitcode.Errorf(exitcode.Disk, "store what a role has read: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return diskError(err)
	}
	lock, err := os.OpenFile(filepath.Join(dir, importsLockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return diskError(err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return diskError(err)
	}
	lists, err := load(dir)
	if err != nil {
		return err
	}
	before, _ := json.Marshal(lists) // cannot fail for these types
	change(lists)
	if after, _ := json.Marshal(lists); !bytes.Equal(before, after) {
		if err := atomicfile.Replace(filepath.Join(dir, name), after, true); err != nil {
			return diskError(err)
		}
	}
	return nil
}
