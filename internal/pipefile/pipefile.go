// Package pipefile reads a pipeline file, and checks each role by itself. What the roles mean to each other is for package plan.
//
// It never runs or opens anything the file names. Load reads the one file and variables of the environment, and Needs lists
// files. It starts no goroutine and keeps no state.
//
//	enrich.yaml ── Load ──> File ── plan.New ──> Plan ── assemble.BuildRole ──> the roles of a node
//
// It refuses with a *configkey.Error, which has file, line and column. Package node/spec exports File and Role to Go programs, so their
// fields and the methods of Role stay for good.
package pipefile

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
	"weir/internal/connector/http"
	"weir/internal/connector/kinds"
	"weir/internal/step"
	"weir/internal/step/window"
	"weir/node/worker"
	"weir/topology"
)

// File is a pipeline file that was read, with all defaults filled in.
type File struct {
	Pipeline topology.Pipeline
	Roles    map[string]Role
	Dir      string // absolute: where programs run, and what relative paths in the file were joined to

	Files []string // patterns, relative to Dir, of files that all programs need: see Needs

	sections map[string]section // by role; nil for a File made in Go
	received *shipped           // what Shipped has made the File of; nil for any other

	undivided []string // These taps are Shared only because any node can read them.

	places  map[string]keys.Pos // of the names of the roles; nil for a File made in Go
	written map[string]Role     // before variables and Dir were put in; nil for a File made in Go
	unset   map[string][]error
	odd     []keys.Error      // what YAML reads in another way than it looks
	set     map[string]string // the values of variables that come before those of the environment
}

// Role is what a role does: exactly one of Exec, Sh, HTTP, Step, Tap, Sink and Merge is set. A program may have a Merge too.
type Role struct {
	Exec []string // a program and its arguments; with a slash in it the program's path is joined to Dir
	Sh   string   // the text of sh -c
	HTTP *http.Endpoint
	Step *step.Settings
	Tap  *kinds.Tap
	Sink *kinds.Sink

	Env map[string]keys.Secret `json:",omitempty"` // variables that its program gets, or that of its tap or sink

	Files []string `json:",omitempty"` // patterns, relative to Dir, of files that its program needs

	Document *worker.Document // nil: records are any text

	Merge *Merge
	Order bool // records come in the order in which their tap read them

	Mode     topology.Kind // how a program is run: KindEach, KindLine, KindFrame, KindWhole; "" for all others
	Nodes    int           // nodes that serve the role where one command starts them all; at least 1
	Capacity int           // records worked on at once; 0 = what Procs can, for a program, else the node's default
	Procs    int           // processes at once; 0 = one a CPU
	OK       []int         // exit codes that ack, sorted, 0 among them; nil but for KindEach
	Every    time.Duration // of KindWhole: the program runs over the lines of each such period; 0 = once, over all
	Zone     string        // of Every: by whose clocks the periods begin; "" = UTC
	Deadline time.Duration // of a program: how long without a sign of progress; 0 = the worker's default
	Attempts int           // how often a record may be blamed; 0 = 3
	Backoff  Backoff       // between two attempts
	Rate     float64       // how much all nodes of the role take a second: requests of HTTP, else lines; 0 = no bound
	Needs    []string      // tags that a node must have to serve the role, sorted
	Records  string        // of a tap, a whole role or a step: line, block or file; "" for other roles
	Block    int           // of a tap that cuts blocks: bytes of each; 0 = they grow with the input. No file sets it
	Send     topology.Send // "" = copy
	Origin   bool          // of a tap: records have headers that say where they come from
	Shared   bool          // of a tap: all nodes of the role see the same
	Takeover time.Duration // of a shared tap: see topology.Role

	Batch *worker.Batch `json:",omitempty"` // nil: a program or an endpoint gets records as they come

	Remember *Remember `json:",omitempty"` // nil: the answers of a program or an endpoint are not stored

	Speculate bool `json:",omitempty"` // an idle node may repeat what a slow one has begun

	Copies  int  `json:",omitempty"` // how many nodes have the role's state; 0 = two, if several nodes serve it
	Local   bool `json:"-"`          // all its nodes are in one process, so a copy would protect nothing. No file sets it
	Expires bool `json:",omitempty"` // of dedupe: Resolve has found an endless tap upstream, so keys expire while lines come

	Feeds map[string]window.Feed `json:",omitempty"` // of a step with state: what Resolve has found upstream, by role

	AnyRecords bool // Resolve has chosen Records, and the other of line and block would do too
}

