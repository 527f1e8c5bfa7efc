package pipefile

// This file parses the top-level sections of a pipeline file. Its only inputs are the text and the values of variables.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/pipefile/casefile"
	"weir/topology"
)

// A fileDecoder holds the state of parsing one pipeline file.
type fileDecoder struct {
	*configkey.Decoder
	file *File

	edgesNode      configkey.Node               // the section "edges", which is parsed last because it refers to the graph
	settingsByRole map[string]map[string]string // each role's keys and values as written, which go into the Raft log with the pipeline
	nameNodes      map[string]configkey.Node    // the name of each role

	withheldDefaults []string // see File.WithoutDefaults
}

// A Resolver completes a parsed File and returns its topology.Problems, to which Parse adds positions in the text.
// Callers pass plan.Resolve, which this package cannot import.
type Resolver func(*File) error

// Parse parses text as the pipeline file called name. Relative paths are resolved against that file's directory. The
// value of ${NAME} comes from overrides, the variables given with --set, from the environment, or else from the file .env
// in that directory. A missing value is no error here. File.CheckVariables reports it.
func Parse(name string, text []byte, overrides map[string]string, resolve Resolver) (*File, error) {
	var parse func(withheldDefaults []string) (*File, error)
	parse = func(withheldDefaults []string) (*File, error) {
		f, err := configkey.Parse(name, text, func(d *configkey.Decoder, doc configkey.Node) (*File, error) {
			return (&fileDecoder{Decoder: d, withheldDefaults: withheldDefaults}).parseDocument(doc, overrides, resolve)
		})
		if err == nil && len(f.defaults) > 0 {
			f.parseAgain = parse
		}
		return f, err
	}
	return parse(nil)
}

// EditEffects returns the effect of editing each key of a pipeline file, indexed by the key's dotted path.
func EditEffects() map[string]configkey.EditEffect {
	return (&fileDecoder{file: new(File)}).topLevelKeys().Schema().EditEffects()
}

// Schema returns the JSON Schema of pipeline files, for use by editors. Parse may still reject a file that satisfies
// it.
func Schema() []byte {
	schema := (&fileDecoder{file: new(File)}).topLevelKeys().Schema("pipeline", "graph", "roles")
	schema["$schema"] = "http://json-schema.org/draft-07/schema#"
	schema["title"] = "weir pipeline"
	schema["patternProperties"] = map[string]configkey.Schema{"^x-": {"description": "Shared settings, for aliases to refer to. weir ignores this setting."}}
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	_ = encoder.Encode(schema) // cannot fail for a schema
	return out.Bytes()
}

// parseDocument converts a YAML document to a File. It rejects a variable in overrides that the document does not use,
// because that is probably a typo.
func (d *fileDecoder) parseDocument(doc configkey.Node, overrides map[string]string, resolve Resolver) (*File, error) {
	unused, variables := maps.Clone(overrides), newVariableSources(d.Dir, overrides)
	d.Lookup = func(name string) (string, bool) {
		delete(unused, name)
		return variables.lookup(name)
	}
	f, err := d.decodeFile(withoutExtensionKeys(doc), resolve)
	if err != nil {
		return nil, err
	}
	if names := slices.Sorted(maps.Keys(unused)); len(names) > 0 {
		usesInCommand := func(r Role) bool { return strings.Contains(r.Sh+strings.Join(r.Exec, " "), "${"+names[0]+"}") }
		if slices.ContainsFunc(slices.Collect(maps.Values(f.Roles)), usesInCommand) {
			return nil, d.Errorf(doc, "--set %s is not expanded in a command: give the role env: {%[1]s: '${%[1]s}'}", names[0])
		}
		return nil, d.Errorf(doc, "--set %s: the file has no ${%s}", names[0], names[0])
	}
	f.overrides = variables.overrides
	if variables.dotEnvErr != nil {
		f.dotEnvErr = d.Errorf(doc, "%v", variables.dotEnvErr)
	}
	return f, nil
}

