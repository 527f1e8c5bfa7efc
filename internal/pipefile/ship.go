package pipefile

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector/kinds"
	"weir/internal/project"
	"weir/internal/record/docbuffer"
	"weir/internal/step"
	"weir/internal/worker/function"
	"weir/topology"
)

// A shippedSpec is the decoded form of topology.Role.Spec. To ship a role is to send its definition through the Raft
// log to nodes that lack the pipeline file. The spec contains the names of variables but never their values, because
// the log is stored on disk.
type shippedSpec struct {
	Role Role   // without the fields that Text, Exec, Sh or Env carry
	Text string `json:",omitempty"` // YAML of the keys that are declared ShippedAsText, as the file has them

	// A File built in Go has no source text, and uses the next three fields instead. Its commands may be arbitrary
	// bytes.
	Exec [][]byte `json:",omitempty"`
	Sh   []byte   `json:",omitempty"`
	Env  []string `json:",omitempty"` // variables that the program receives under their own names

	Variables []string `json:",omitempty"` // the variable names that Text and Env use, sorted
	Writers   []string `json:",omitempty"` // the sinks directly downstream that store the role's output byte for byte, in one file or on stdout

	Caller callerView `json:",omitzero"`
	// Columns is for a function, since only the machine with the pipeline file knows the taps.
	Columns *shippedColumns `json:",omitempty"`

	Project *project.Settings `json:",omitempty"`
	WorkDir string            `json:",omitempty"` // the directory of the pipeline file within the bundle; "" for its root
}

// shippedColumns also has the fields with which releases up to 0.13.0 said that a function gets typed columns of Parquet.
type shippedColumns struct {
	function.Columns
	Type        any  `json:"type,omitempty"`
	OnlyNumbers bool `json:"only_numbers,omitempty"`
}

// A callerView tells the nodes of a run on a cluster how the calling command sees a role with remember, so that they use the
// same cache keys as a local run.
type callerView struct {
	Dir string // the directory of the pipeline file
	// Fingerprint is zero if the caller lacks a script of the role, whose edits only the nodes can then see.
	Fingerprint [16]byte `json:",omitzero"`
}

// ShipCallerView makes EncodeSpec include this machine's view of each role with remember.
func (f *File) ShipCallerView() { f.shipsCallerView = true }

// ShipColumns makes EncodeSpec include the function.Columns of a role.
func (f *File) ShipColumns(role string, columns function.Columns) {
	if f.shippedColumns == nil {
		f.shippedColumns = make(map[string]*shippedColumns)
	}
	f.shippedColumns[role] = &shippedColumns{Columns: columns}
}

// ShippedColumns returns what ShipColumns has got for the role of a shipped File.
func (f *File) ShippedColumns() function.Columns {
	c := *cmp.Or(f.shippedFrom.Columns, new(shippedColumns))
	if c.Type != nil && !c.OnlyNumbers {
		c.Spelling = docbuffer.AsParquet
	}
	return c.Columns
}

// ProjectDir returns the directory of the pipeline file on the machine that reads the input, or "" if that is unknown.
func (f *File) ProjectDir() string {
	if f.shippedFrom != nil {
		return f.shippedFrom.Caller.Dir
	}
	return f.Dir
}

// EncodeSpec returns the topology.Role.Spec of a shippable role. verbatimSinks are the sinks directly downstream that
// may store the role's output byte for byte.
func (f *File) EncodeSpec(name string, verbatimSinks []string) (string, error) {
	s := f.toShippedSpec(name)
	s.Writers, s.Columns = verbatimSinks, f.shippedColumns[name]
	if f.shipsCallerView && s.Role.Remember != nil {
		s.Caller.Dir = f.Dir
		if !f.LacksProgramFile(name) {
			s.Caller.Fingerprint = f.RunFingerprint(name).Digest
		}
	}
	if f.HasProject() {
		s.Project = &f.project.Settings
	}
	if s.WorkDir = f.workDirInBundle(); s.Project != nil || s.WorkDir != "" {
		s.Text += projectMarker
	}
	text, err := json.Marshal(s)
	if s.Role.Remember != nil {
		return rememberPrefix + string(text), err
	}
	return string(text), err
}

// projectMarker ends the Text of a spec with Project or WorkDir. A release that would ignore those fields rejects this key.
const projectMarker = "project: true\n"

// ShippedWorkDir returns the directory in which a shipped role runs, relative to the root of its bundle.
func ShippedWorkDir(r topology.Role) string {
	s, _ := decodeSpec(r.Spec) // FromShippedRole reports the error.
	return s.WorkDir
}