// Load reads the file at path as Parse does.
func Load(path string, set map[string]string, resolve Resolver) (*File, error) {
	f, err := os.Open(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, &keys.Error{Pos: keys.Pos{File: path}, Text: "there is no such file"}
	case errors.Is(err, fs.ErrPermission):
		return nil, &keys.Error{Pos: keys.Pos{File: path}, Text: "the file may not be read by this user"}
	case err != nil:
		return nil, fmt.Errorf("open pipeline file: %w", err)
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.IsDir() {
		return nil, &keys.Error{Pos: keys.Pos{File: path}, Text: "this is a directory: name the pipeline file in it"}
	}
	text, err := io.ReadAll(io.LimitReader(f, keys.MaxFileBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read pipeline file: %w", err)
	}
	return Parse(path, text, set, resolve)
}

// Clone returns a copy whose roles, and whose pipeline's roles and keys, can be changed apart from those of f.
func (f *File) Clone() *File {
	c := *f
	c.Roles = maps.Clone(f.Roles)
	c.Pipeline.Roles = slices.Clone(f.Pipeline.Roles)
	c.Pipeline.Keys = slices.Clone(f.Pipeline.Keys)
	return &c
}

// WithRole returns a copy in which r stands in for a role. r needs none of the file's variables.
func (f *File) WithRole(name string, r Role) *File {
	c := f.Clone()
	c.Roles[name] = r
	c.written = nil
	c.unset = nil
	return c
}

// FillDefaults gives each role the defaults that do not depend on the graph.
func (f *File) FillDefaults() {
	for name, r := range f.Roles {
		r.Nodes = max(r.Nodes, 1)
		r.setMode()
		r.Order = r.Order || r.sink().Upserts
		if r.tap().Remote && !r.Shared {
			r.Shared = true
			f.undivided = append(f.undivided, name)
		}
		f.Roles[name] = r
	}
}

// DeclaredRoles returns the roles that the user has written, in the order of the graph.
func (f *File) DeclaredRoles() []string {
	return slices.DeleteFunc(f.Pipeline.Graph.Roles(), func(name string) bool { return f.DeclaredName(name) != name })
}

// AsWritten returns a role without its defaults and the values of variables. A File made in Go has only the zero Role.
func (f *File) AsWritten(role string) Role { return f.written[role] }

// Position is where the file names a role; the zero value where there is no text.
func (f *File) Position(role string) keys.Pos { return f.places[role] }

// Warnings returns what YAML reads in another way than it looks.
func (f *File) Warnings() []keys.Error { return f.odd }

// CheckVariables returns an error for each variable without a value in the named roles, or in all if none is named. Such a role
// cannot run here, but its pipeline can be drawn, and other nodes can serve the role.
func (f *File) CheckVariables(roles ...string) error {
	if len(roles) == 0 {
		roles = f.DeclaredRoles()
	}
	var errs []error
	for _, role := range roles {
		errs = append(errs, f.unset[role]...)
	}
	return errors.Join(errs...)
}

// setMode fills in how a program is run.
func (r *Role) setMode() {
	if r.step().Stateful {
		r.makeStateful()
	}
	if r.program() && r.Mode == "" {
		r.Mode = topology.KindEach
	}
	if (r.Mode == topology.KindEach || r.Mode == topology.KindWhole) && r.OK == nil {
		r.OK = shellcmd.DefaultOKCodes(r.Exec, r.Sh)
	}
}

// ProgramHash is a hash of what the log does not hold of a role: its program, step, tap or sink, and how a program is run. It is
// 16 hex digits, or "" where the file has no such role.
//
// It is made of the file as written, without the values of variables and the file's directory. So machines that keep
// their files in other places have the same hash.
func (f *File) ProgramHash(role string) string {
	r, ok := f.written[role]
	if !ok {
		if r, ok = f.Roles[role]; !ok {
			return ""
		}
	}
	r.setMode()
	text, _ := json.Marshal(struct { // these can be encoded
		Exec   []string         `json:",omitempty"`
		Sh     string           `json:",omitempty"`
		Docs   *worker.Document `json:",omitempty"`
		HTTP   *http.Endpoint   `json:",omitempty"`
		Tap    *kinds.Tap       `json:",omitempty"`
		Sink   *kinds.Sink      `json:",omitempty"`
		Merge  *Merge           `json:",omitempty"`
		Mode   topology.Kind    `json:",omitempty"`
		Every  time.Duration    `json:",omitempty"`
		Zone   string           `json:",omitempty"`
		OK     []int            `json:",omitempty"`
		Rate   float64          `json:",omitempty"`
		Origin bool             `json:",omitempty"`
		Step   *step.Settings   `json:",omitempty"`
		Env    []string         `json:",omitempty"`
	}{r.Exec, r.Sh, r.Document, r.HTTP, r.Tap, r.Sink, r.Merge, r.Mode, r.Every, r.Zone, r.OK, r.Rate, r.Origin, r.Step, r.Environ()})
	h := fnv.New64a()
	_, _ = h.Write(text) // it takes all
	return hex.EncodeToString(h.Sum(nil))
}

// Kind is the role's kind, as the log knows it.
func (r Role) Kind() topology.Kind {
	switch {
	case r.Tap != nil:
		return topology.KindTap
	case r.Sink != nil:
		return topology.KindSink
	case r.HTTP != nil:
		return topology.KindHTTP
	case r.Step != nil && r.Mode != topology.KindWhole:
		return topology.KindGo // which every release knows
	case r.Merge != nil && !r.program():
		return topology.KindMerge
	}
	return r.Mode
}

// program reports whether the role runs one.
func (r Role) program() bool { return len(r.Exec) > 0 || r.Sh != "" }