// withoutExtensionKeys returns the document without the keys that start with "x-". Those only hold anchors for YAML
// aliases.
func withoutExtensionKeys(doc configkey.Node) configkey.Node {
	if !configkey.IsMapping(doc) {
		return doc
	}
	rest := *doc
	rest.Content = nil
	for key, value := range configkey.Pairs(doc) {
		if !strings.HasPrefix(key.Value, "x-") {
			rest.Content = append(rest.Content, key, value)
		}
	}
	return &rest
}

// topLevelKeys declares the top-level keys of a pipeline file.
func (d *fileDecoder) topLevelKeys() configkey.Set {
	p := &d.file.Pipeline
	name := configkey.NewType(configkey.TextSchema, func(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
		return readName(d, n, key, "")
	})
	return configkey.Set{
		"pipeline": name.Bind(&p.Name, configkey.ResetsPosition, "The name of the pipeline: letters, digits, - and _."),
		"graph": configkey.NewType(configkey.TextSchema, readGraph).Bind(&p.Graph, configkey.ChangesRecordIDs,
			"Where records flow, as in a -> b, c -> d. Separate several chains with ; or newlines."),
		"record-max": configkey.Size(topology.RecordBytesCeiling).Bind(&p.RecordMax, configkey.TuningOnly,
			"The maximum size of a line or a whole file, as in 4MiB (default: 1MiB)."),
		"schedule": configkey.Cron.Bind(&p.Schedule.Cron, configkey.TuningOnly, "When a cluster runs the pipeline, as a cron line such as '0 3 * * *'."),
		"zone":     configkey.Zone.Bind(&p.Schedule.Zone, configkey.TuningOnly, "The time zone of schedule, as in Europe/Berlin (default: UTC)."),
		"files": configkey.NewType(configkey.TextOrListSchema, readFilePatterns).Bind(&d.file.Files, configkey.TuningOnly,
			"Files that are sent to other nodes with the programs, as in [model.bin, 'lib/**']."),
		"project": d.projectKey(),
		"roles": {Schema: configkey.MapOf(new(Role).keySet().Schema()), Read: d.readRoles, Edit: configkey.GroupsKeys,
			Doc: "What each role of the graph does."},
		"tests": casefile.TestsKey(new([]casefile.Case)), // Test cases are only checked for their form here. A File does not retain them.
		// Deferred only stores the YAML node of "edges", for decodeFile to parse once it has the graph.
		"edges": configkey.Deferred(configkey.MapOf(new(edgeSettings).keySet().Schema())).Bind(&d.edgesNode, configkey.GroupsKeys,
			"Settings for individual edges, each named as in a -> b."),
	}
}

// readRoles parses the section "roles".
func (d *fileDecoder) readRoles(_ *configkey.Decoder, n configkey.Node, key string) error {
	return d.ForEachPair(n, key, d.addRole)
}

// addRole parses a role twice, and adds it to the file unless it is invalid. The first pass expands its variables. The second
// yields the role as written, with a fixed placeholder in place of each variable's value and of the file's directory.
// File.ProgramHash hashes that second form, which is the same on every machine.
func (d *fileDecoder) addRole(name string, nameNode, value configkey.Node) error {
	// Collect the variables that are unset, and all that are used, for each role separately.
	d.Unset = nil
	d.Used, d.HasDefaults = nil, false
	asWritten := d.WithPlaceholders()
	asWritten.Warnings = nil // Appending must not touch those of d.
	r, err := readRole(d.Decoder, name, nameNode, value)
	if err != nil {
		return err
	}
	d.file.Roles[name] = r
	d.file.positions[name], d.nameNodes[name] = d.Pos(nameNode), nameNode
	d.file.unsetVarErrors[name] = d.Unset
	d.file.sources[name] = roleSource{value, configkey.SortedUnique(d.Used), d.HasDefaults, len(d.Unset) > 0}
	d.file.asWritten[name], _ = readRole(asWritten, name, nameNode, value) // A placeholder may fail a check, which is not an error in the file.
	d.settingsByRole[name] = extractSettings(value)
	return nil
}

