// Package pipefile parses a pipeline file and validates each role in isolation. Package plan handles everything that
// depends on how the roles are connected.
//
//	enrich.yaml ── Load ──> File ── plan.New ──> Plan ── assemble.BuildRole ──> the roles of a node
//
// Parsing reads only the pipeline file, environment variables and .env. The package never runs a program that the file names,
// starts no goroutine and has no mutable global state. Only File.RequiredFiles, File.Version and the functions that use them
// access other files, in order to list or hash the files that a program uses.
//
// An invalid file is rejected with a *configkey.Error, which has the file name, line and column. Package node/spec
// exports File and Role to Go programs, so their exported fields and the methods of Role are a stable API.
package pipefile

import (
	"encoding/hex"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"weir/internal/base/resources"
	"weir/internal/base/shellcmd"
	"weir/internal/base/stablejson"
	"weir/internal/configkey"
	"weir/internal/connector/http"
	"weir/internal/connector/kinds"
	"weir/internal/connector/text"
	"weir/internal/failure/breaker"
	"weir/internal/pipefile/roleversion"
	"weir/internal/step"
	"weir/internal/step/window"
	"weir/internal/worker/workerconfig"
	"weir/topology"
)

// A File is a parsed pipeline file with all defaults filled in. Go programs may also build one directly, in which case
// it has no source text.
type File struct {
	Pipeline topology.Pipeline
	Roles    map[string]Role
	Dir      string // absolute directory in which programs run, and against which relative paths were resolved

	Files []string // patterns, relative to Dir, of files that all programs need; see RequiredFiles

	project *fileProject // nil without the key project

	sources         map[string]roleSource // the YAML of each role; nil for a File built in Go
	shippedFrom     *shippedSpec          // the spec from which FromShippedRole built the File; otherwise nil
	shipsCallerView bool                  // set by ShipCallerView
	// shippedColumns has, by role, what ShipColumns has got.
	shippedColumns map[string]*shippedColumns

	implicitlyShared []string // taps whose Role.Shared was set by default, because any node can read their input

	positions      map[string]configkey.Pos // where each role's name appears; nil for a File built in Go
	asWritten      map[string]Role          // the roles before variables and Dir were substituted; nil for a File built in Go
	unsetVarErrors map[string][]error       // for each role, an error for each variable that has no value
	warnings       []configkey.Error        // text that YAML interprets differently from how it looks
	overrides      map[string]string        // variable values from --set and .env
	dotEnvErr      error                    // why the file .env could not be used

	defaults         []Default
	withheldDefaults []string                               // IDs
	withheldSets     map[string]int                         // the Default.Set of those that the plan has asked for, by ID
	decoder          *fileDecoder                           // set only while the Resolver runs
	parseAgain       func(withheld []string) (*File, error) // nil without defaults
}

