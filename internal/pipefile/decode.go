package pipefile

// Pure but for variables of the environment: the sections of the file.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/pipefile/casefile"
	"weir/topology"
)

// decoder reads the sections of one file.
type decoder struct {
	*keys.Decoder
	f *File

	edges    keys.Node                    // the section edges, which is read last
	settings map[string]map[string]string // by role
}

// A Resolver is plan.Resolve, which completes a File and returns its topology.Problems. Parse gives these their places in the text.
type Resolver func(*File) error

// Parse reads text as the pipeline file called name, in whose directory relative paths begin. The
// values of ${NAME} come from set, then from the environment: see Unset.
func Parse(name string, text []byte, set map[string]string, resolve Resolver) (*File, error) {
	return keys.Parse(name, text, func(d *keys.Decoder, doc keys.Node) (*File, error) { return readFile(d, doc, set, resolve) })
}

// EditEffects returns what a change of each key of a file means, by the key's path.
func EditEffects() map[string]keys.EditEffect {
	return (&decoder{f: new(File)}).keys().Schema().EditEffects()
}

// Schema returns the JSON Schema of pipeline files, for editors. A file that it accepts may still be wrong: Parse has the last word.
func Schema() []byte {
	file := (&decoder{f: new(File)}).keys().Schema("pipeline", "graph", "roles")
	file["$schema"] = "http://json-schema.org/draft-07/schema#"
	file["title"] = "weir pipeline"
	file["patternProperties"] = map[string]keys.Schema{"^x-": {"description": "Shared settings, for aliases to refer to. weir ignores this key."}}
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	_ = encoder.Encode(file) // A schema can be encoded.
	return out.Bytes()
}

// readFile reads a document, and refuses a variable in set that it does not use.
func readFile(d *keys.Decoder, doc keys.Node, set map[string]string, resolve Resolver) (*File, error) {
	unused := maps.Clone(set)
	d.Lookup = func(name string) (string, bool) {
		delete(unused, name)
		return variable(set, name)
	}
	f, err := (&decoder{Decoder: d}).file(withoutShared(doc), resolve)
	if err != nil {
		return nil, err
	}
	if names := slices.Sorted(maps.Keys(unused)); len(names) > 0 {
		inCommand := func(r Role) bool { return strings.Contains(r.Sh+strings.Join(r.Exec, " "), "${"+names[0]+"}") }
		if slices.ContainsFunc(slices.Collect(maps.Values(f.Roles)), inCommand) {
			return nil, d.Errorf(doc, "--set %s does not reach into a command: give the role env: {%[1]s: '${%[1]s}'}", names[0])
		}
		return nil, d.Errorf(doc, "--set %s: the file has no ${%s}", names[0], names[0])
	}
	f.set = maps.Clone(set)
	return f, nil
}