// decodeSpec decodes the Spec of a role, and verifies that its directories lie within the bundle.
func decodeSpec(spec string) (s shippedSpec, _ error) {
	if err := json.Unmarshal([]byte(strings.TrimPrefix(spec, rememberPrefix)), &s); err != nil {
		return shippedSpec{}, err
	}
	workDir := cmp.Or(s.WorkDir, ".")
	if !filepath.IsLocal(workDir) || s.Project != nil && !filepath.IsLocal(filepath.Join(workDir, s.Project.Dir)) {
		return shippedSpec{}, errors.New("its directory is not within its files")
	}
	if s.Project != nil || s.WorkDir != "" {
		s.Text = strings.TrimSuffix(s.Text, projectMarker)
	}
	return s, nil
}

// rememberPrefix precedes the spec of a role with a response cache (the key remember). Stored specs have it.
const rememberPrefix = "remember "

// IsShippable reports whether other nodes can build a role from its spec. Taps, sinks and Go functions cannot be
// shipped, and neither can an endpoint of a File built in Go.
func (f *File) IsShippable(name string) bool {
	r := f.Roles[name]
	// f.sources holds the YAML of each role. It is nil for a File built in Go.
	return r.Tap == nil && r.Sink == nil && r.stepTraits().Func == "" && (r.HTTP == nil || f.sources != nil)
}

// toShippedSpec returns the shippable form of a role.
func (f *File) toShippedSpec(name string) shippedSpec {
	r := f.Roles[name]
	s := shippedSpec{Role: r, Variables: slices.Sorted(maps.Keys(f.Variables(name)))}
	s.Role.Exec, s.Role.Sh, s.Role.HTTP, s.Role.Env, s.Role.Files = nil, "", nil, nil, nil
	if r.Remember != nil { // The files are part of the fingerprint that keys the response cache.
		s.Role.Files = f.namedFiles(name)
	}
	if f.sources == nil {
		s.Sh, s.Env = []byte(r.Sh), s.Variables
		for _, arg := range r.Exec {
			s.Exec = append(s.Exec, []byte(arg))
		}
		return s
	}
	// DeclaredName differs from name only for a role that weir has added, which uses the YAML of the role it was added for.
	s.Role.Step, s.Variables = nil, f.sources[f.DeclaredName(name)].variables
	s.Role.Body, s.Role.Accept, s.Role.Function = "", "", nil
	var lines []string
	for key, value := range configkey.Pairs(f.sources[f.DeclaredName(name)].node) {
		if key.Value == "args" {
			lines = append(lines, "args: "+argsToFlowYAML(value)+"\n")
		} else if roleKeys()[key.Value].IsShippedAsText || r.usesFileKey(key.Value) || key.Value == "idempotent" && r.NonIdempotent() {
			lines = append(lines, key.Value+": "+toFlowYAML(key.Value, value)+"\n")
		}
	}
	s.Text = strings.Join(configkey.SortedUnique(lines), "")
	return s
}

// A roleSource is the YAML that a file has for one role.
type roleSource struct {
	node        configkey.Node
	variables   []string // the variable names that the role uses, sorted
	hasDefaults bool     // one of them has a default
	lacksValues bool     // one of them needs a value that this process does not have
}

// Variables returns the values that this process has for the variables of a role. They may be secret.
func (f *File) Variables(role string) map[string]string {
	values := make(map[string]string)
	if f.sources == nil {
		for name, value := range f.Roles[role].Env {
			values[name] = string(value)
		}
	}
	source := f.sources[f.DeclaredName(role)]
	for _, name := range source.variables {
		// A variable that the role can do without is empty, so that other nodes take its default too.
		if value, ok := lookupVariable(f.overrides, name); ok || source.hasDefaults && !source.lacksValues {
			values[name] = value
		}
	}
	return values
}

