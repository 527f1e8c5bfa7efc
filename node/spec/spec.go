// Package spec reads the pipeline file: YAML to a topology.Pipeline and to what each role does.
//
// It never runs or opens anything the file names. Load reads the one file and variables of the environment, and Needs lists
// files. It starts no goroutine and keeps no state.
//
//	enrich.yaml ── Load ──> File ── Pipeline ──> the cluster's log
//	                           └── Roles ──> taps, workers and sinks of this node
//
// It refuses with an *Error, which has file, line and column. What is planned and not there yet is a *NotYetError.
package spec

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

	"weir/internal/base/keys"
	"weir/internal/step/window"
	"weir/topology"
)

// File is a pipeline file that was read, with all defaults filled in.
type File struct {
	Pipeline topology.Pipeline
	Roles    map[string]Role
	Dir      string // absolute: where programs run, and what relative paths in the file were joined to

	Files []string // patterns, relative to Dir, of files that all programs need: see Needs

	sections map[string]section // by role; nil for a File made in Go

	undivided []string // These taps are Shared only because any node can read them.

	places  map[string]Pos  // of the names of the roles; nil for a File made in Go
	written map[string]Role // before variables and Dir were put in; nil for a File made in Go
	unset   map[string][]error
	odd     []Problem         // what YAML reads in another way than it looks
	set     map[string]string // the values of variables that come before those of the environment
}

// Role is what a role does: exactly one of Exec, Sh, HTTP, Step, Tap, Sink and Merge is set. A program may have a Merge too.
type Role struct {
	Exec []string // a program and its arguments; with a slash in it the program's path is joined to Dir
	Sh   string   // the text of sh -c
	HTTP *Endpoint
	Step *Step
	Tap  *Tap
	Sink *Sink

	Env map[string]Secret `json:",omitempty"` // variables that its program gets, or that of its tap or sink

	Files []string `json:",omitempty"` // patterns, relative to Dir, of files that its program needs

	Document *Document // nil: records are any text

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

	Batch *Batch `json:",omitempty"` // nil: a program or an endpoint gets records as they come

	Speculate bool `json:",omitempty"` // an idle node may repeat what a slow one has begun

	Copies  int  `json:",omitempty"` // how many nodes have the role's state; 0 = two, if several nodes serve it
	Local   bool `json:"-"`          // all its nodes are in one process, so a copy would protect nothing. No file sets it
	Expires bool `json:",omitempty"` // of dedupe: Resolve has found an endless tap upstream, so keys expire while lines come

	Feeds map[string]window.Feed `json:",omitempty"` // of a step with state: what Resolve has found upstream, by role

	AnyRecords bool // Resolve has chosen Records, and the other of line and block would do too
}

