package spec

// Built-in steps: roles that work on each line within the node's process. Pure but for variables of the environment.

import (
	"errors"
	"regexp"
	"slices"

	"weir/internal/step/jq"
	"weir/internal/step/parse"
	"weir/topology"
)

// Step is a built-in step: exactly one of JQ, Routes, Parse, Aggregate and Go is set.
type Step struct {
	JQ        string      `json:",omitempty"` // a filter, whose outputs go on
	Raw       bool        `json:",omitempty"` // of JQ: strings go on as text, as with jq -r
	Routes    []Route     `json:",omitempty"` // the first that matches a line names its port
	Parse     *LineFormat `json:",omitempty"`
	Aggregate *Aggregate  `json:",omitempty"`
	Go        string      `json:",omitempty"` // the name of Go code that the node's program has: see node.Funcs
}

// Route is a port, and the filter of the lines that leave by it.
type Route struct{ Port, Filter string }

// LineFormat says how a line of text becomes a JSON object.
type LineFormat = parse.Spec

// builtInKinds are the keys that make a role a built-in step. A role with one of stepKinds has a Step.
var (
	builtInKinds = []string{"parse", "jq", "route", "aggregate"}
	stepKinds    = slices.Concat(builtInKinds, []string{"go"})
)

// GoRoles returns the names of the roles with the key go.
func (f *File) GoRoles() []string {
	return slices.DeleteFunc(f.Pipeline.Graph.Roles(), func(name string) bool { s := f.Roles[name].Step; return s == nil || s.Go == "" })
}

// stepKeys are the keys of built-in steps.
func (d *decoder) stepKeys(r *Role) keys {
	var s Step
	kind := func(read reader) reader {
		return func(key, v yamlNode) error { r.Step = &s; return read(key, v) }
	}
	return keys{
		"jq":        kind(withKey(&s.JQ, d.filter)),
		"route":     kind(into(&s.Routes, d.routes)),
		"parse":     kind(into(&s.Parse, d.lineFormat)),
		"aggregate": kind(into(&s.Aggregate, d.aggregate)),
		"go":        kind(withKey(&s.Go, d.text)),
		"raw":       d.either(&s.Raw, "true", "true", "false"),
	}
}

// notOfSteps says why a step of some kinds cannot have a key, where the list of the roles that can would not help.
var notOfSteps = []struct {
	keys, kinds []string
	why         string
}{
	{[]string{"attempts", "backoff"}, builtInKinds, "a line that a built-in step fails on is a dead letter at once"},
	{[]string{"procs", "mode", "ok"}, builtInKinds, "a built-in step runs no program, and uses every core"},
	{[]string{"output", "under"}, []string{"jq"}, "a filter adds fields by itself, as in '. + {n: (.items | length)}'"},
	{[]string{"order"}, []string{"aggregate"}, "the result of an aggregate does not depend on the order of its lines"},
}

// fitsStep checks the keys of a step of that kind.
func (d *decoder) fitsStep(what, kind string, seen map[string]yamlNode) error {
	for _, not := range notOfSteps {
		for _, key := range not.keys {
			if seen[key] != nil && slices.Contains(not.kinds, kind) {
				return d.fail(seen[key], "%s has %s, which does not go with %s: %s", what, key, kind, not.why)
			}
		}
	}
	return nil
}

// checks reports whether expressions are compiled. The reading of a file as written would only do that a second time.
func (d *decoder) checks() bool { return d.dir != asWrittenMark }

// filter reads a jq filter and compiles it.
func (d *decoder) filter(n yamlNode, what string) (string, error) {
	e, err := d.expression(n, what)
	if err != nil || !d.checks() {
		return e.text, err
	}
	_, err = jq.Compile(e.text)
	if bad, ok := errors.AsType[*jq.SyntaxError](err); ok {
		return "", d.mistake(e, bad.Offset, bad.Text)
	}
	return e.text, err
}

// routes reads ports and their filters, in the order of the file.
func (d *decoder) routes(n yamlNode) (routes []Route, err error) {
	if !isMapping(n) {
		return nil, d.fail(n, "route must name ports and their filters, as in {errors: '.status >= 500'}, not %s", shape(n))
	}
	err = d.each(n, "route", func(port string, at, v yamlNode) error {
		if port == topology.PortDead || port == topology.PortErr {
			return d.fail(at, "a route cannot be named %s, since that port has a meaning of its own: choose another name", port)
		}
		if err := topology.CheckName(port); err != nil {
			return d.fail(at, "a route: %v%s", err, commaHint(v))
		}
		filter, err := d.filter(v, "route "+port)
		routes = append(routes, Route{port, filter})
		return err
	})
	if err == nil && len(routes) == 0 {
		err = d.fail(n, "route is empty: name a port and its filter, as in {errors: '.status >= 500'}")
	}
	return routes, err
}

// lineFormat reads the name of a format, or a mapping.
func (d *decoder) lineFormat(n yamlNode) (*LineFormat, error) {
	var f LineFormat
	at := n
	format := func(_, v yamlNode) (err error) { f.Format, err = d.text(v, "parse"); return err }
	known := keys{
		"format": format,
		"regex": func(_, v yamlNode) (err error) {
			at = v
			if f.Regex, err = d.text(v, "regex"); err == nil {
				f.Regex, err = d.expandBy(v, f.Regex, func(_, value, _ string) string { return regexp.QuoteMeta(value) })
			}
			return err
		},
		"fields":  withKey(&f.Fields, d.names),
		"numbers": withKey(&f.Numbers, d.names),
		"sep": func(_, v yamlNode) error {
			if f.Sep, _ = scalar(v); f.Sep == "" {
				return d.fail(v, "sep must be the text between two fields, as in ','")
			}
			if f.Sep == `\t` { // in single quotes, YAML has no escapes
				f.Sep = "\t"
			}
			return nil
		},
	}
	var err error
	if isMapping(n) {
		err = d.mapping(n, "parse", known)
	} else {
		err = format(nil, n)
	}
	if err != nil || !d.checks() || d.open(f.Regex) {
		return &f, err
	}
	if _, err := parse.Compile(f); err != nil {
		return nil, d.fail(at, "parse: %v", err)
	}
	return &f, nil
}

// names reads a list of names of fields.
func (d *decoder) names(n yamlNode, what string) ([]string, error) {
	return items(d, n, what, "[status, bytes]", func(v yamlNode) (string, error) { return d.text(v, "a name of "+what) })
}