// FromShippedRole returns a File from which this node can build the shipped role called name, with dir as the working
// directory of its program. logged is the pipeline as the Raft log has it. The other roles in the File are stubs: they
// have only their kind, and the few settings that affect their neighbors. If the role uses variables, fetchValues is
// called once to get them.
func FromShippedRole(logged topology.Pipeline, name, dir string, fetchValues func(names []string) (map[string]string, error)) (*File, error) {
	role, _ := logged.Role(name)
	s, err := decodeSpec(role.Spec)
	if err != nil {
		return nil, fmt.Errorf("this node cannot read the role: %w", err)
	}
	var values map[string]string
	if len(s.Variables) > 0 {
		if values, err = fetchValues(s.Variables); err != nil {
			return nil, err
		}
	}
	shippedRole, err := s.toRole(name, dir, values)
	if err != nil {
		return nil, err
	}
	if shippedRole.Kind() != role.Kind || shippedRole.Tap != nil || shippedRole.Sink != nil {
		return nil, fmt.Errorf("the pipeline has it as a %s, and ships another kind of role", role.Kind)
	}
	f := &File{Pipeline: logged, Dir: dir, Roles: make(map[string]Role, len(logged.Roles)), shippedFrom: &s, overrides: values}
	if s.Project != nil {
		f.project = &fileProject{Settings: *s.Project}
	}
	for _, other := range logged.Roles {
		stub := stubRole(other, slices.Contains(s.Writers, other.Name))
		if shippedRole.Resources.GPUs > 0 { // The roles divide the node's GPUs.
			otherSpec, _ := decodeSpec(other.Spec) // A role without a spec does not run here.
			stub.Resources, stub.Procs = otherSpec.Role.Resources, otherSpec.Role.Procs
		}
		f.Roles[other.Name] = stub
	}
	// Take the framing from the log, which may retain the one that the pipeline started with. Records is the framing (lines
	// or blocks), and AnyRecords says that either would work.
	shippedRole.Records, shippedRole.AnyRecords = role.Records, role.FlexibleFraming
	// A pipeline has an Owner if a command such as weir run started it. That run must survive the loss of a node, even
	// if only one node serves the role so far. Copies, the number of replicas of its state, thus defaults to the maximum.
	if logged.Owner != "" {
		shippedRole.Copies = cmp.Or(shippedRole.Copies, MaxCopies)
	}
	f.Roles[name] = shippedRole
	return f, nil
}

// toRole reconstructs the role, with the given values for its variables.
func (s shippedSpec) toRole(name, dir string, values map[string]string) (Role, error) {
	var unsetErr error
	for _, variable := range slices.Backward(s.Variables) {
		needsValue := s.Text == "" || strings.Contains(s.Text, "${"+variable+"}")
		if _, ok := values[variable]; !ok && needsValue {
			unsetErr = fmt.Errorf("the variable %s is not set: start this node with it in its environment", variable)
		}
	}
	if unsetErr != nil && s.Text == "" {
		return Role{}, unsetErr
	}
	r := s.Role
	r.Sh, r.Env = string(s.Sh), make(map[string]configkey.Secret)
	for _, arg := range s.Exec {
		r.Exec = append(r.Exec, string(arg))
	}
	for _, variable := range s.Env {
		r.Env[variable] = configkey.Secret(values[variable])
	}
	if s.Text == "" {
		return r, nil
	}
	d := &configkey.Decoder{Dir: dir, Source: s.Text, Lookup: func(name string) (string, bool) { value, ok := values[name]; return value, ok }}
	var parsed Role
	doc, err := d.ParseDocument()
	if err == nil {
		parsed, err = readRole(d, name, doc, doc)
	}
	if len(d.Unset) > 0 { // Only the decoder knows whether a variable within a default is needed.
		return Role{}, cmp.Or(unsetErr, d.Unset[0])
	}
	if fileErr, ok := errors.AsType[*configkey.Error](err); ok {
		err = errors.New(fileErr.Text) // The position refers to no real file.
	}
	r.Exec, r.Sh, r.HTTP, r.Step, r.Env = parsed.Exec, parsed.Sh, parsed.HTTP, parsed.Step, parsed.Env
	r.Body, r.Accept, r.Function = parsed.Body, parsed.Accept, parsed.Function
	return r, err
}

// stubRole converts a role in the Raft log to a stub, which has only the settings that affect its neighbors.
// writesVerbatim is set for a sink that stores its input byte for byte, which the stub represents as a sink to stdout.
func stubRole(role topology.Role, writesVerbatim bool) Role {
	r := Role{Records: role.Records, Nodes: role.Nodes}
	r.Deadline, _ = time.ParseDuration(role.Settings["deadline"]) // 0 if there is none
	if role.Settings["idempotent"] == "false" {
		r.Idempotent = new(false)
	}
	switch role.Kind {
	case topology.KindTap:
		r.Tap = new(kinds.Tap)
	case topology.KindSink:
		r.Sink = &kinds.Sink{Stdout: writesVerbatim, Discard: !writesVerbatim}
	case topology.KindGo:
		r.Step = new(step.Settings)
	default:
		r.Mode = role.Kind
	}
	// The log represents a stateful step as a whole-input role with ordered input (AssemblyOrder).
	if role.Kind == topology.KindWhole && role.Assembly == topology.AssemblyOrder && step.KindOfRole(role).Name != "" {
		r.Step = new(step.Settings)
		r.makeStateful()
	}
	return r
}

// IsShipped reports whether f was reconstructed from a role that another machine sent through the Raft log.
func (f *File) IsShipped() bool { return f.shippedFrom != nil }