// Load reads the file at path as Parse does.
func Load(path string, set map[string]string) (*File, error) {
	f, err := os.Open(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, &Error{Pos: Pos{File: path}, Text: "there is no such file"}
	case errors.Is(err, fs.ErrPermission):
		return nil, &Error{Pos: Pos{File: path}, Text: "the file may not be read by this user"}
	case err != nil:
		return nil, fmt.Errorf("open pipeline file: %w", err)
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.IsDir() {
		return nil, &Error{Pos: Pos{File: path}, Text: "this is a directory: name the pipeline file in it"}
	}
	text, err := io.ReadAll(io.LimitReader(f, keys.FileBytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read pipeline file: %w", err)
	}
	return Parse(path, text, set)
}

// Resolve fills in the defaults of each role, and Pipeline.Roles, and validates the pipeline. It makes two roles of each aggregate: see
// Total. Its error is topology.Problems. Parse calls it; call it for a File that you made in Go.
func (f *File) Resolve() error {
	f.markLive()
	if ps := f.splitAggregates(); len(ps) > 0 {
		return ps
	}
	f.Pipeline.Roles = nil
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
	fl := f.flow()
	fl.setRecords()
	fl.setExpiry()
	fl.setFeeds()
	for i, k := range f.Pipeline.Keys {
		f.Pipeline.Keys[i].Key.Whole = f.Roles[k.From].Records == "file" || fl.onlyFiles(k.From)
	}
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		r := f.Roles[name]
		t := r.tap()
		if t.Schedule.Cron != "" {
			f.Pipeline.Schedule = t.Schedule
		}
		f.Pipeline.Roles = append(f.Pipeline.Roles, topology.Role{
			Name: name, Kind: r.Kind(), Nodes: r.wholeNodes(), Records: r.Records, AnyRecords: r.AnyRecords,
			Send: r.Send, Needs: r.Needs, Gather: r.gathers(),
			Shared: r.Shared, Takeover: r.Takeover, Put: t.Unserved,
			Jobs: t.Jobs, Origin: r.Origin && t.Unserved, CSV: t.Unserved && r.Tap.CSV,
		})
	}
	return fl.validate()
}

// validate returns nil or all topology.Problems of the pipeline, each once.
func (f *flow) validate() error {
	invalid, _ := errors.AsType[topology.Problems](f.Pipeline.Validate())
	var ps topology.Problems
	for _, p := range slices.Concat(invalid, f.checkPorts()) {
		if p = (topology.Problem{Role: f.writtenName(p.Role), Text: f.asWritten(p.Text)}); !slices.Contains(ps, p) {
			ps = append(ps, p)
		}
	}
	if len(ps) == 0 {
		return nil
	}
	return ps
}

// Unset returns an error for each variable without a value in the named roles, or in all if none is named. Such a role
// cannot run here, but its pipeline can be drawn, and other nodes can serve the role.
func (f *File) Unset(roles ...string) error {
	if len(roles) == 0 {
		graph, _ := f.Written()
		roles = graph.Roles()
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
		r.OK = DefaultOK(r.Exec, r.Sh)
	}
}

// Program is a hash of what the log does not hold of a role: its program, step, tap or sink, and how a program is run. It is
// 16 hex digits, or "" where the file has no such role.
//
// It is made of the file as written, without the values of variables and the file's directory. So machines that keep
// their files in other places have the same hash.
func (f *File) Program(role string) string {
	r, ok := f.written[role]
	if !ok {
		if r, ok = f.Roles[role]; !ok {
			return ""
		}
	}
	r.setMode()
	text, _ := json.Marshal(struct { // these can be encoded
		Exec   []string      `json:",omitempty"`
		Sh     string        `json:",omitempty"`
		Docs   *Document     `json:",omitempty"`
		HTTP   *Endpoint     `json:",omitempty"`
		Tap    *Tap          `json:",omitempty"`
		Sink   *Sink         `json:",omitempty"`
		Merge  *Merge        `json:",omitempty"`
		Mode   topology.Kind `json:",omitempty"`
		Every  time.Duration `json:",omitempty"`
		Zone   string        `json:",omitempty"`
		OK     []int         `json:",omitempty"`
		Rate   float64       `json:",omitempty"`
		Origin bool          `json:",omitempty"`
		Step   *Step         `json:",omitempty"`
		Env    []string      `json:",omitempty"`
	}{r.Exec, r.Sh, r.Document, r.HTTP, r.Tap, r.Sink, r.Merge, r.Mode, r.Every, r.Zone, r.OK, r.Rate, r.Origin, r.Step, r.Environ()})
	h := fnv.New64a()
	_, _ = h.Write(text) // it takes all
	return hex.EncodeToString(h.Sum(nil))
}

// wholeNodes is how many nodes share the keys of a whole role; 0 for all others.
func (r Role) wholeNodes() int {
	if r.Stateful() {
		return 1 // Further nodes hold its copy, or stand by.
	}
	if r.Mode == topology.KindWhole {
		return r.Nodes
	}
	return 0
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
