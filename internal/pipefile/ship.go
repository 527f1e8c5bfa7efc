package pipefile

// Roles that travel in the log to the nodes with --allow-exec. Pure but for variables of the environment.
//
//	File ── Spec ──> topology.Role.Spec ── the log ──> Shipped ──> File, on another machine

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector/kinds"
	"weir/internal/step"
	"weir/topology"
)

// shipped is a topology.Role.Spec. It has the names of variables and never their values, since the log is stored.
type shipped struct {
	Role Role   // without the fields that Text or the next three have
	Text string `json:",omitempty"` // the keys of shippedAsText, as the file has them

	// A File made in Go has no text. Its commands are any bytes.
	Exec [][]byte `json:",omitempty"`
	Sh   []byte   `json:",omitempty"`
	Env  []string `json:",omitempty"` // variables that the program gets under their own names

	Variables []string `json:",omitempty"` // the names that Text and Env have, sorted
	Writers   []string `json:",omitempty"` // the sinks directly downstream that write one file or stdout
}

// shippedAsText are the keys whose values may have variables and paths.
var shippedAsText = slices.Concat([]string{"exec", "sh", "http", "env"}, builtInKeys)

// EncodeSpec returns the topology.Role.Spec of a role that Travels. writers are the sinks that may get its result to the byte.
func (f *File) EncodeSpec(name string, writers []string) (string, error) {
	s := f.shipped(name)
	s.Writers = writers
	text, err := json.Marshal(s)
	if s.Role.Remember != nil {
		return rememberPrefix + string(text), err
	}
	return string(text), err
}

// rememberPrefix makes a node of 0.4.0 refuse a role with remember. It would ignore the key, and repeat the calls.
const rememberPrefix = "remember "

// IsShippedWithCache reports whether a role of the cluster is shipped, and has remember.
func IsShippedWithCache(r topology.Role) bool { return strings.HasPrefix(r.Spec, rememberPrefix) }

// IsShippable reports whether other nodes can make a role from its Spec.
func (f *File) IsShippable(name string) bool {
	r := f.Roles[name]
	return r.Tap == nil && r.Sink == nil && r.step().Func == "" && (r.HTTP == nil || f.sections != nil)
}

func (f *File) shipped(name string) shipped {
	r := f.Roles[name]
	s := shipped{Role: r, Variables: slices.Sorted(maps.Keys(f.Variables(name)))}
	s.Role.Exec, s.Role.Sh, s.Role.HTTP, s.Role.Env, s.Role.Files = nil, "", nil, nil, nil
	if r.Remember != nil { // They decide its answers.
		s.Role.Files = f.RequiredFiles(name)
	}
	if f.sections == nil {
		s.Sh, s.Env = []byte(r.Sh), s.Variables
		for _, arg := range r.Exec {
			s.Exec = append(s.Exec, []byte(arg))
		}
		return s
	}
	s.Role.Step, s.Variables = nil, f.sections[f.DeclaredName(name)].variables
	var lines []string
	for key, value := range configkey.Pairs(f.sections[f.DeclaredName(name)].node) {
		if slices.Contains(shippedAsText, key.Value) {
			lines = append(lines, key.Value+": "+flowText(key.Value, value)+"\n")
		}
	}
	s.Text = strings.Join(configkey.SortedUnique(lines), "")
	return s
}

// section is what a file has written for a role.
type section struct {
	node      configkey.Node
	variables []string // the names that it uses, sorted
}

// Variables returns the values that this process has for the variables of a role. They may be secret.
func (f *File) Variables(role string) map[string]string {
	values := make(map[string]string)
	if f.sections == nil {
		for name, value := range f.Roles[role].Env {
			values[name] = string(value)
		}
	}
	for _, name := range f.sections[f.DeclaredName(role)].variables {
		if value, ok := variable(f.set, name); ok {
			values[name] = value
		}
	}
	return values
}

// FromShippedRole returns a File by which a role with a Spec can be assembled. Its programs run in dir. Of the other roles it has only the kind
// and what else the role depends on. If the role has variables, Shipped calls values for them once.
func FromShippedRole(p topology.Pipeline, name, dir string, values func(names []string) (map[string]string, error)) (*File, error) {
	role, _ := p.Role(name)
	var s shipped
	if err := json.Unmarshal([]byte(strings.TrimPrefix(role.Spec, rememberPrefix)), &s); err != nil {
		return nil, fmt.Errorf("this node cannot read the role: %w", err)
	}
	var set map[string]string
	if len(s.Variables) > 0 {
		var err error
		if set, err = values(s.Variables); err != nil {
			return nil, err
		}
	}
	own, err := s.role(name, dir, set)
	if err != nil {
		return nil, err
	}
	if own.Kind() != role.Kind || own.Tap != nil || own.Sink != nil {
		return nil, fmt.Errorf("the pipeline has it as a %s, and ships another kind of role", role.Kind)
	}
	f := &File{Pipeline: p, Dir: dir, Roles: make(map[string]Role, len(p.Roles)), received: &s, set: set}
	for _, other := range p.Roles {
		f.Roles[other.Name] = outline(other, slices.Contains(s.Writers, other.Name))
	}
	own.Records, own.AnyRecords = role.Records, role.AnyRecords // the log may keep those that the pipeline began with
	if p.Owner != "" {                                          // A run on a cluster outlives a node also where a role has only one.
		own.Copies = cmp.Or(own.Copies, MaxCopies)
	}
	f.Roles[name] = own
	return f, nil
}

// role returns the role with the values of its variables.
func (s shipped) role(name, dir string, set map[string]string) (Role, error) {
	for _, variable := range s.Variables {
		if _, ok := set[variable]; !ok {
			return Role{}, fmt.Errorf("the variable %s is not set: start this node with it in its environment", variable)
		}
	}
	r := s.Role
	r.Sh, r.Env = string(s.Sh), make(map[string]configkey.Secret)
	for _, arg := range s.Exec {
		r.Exec = append(r.Exec, string(arg))
	}
	for _, variable := range s.Env {
		r.Env[variable] = configkey.Secret(set[variable])
	}
	if s.Text == "" {
		return r, nil
	}
	d := &configkey.Decoder{Dir: dir, Source: s.Text, Lookup: func(name string) (string, bool) { value, ok := set[name]; return value, ok }}
	var read Role
	doc, err := d.ParseDocument()
	if err == nil {
		read, err = readRole(d, name, doc, doc)
	}
	if bad, ok := errors.AsType[*configkey.Error](err); ok {
		err = errors.New(bad.Text) // its place is in no file
	}
	r.Exec, r.Sh, r.HTTP, r.Step, r.Env = read.Exec, read.Sh, read.HTTP, read.Step, read.Env
	return r, err
}

// outline returns as much of a role as the roles around it depend on.
func outline(role topology.Role, writes bool) Role {
	r := Role{Records: role.Records, Nodes: role.Nodes}
	r.Deadline, _ = time.ParseDuration(role.Settings["deadline"]) // 0 without one
	switch role.Kind {
	case topology.KindTap:
		r.Tap = new(kinds.Tap)
	case topology.KindSink:
		r.Sink = &kinds.Sink{Stdout: writes, Discard: !writes}
	case topology.KindGo:
		r.Step = new(step.Settings)
	default:
		r.Mode = role.Kind
	}
	if role.Kind == topology.KindWhole && role.Gather == topology.GatherOrder && step.KindOfRole(role).Name != "" {
		r.Step = new(step.Settings)
		r.makeStateful()
	}
	return r
}