// A Role is the configuration of one vertex of the pipeline's graph. Exactly one of Exec, Sh, HTTP, Step, Tap, Sink and
// Merge is set, except that a role with a program may also have a Merge.
type Role struct {
	Exec []string // program and arguments; a program path that contains a slash is resolved against Dir
	Sh   string   // command for sh -c
	HTTP *http.Endpoint
	Step *step.Settings
	Tap  *kinds.Tap
	Sink *kinds.Sink

	Function *workerconfig.Function `json:",omitempty"` // if not nil, Exec is only the source file or module of this function
	Threads  int                    `json:",omitempty"` // concurrent calls of a synchronous Python function in each process; 0 means 1

	Env map[string]configkey.Secret `json:",omitempty"` // environment of the role's program, or of the program of its tap or sink

	Resources resources.Needs `json:",omitzero"` // what one process of the program needs

	Files []string `json:",omitempty"` // patterns, relative to Dir, of files that the program needs

	Document *workerconfig.Document // how JSON documents are handled; nil if records are arbitrary text

	Merge *Merge // how the role joins the parts of a fork; nil if it is not a merge
	Order bool   // records must arrive in the order in which their tap read them

	// Mode is how a program is run: once for each record (KindEach), as a long-running process that exchanges lines
	// (KindLine) or records with their metadata (KindFrame), or once over all input (KindWhole). Steps with state also use
	// KindWhole.
	Mode     topology.Kind
	Nodes    int           // number of nodes that a command such as weir up starts for the role; at least 1
	Capacity int           // limit on records in flight; 0 means enough to keep Procs processes busy, or without a program the node's default
	Procs    int           // concurrent processes; 0 means one per CPU
	OK       []int         // exit codes that ack a record, sorted and including 0; only for KindEach and KindWhole
	Every    time.Duration // for KindWhole, the period whose lines each invocation gets; 0 means once, over all lines
	Zone     string        // time zone that aligns the periods of Every; "" means UTC
	Deadline time.Duration // how long a program may show no progress; 0 means the worker's default
	Attempts int           // how many failures may be attributed to a record; 0 means 3
	Backoff  Backoff       // delay between attempts
	Rate     float64       // limit per second across all nodes, in requests for HTTP and otherwise in lines; 0 means no limit
	Needs    []string      // tags that a node must have to serve the role, sorted
	Records  string        // output framing of a tap, a step or a role in mode: whole: line, block, file or table; otherwise ""
	Block    int           // fixed size of a tap's blocks in bytes; 0 lets them grow with the input; not settable in YAML
	Send     topology.Send // whether each record goes to every downstream role (copy) or to only one (split); "" means copy
	Origin   bool          // a tap adds headers that identify where each record came from
	Shared   bool          // all nodes of a tap see the same input
	Unshared bool          `json:"-"` // the role states `shared: false`, so each node of the tap reads its input, even if another has the same
	Takeover time.Duration // for a Shared tap, how long a partition waits for an unresponsive reader before another node resumes it

	Rows int `json:",omitempty"` // the most rows in a slice of a tap with `records: table`; 0 means Tap.Rows, or the default

	Batch *workerconfig.Batch `json:",omitempty"` // nil if a program or an endpoint gets records as they arrive

	Remember *Remember `json:",omitempty"` // response cache of a program or an endpoint; nil if there is none

	Body   string `json:",omitempty"` // jq filter that builds an endpoint's request from a document
	Accept string `json:",omitempty"` // jq filter that each response of a program or an endpoint must pass

	InputPath   bool `json:",omitempty"` // the program gets its record as the file $WEIR_INPUT, instead of on stdin
	OutputFiles bool `json:",omitempty"` // the program's outputs are the files that it leaves in $WEIR_OUTPUT

	Outage breaker.Limits `json:",omitzero"` // when the circuit breaker opens, and when a batch run stops

	Speculate bool `json:",omitempty"` // an idle node may repeat work that a slow node has started

	Idempotent *bool `json:",omitempty"` // whether a successful call may be repeated; nil means that it may, with a warning

	Copies  int  `json:",omitempty"` // number of nodes that hold the role's state; 0 means two if several nodes serve it
	Local   bool `json:"-"`          // all nodes are in one process, so a replica would protect nothing; not settable in YAML
	Expires bool `json:",omitempty"` // the input is unbounded, so a dedupe's keys may expire while lines arrive; set by plan.Resolve
	Endless bool `json:",omitempty"` // the pipeline has an unbounded tap; set under --join and --on, whose nodes do not know the taps

	// GetsTextColumns is set by plan.Resolve for a step downstream of CSV or parse, whose values have no types.
	GetsTextColumns bool `json:",omitempty"`
	// FunctionFields is set by plan.Resolve for a lookup and for a converter of slices, which both read typed columns.
	FunctionFields text.FunctionFields `json:",omitzero"`

	// Feeds describes, for a stateful step, how event time advances in each upstream role. plan.Resolve sets it.
	Feeds map[string]window.Feed `json:",omitempty"`

	AnyRecords bool // plan.Resolve chose the value of Records, and both line and block would work
}

