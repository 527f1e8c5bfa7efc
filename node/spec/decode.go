package spec

// Pure but for variables of the environment: the sections of the file.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/topology"
)

// decoder reads one file.
type decoder struct {
	name   string // of the file, in errors
	dir    string
	source string // text of the file, with LF line ends
	lookup func(name string) (value string, ok bool)

	graphAt yamlNode            // the value of the key graph, nil until seen
	rolesAt map[string]yamlNode // the name of each role
	unset   []error             // variables that have no value, of the role that is read
	used    []string            // the names of all its variables
	odd     []Problem

	readOtherwise bool // see sourceDiffers and scalarDiffers
}

// asWrittenMark stands for values that differ between machines: no file can contain it.
const asWrittenMark = "\x01"

// marking returns a copy of d that puts marks in place of the file's directory and of the values of variables.
func (d *decoder) marking() *decoder {
	m := *d
	m.dir, m.lookup = asWrittenMark, func(name string) (string, bool) { return asWrittenMark + name, true }
	return &m
}

// open reports whether a text has a mark or a variable without a value in it. Such a text cannot be checked yet.
func (d *decoder) open(text string) bool {
	return d.dir == asWrittenMark && strings.Contains(text, asWrittenMark) || len(d.unset) > 0 && strings.Contains(text, "${")
}

// Parse reads text as the pipeline file called name, in whose directory relative paths begin. The
// values of ${NAME} come from set, then from the environment: see Unset.
func Parse(name string, text []byte, set map[string]string) (*File, error) {
	dir, err := filepath.Abs(filepath.Dir(name))
	if err != nil {
		return nil, fmt.Errorf("find the directory of %s: %w", name, err)
	}
	d := decoder{name: name, dir: dir}
	if d.source, err = d.decodeText(text); err != nil {
		return nil, err
	}
	strict, lenient := d, d
	f, err := strict.read(strict.document, set)
	if err == nil && !strict.readOtherwise {
		return f, nil
	}
	asBefore, lenientErr := lenient.read(lenient.lenientDocument, set)
	if lenientErr == nil {
		return asBefore, nil
	}
	if err == nil {
		return f, nil
	}
	if _, syntax := errors.AsType[notYAML](err); syntax && !errors.Is(lenientErr, errNotLenient) {
		err = lenientErr // the syntax would do, so the fault is another
	}
	return nil, d.blameLookalike(err)
}

// read reads the source with one of the two parsers.
func (d *decoder) read(parse func() (yamlNode, error), set map[string]string) (*File, error) {
	d.rolesAt = make(map[string]yamlNode)
	unused := maps.Clone(set)
	d.lookup = func(name string) (string, bool) {
		delete(unused, name)
		return variable(set, name)
	}
	doc, err := parse()
	if err != nil {
		return nil, err
	}
	f, err := d.file(withoutShared(doc))
	if err != nil {
		return nil, err
	}
	if names := slices.Sorted(maps.Keys(unused)); len(names) > 0 {
		inCommand := func(r Role) bool { return strings.Contains(r.Sh+strings.Join(r.Exec, " "), "${"+names[0]+"}") }
		if slices.ContainsFunc(slices.Collect(maps.Values(f.Roles)), inCommand) {
			return nil, d.fail(doc, "--set %s does not reach into a command: give the role env: {%[1]s: '${%[1]s}'}", names[0])
		}
		return nil, d.fail(doc, "--set %s: the file has no ${%s}", names[0], names[0])
	}
	f.set = maps.Clone(set)
	return f, nil
}

// withoutShared returns the document without the keys that begin with x-. They hold what aliases refer to.
func withoutShared(doc yamlNode) yamlNode {
	if !isMapping(doc) {
		return doc
	}
	rest := *doc
	rest.Content = nil
	for key, value := range pairs(doc) {
		if !strings.HasPrefix(key.Value, "x-") {
			rest.Content = append(rest.Content, key, value)
		}
	}
	return &rest
}