// withoutShared returns the document without the keys that begin with x-. They hold what aliases refer to.
func withoutShared(doc keys.Node) keys.Node {
	if !keys.IsMapping(doc) {
		return doc
	}
	rest := *doc
	rest.Content = nil
	for key, value := range keys.Pairs(doc) {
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

// keys declares the sections.
func (d *decoder) keys() keys.Set {
	p := &d.f.Pipeline
	name := keys.NewType(keys.TextSchema, func(d *keys.Decoder, n keys.Node, key string) (string, error) { return validName(d, n, key, "") })
	return keys.Set{
		"pipeline":   name.Bind(&p.Name, keys.ResetsPosition, "The name of the pipeline: letters, digits, - and _."),
		"graph":      keys.NewType(keys.TextSchema, readGraph).Bind(&p.Graph, keys.ChangesRecordIDs, "Where records flow, as in a -> b, c -> d. Several chains are parted by ; or by lines."),
		"record-max": keys.Size(topology.RecordBytesCeiling).Bind(&p.RecordMax, keys.TuningOnly, "The most that a line or a whole file may hold, as in 4MiB (default: 1MiB)."),
		"schedule":   keys.Cron.Bind(&p.Schedule.Cron, keys.TuningOnly, "When a cluster runs the pipeline, as a cron line such as '0 3 * * *'."),
		"zone":       keys.Zone.Bind(&p.Schedule.Zone, keys.TuningOnly, "The time zone of schedule, as in Europe/Berlin (default: UTC)."),
		"files":      keys.NewType(keys.TextOrListSchema, readFiles).Bind(&d.f.Files, keys.TuningOnly, "Files that travel to other nodes with the programs, as in [model.bin, 'lib/**']."),
		"roles":      {Schema: keys.MapOf(new(Role).keys().Schema()), Read: d.roles, Edit: keys.GroupsKeys, Doc: "What each role of the graph does."},
		"tests":      casefile.TestsKey(new([]casefile.Case)), // Only their form is checked here, and a File keeps nothing of them.
		"edges":      keys.Deferred(keys.MapOf(new(edgeSettings).keys().Schema())).Bind(&d.edges, keys.GroupsKeys, "How records pass an edge, which is named as in a -> b."),
	}
}

// roles reads each role twice: with the values of its variables, and as it is written, for its program hash.
func (d *decoder) roles(_ *keys.Decoder, n keys.Node, key string) error {
	asWritten := d.WithPlaceholders()
	return d.ForEachPair(n, key, func(name string, at, v keys.Node) error {
		d.Unset = nil
		d.Used = nil
		r, err := readRole(d.Decoder, name, at, v)
		if err != nil {
			return err
		}
		d.f.Roles[name] = r
		d.f.places[name] = d.Pos(at)
		d.f.unset[name] = d.Unset
		d.f.sections[name] = section{v, keys.SortedUnique(d.Used)}
		d.f.written[name], _ = readRole(asWritten, name, at, v) // A mark that fails a check is no fault of the file.
		d.settings[name] = settingsOf(v)
		return nil
	})
}

func (d *decoder) file(doc keys.Node, resolve Resolver) (*File, error) {
	f := &File{Roles: make(map[string]Role), Dir: d.Dir, places: make(map[string]keys.Pos), written: make(map[string]Role),
		unset: make(map[string][]error), sections: make(map[string]section)}
	d.f = f
	d.settings = make(map[string]map[string]string)
	p := &f.Pipeline
	err := d.DecodeMapping(doc, "the file", d.keys())
	switch {
	case err != nil:
		return nil, err
	case p.Name == "":
		return nil, d.Errorf(doc, "the key pipeline is missing: it names the pipeline")
	case keys.ValueOf(doc, "graph") == nil:
		return nil, d.Errorf(doc, "the key graph is missing: it says what flows where, as in a -> b")
	case len(f.Roles) == 0:
		return nil, d.Errorf(doc, "the key roles is missing: it says what each role of the graph does")
	}
	if d.edges != nil {
		if err := readEdges(d.Decoder, d.edges, p); err != nil {
			return nil, err
		}
	}
	if err := d.checkSchedule(doc); err != nil {
		return nil, err
	}
	if err := resolve(f); err != nil {
		return nil, d.place(doc, err)
	}
	for name := range f.Roles {
		if total := f.TotalOf(name); total != "" {
			d.settings[name], d.settings[total] = splitSettings(f.Roles[name].step().Name, d.settings[name])
		}
	}
	for i, r := range p.Roles {
		p.Roles[i].Settings = f.Roles[r.Name].withDialect(d.settings[r.Name])
	}
	f.odd = slices.Clone(d.Warnings)
	return f, nil
}

// validName reads a text that topology accepts as a name. prefix begins the error of one that it refuses.
func validName(d *keys.Decoder, n keys.Node, what, prefix string) (string, error) {
	s, err := d.Text(n, what)
	if err != nil {
		return "", err
	}
	if err := topology.CheckName(s); err != nil {
		return "", d.Errorf(n, "%s%v", prefix, err)
	}
	return s, nil
}

func readGraph(d *keys.Decoder, n keys.Node, _ string) (topology.Graph, error) {
	s, err := d.Text(n, "graph")
	if err != nil {
		return topology.Graph{}, err
	}
	g, err := topology.Parse(s)
	if p := (*topology.ParseError)(nil); errors.As(err, &p) {
		return topology.Graph{}, &keys.Error{Pos: d.PosInScalar(n, p.Line, p.Col), Text: keys.Truncate(p.Err.Error())}
	}
	return g, err
}

// place gives each problem of the pipeline its place in the file.
func (d *decoder) place(doc keys.Node, err error) error {
	var problems topology.Problems
	if !errors.As(err, &problems) {
		return err
	}
	var errs []error
	roles := keys.KeyNodes(keys.ValueOf(doc, "roles"))
	for _, p := range problems {
		errs = append(errs, d.Errorf(cmp.Or(roles[p.Role], keys.ValueOf(doc, "graph")), "%s", p.Text))
	}
	return errors.Join(errs...)
}