// Load reads the file at path and parses it like Parse. overrides holds the variable values from --set. resolve fills in
// the settings that depend on the graph; callers pass plan.Resolve.
func Load(path string, overrides map[string]string, resolve Resolver) (*File, error) {
	f, err := os.Open(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, &configkey.Error{Pos: configkey.Pos{File: path}, Text: "there is no such file"}
	case errors.Is(err, fs.ErrPermission):
		return nil, &configkey.Error{Pos: configkey.Pos{File: path}, Text: "the file may not be read by this user"}
	case err != nil:
		return nil, fmt.Errorf("open pipeline file: %w", err)
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.IsDir() {
		return nil, &configkey.Error{Pos: configkey.Pos{File: path}, Text: "this is a directory: name the pipeline file in it"}
	}
	text, err := io.ReadAll(io.LimitReader(f, configkey.MaxFileBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read pipeline file: %w", err)
	}
	return Parse(path, text, overrides, resolve)
}

// Clone returns a copy of f whose Roles, Pipeline.Roles and Pipeline.Keys can be modified independently.
func (f *File) Clone() *File {
	c := *f
	c.Roles = maps.Clone(f.Roles)
	c.Pipeline.Roles = slices.Clone(f.Pipeline.Roles)
	c.Pipeline.Keys = slices.Clone(f.Pipeline.Keys)
	return &c
}

// WithRole returns a copy of f in which r replaces the named role. The copy has no as-written roles and reports no
// unset variables, because r needs none of the file's variables.
func (f *File) WithRole(name string, r Role) *File {
	c := f.Clone()
	c.Roles[name] = r
	c.asWritten = nil
	c.unsetVarErrors = nil
	return c
}

// FillDefaults fills in each role's defaults that do not depend on the graph.
func (f *File) FillDefaults() {
	for name, r := range f.Roles {
		r.Nodes = max(r.Nodes, 1)
		r.fillModeDefaults()
		r.Order = r.Order || r.sinkTraits().Upserts
		if r.tapTraits().Remote && !r.Shared { // All nodes see the same input, such as a topic or a bucket.
			r.Shared = true
			f.implicitlyShared = append(f.implicitlyShared, name)
		}
		f.Roles[name] = r
	}
}

// DeclaredRoles returns the roles that the user declared, in graph order. It omits the role that weir generates for each
// aggregate, which combines the partial results.
func (f *File) DeclaredRoles() []string {
	return slices.DeleteFunc(f.Pipeline.Graph.Roles(), func(name string) bool { return f.DeclaredName(name) != name })
}

// AsWritten returns a role without defaults, and with placeholders for the values of variables. For a File built in Go
// it returns the zero Role.
func (f *File) AsWritten(role string) Role { return f.asWritten[role] }

// Position returns where the file declares a role, or the zero value if there is no source text.
func (f *File) Position(role string) configkey.Pos { return f.positions[role] }

// Warnings returns the parser's warnings, such as for text that YAML interprets differently from how it looks.
func (f *File) Warnings() []configkey.Error { return f.warnings }

// CheckVariables returns an error for each variable without a value in the named roles, or in all roles if none is
// named. Such a role cannot run on this node, but its pipeline can still be planned, and other nodes can serve the
// role.
func (f *File) CheckVariables(roles ...string) error {
	if len(roles) == 0 {
		roles = f.DeclaredRoles()
	}
	var errs []error
	for _, role := range roles {
		errs = append(errs, f.unsetVarErrors[role]...)
	}
	if len(errs) > 0 {
		errs = append(errs, f.dotEnvErr)
	}
	return errors.Join(errs...)
}

// fillModeDefaults fills in the defaults of Mode, OK and Document.
func (r *Role) fillModeDefaults() {
	if r.Body != "" && r.Document == nil {
		r.Document = new(workerconfig.Document)
	}
	if r.stepTraits().Stateful {
		r.makeStateful()
	}
	if r.runsProgram() && r.Mode == "" {
		r.Mode = topology.KindEach
	}
	if (r.Mode == topology.KindEach || r.Mode == topology.KindWhole) && r.OK == nil {
		r.OK = shellcmd.DefaultOKCodes(r.Exec, r.Sh)
	}
}

// definition hashes the role as written, without the values of variables and without the file's directory. Machines that store
// their files in different locations therefore compute the same hash.
func (f *File) definition(role string) roleversion.List {
	r, ok := f.asWritten[role]
	if !ok {
		if r, ok = f.Roles[role]; !ok {
			return nil
		}
	}
	r.fillModeDefaults()
	text, _ := stablejson.Marshal(struct { // cannot fail for these field types
		Exec   []string               `json:",omitempty"`
		Sh     string                 `json:",omitempty"`
		Docs   *workerconfig.Document `json:",omitempty"`
		HTTP   *http.Endpoint         `json:",omitempty"`
		Tap    *kinds.Tap             `json:",omitempty"`
		Sink   *kinds.Sink            `json:",omitempty"`
		Merge  *Merge                 `json:",omitempty"`
		Mode   topology.Kind          `json:",omitempty"`
		Every  time.Duration          `json:",omitempty"`
		Zone   string                 `json:",omitempty"`
		OK     []int                  `json:",omitempty"`
		Rate   float64                `json:",omitempty"`
		Origin bool                   `json:",omitempty"`
		Step   *step.Settings         `json:",omitempty"`
		Env    []string               `json:",omitempty"`
		Body   string                 `json:",omitempty"`
		Input  bool                   `json:",omitempty"`
		Output bool                   `json:",omitempty"`
		Func   *workerconfig.Function `json:",omitempty"`
	}{r.Exec, r.Sh, r.Document, r.HTTP, r.Tap, r.Sink, r.Merge, r.Mode, r.Every, r.Zone, r.OK, r.Rate, r.Origin, r.Step, r.Environ(), r.Body,
		r.InputPath, r.OutputFiles, r.Function})
	h := fnv.New64a()
	_, _ = h.Write(text) // Writing to a hash cannot fail.
	return roleversion.List{{Kind: roleversion.Definition, Name: role, Value: hex.EncodeToString(h.Sum(nil))}}
}

// Kind returns the role's kind as the cluster's Raft log represents it.
func (r Role) Kind() topology.Kind {
	switch {
	case r.Tap != nil:
		return topology.KindTap
	case r.Sink != nil:
		return topology.KindSink
	case r.HTTP != nil:
		return topology.KindHTTP
	case r.Step != nil && r.Mode != topology.KindWhole:
		return topology.KindGo // A stateless step is logged as a Go handler, because every release knows that kind.
	case r.Merge != nil && !r.runsProgram():
		return topology.KindMerge
	}
	return r.Mode
}

// runsProgram reports whether the role has the key exec, sh or function.
func (r Role) runsProgram() bool { return len(r.Exec) > 0 || r.Sh != "" }