// variable returns the value of a variable: that of set, else that of the environment.
func variable(set map[string]string, name string) (string, bool) {
	if v, ok := set[name]; ok {
		return v, true
	}
	return os.LookupEnv(name)
}

func (d *decoder) file(doc yamlNode) (*File, error) {
	f := &File{Roles: make(map[string]Role), Dir: d.dir, places: make(map[string]Pos), written: make(map[string]Role),
		unset: make(map[string][]error), sections: make(map[string]section)}
	asWritten := d.marking()
	p := &f.Pipeline
	var edges yamlNode
	settings := make(map[string]map[string]string) // by role
	err := d.mapping(doc, "the file", keys{
		"pipeline": into(&p.Name, func(v yamlNode) (string, error) { return d.validName(v, "pipeline", "") }),
		"graph": func(_, v yamlNode) (err error) {
			d.graphAt = v
			p.Graph, err = d.graph(v)
			return err
		},
		"roles": func(_, v yamlNode) error {
			return d.each(v, "roles", func(name string, at, v yamlNode) (err error) {
				d.rolesAt[name], f.places[name], d.unset = at, d.pos(at), nil
				d.used = nil
				if f.Roles[name], err = d.role(name, at, v); err == nil {
					f.written[name], _ = asWritten.role(name, at, v) // a mark that fails a check is no fault of the file
					settings[name], f.sections[name] = settingsOf(v), section{v, distinct(d.used)}
				}
				f.unset[name] = d.unset
				return err
			})
		},
		"edges": func(_, v yamlNode) error {
			edges = v
			return nil
		},
		"files":      into(&f.Files, d.files),
		"record-max": upTo(&p.RecordMax, d.size, topology.RecordBytesCeiling),
	})
	switch {
	case err != nil:
		return nil, err
	case p.Name == "":
		return nil, d.fail(doc, "the key pipeline is missing: it names the pipeline")
	case d.graphAt == nil:
		return nil, d.fail(doc, "the key graph is missing: it says what flows where, as in a -> b")
	case len(f.Roles) == 0:
		return nil, d.fail(doc, "the key roles is missing: it says what each role of the graph does")
	}
	if edges != nil {
		if err := d.edges(edges, p); err != nil {
			return nil, err
		}
	}
	if err := f.Resolve(); err != nil {
		return nil, d.place(err)
	}
	for name := range f.Roles {
		if total := f.Total(name); total != "" {
			settings[name], settings[total] = splitSettings(settings[name])
		}
	}
	for i, r := range p.Roles {
		p.Roles[i].Settings = f.Roles[r.Name].Tap.withDialect(settings[r.Name])
	}
	f.odd = d.odd
	return f, nil
}

// validName reads a text that topology accepts as a name. prefix begins the error of one that it refuses.
func (d *decoder) validName(n yamlNode, what, prefix string) (string, error) {
	s, err := d.text(n, what)
	if err != nil {
		return "", err
	}
	if err := topology.CheckName(s); err != nil {
		return "", d.fail(n, "%s%v", prefix, err)
	}
	return s, nil
}

func (d *decoder) graph(n yamlNode) (topology.Graph, error) {
	s, err := d.text(n, "graph")
	if err != nil {
		return topology.Graph{}, err
	}
	g, err := topology.Parse(s)
	if p := (*topology.ParseError)(nil); errors.As(err, &p) {
		return topology.Graph{}, &Error{d.offset(n, p.Line, p.Col), clip(p.Err.Error())}
	}
	return g, err
}

// place gives each problem of the pipeline its place in the file.
func (d *decoder) place(err error) error {
	var problems topology.Problems
	if !errors.As(err, &problems) {
		return err
	}
	var errs []error
	for _, p := range problems {
		errs = append(errs, d.fail(cmp.Or(d.rolesAt[p.Role], d.graphAt), "%s", p.Text))
	}
	return errors.Join(errs...)
}