// decodeFile parses the top-level mapping, resolves the result, and attaches each role's settings to the pipeline.
func (d *fileDecoder) decodeFile(doc configkey.Node, resolve Resolver) (*File, error) {
	f := &File{Roles: make(map[string]Role), Dir: d.Dir, positions: make(map[string]configkey.Pos), asWritten: make(map[string]Role),
		unsetVarErrors: make(map[string][]error), sources: make(map[string]roleSource)}
	d.file, d.nameNodes = f, make(map[string]configkey.Node)
	d.settingsByRole = make(map[string]map[string]string)
	p := &f.Pipeline
	err := d.DecodeMapping(doc, "the file", d.topLevelKeys())
	switch {
	case err != nil:
		return nil, err
	case p.Name == "":
		return nil, d.Errorf(doc, "the setting pipeline is missing: it names the pipeline")
	case configkey.ValueOf(doc, "graph") == nil:
		return nil, d.Errorf(doc, "the setting graph is missing: it defines where records flow, as in a -> b")
	case len(f.Roles) == 0:
		return nil, d.Errorf(doc, "the setting roles is missing: it defines what each role of the graph does")
	}
	if d.edgesNode != nil {
		if err := readEdges(d.Decoder, d.edgesNode, p); err != nil {
			return nil, err
		}
	}
	if err := d.checkSchedule(doc); err != nil {
		return nil, err
	}
	if err := d.checkFilePatterns(doc); err != nil {
		return nil, err
	}
	f.decoder, f.withheldDefaults = d, d.withheldDefaults
	err = resolve(f)
	if f.decoder = nil; err != nil {
		return nil, d.addPositions(doc, err)
	}
	for name := range f.Roles {
		// An aggregate runs as two roles: one computes partial results, and the other, which TotalOf names, combines them
		// into rows. The second gets the settings that concern those rows.
		if total := f.TotalOf(name); total != "" {
			d.settingsByRole[name], d.settingsByRole[total] = splitSettings(f.Roles[name].stepTraits().Name, d.settingsByRole[name])
		}
	}
	f.addConverterSettings(d.settingsByRole)
	for i, r := range p.Roles {
		// The settings of a tap whose input comes from `weir put` also get its CSV options, such as the delimiter. Any node
		// may receive that input, including one that does not have the pipeline file.
		p.Roles[i].Settings = f.Roles[r.Name].addCSVDialect(d.settingsByRole[r.Name])
	}
	f.warnings = slices.Clone(d.Warnings)
	return f, nil
}

// readName reads a string that topology.CheckName accepts. The error for an invalid name starts with prefix.
func readName(d *configkey.Decoder, n configkey.Node, what, prefix string) (string, error) {
	s, err := d.Text(n, what)
	if err != nil {
		return "", err
	}
	if err := topology.CheckName(s); err != nil {
		return "", d.Errorf(n, "%s%v", prefix, err)
	}
	return s, nil
}

// readGraph parses the key "graph", and maps the position of a syntax error to its position in the file.
func readGraph(d *configkey.Decoder, n configkey.Node, _ string) (topology.Graph, error) {
	s, err := d.Text(n, "graph")
	if err != nil {
		return topology.Graph{}, err
	}
	g, err := topology.Parse(s)
	if p := (*topology.ParseError)(nil); errors.As(err, &p) {
		return topology.Graph{}, &configkey.Error{Pos: d.PosInScalar(n, p.Line, p.Col), Text: configkey.Truncate(p.Err.Error())}
	}
	return g, err
}

// addPositions converts topology.Problems to errors that point at the affected role in the file, or else at the graph.
func (d *fileDecoder) addPositions(doc configkey.Node, err error) error {
	var problems topology.Problems
	if !errors.As(err, &problems) {
		return err
	}
	var positioned []error
	roles := configkey.KeyNodes(configkey.ValueOf(doc, "roles"))
	for _, p := range problems {
		positioned = append(positioned, d.Errorf(cmp.Or(roles[p.Role], configkey.ValueOf(doc, "graph")), "%s", p.Text))
	}
	return errors.Join(positioned...)
}
