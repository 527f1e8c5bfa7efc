// Package casefile declares and parses the "tests" section of a pipeline file, which holds the cases that weir test
// runs. It checks only the form of each case; package testcases checks a case against the pipeline. It performs no I/O.
package casefile

import (
	"math"
	"strings"

	"weir/internal/configkey"
	"weir/internal/expr/jq"
)

// A Case is one test of a pipeline: the input to inject, the roles to mock, and the expected output.
type Case struct {
	Pos     configkey.Pos
	Name    string
	Inputs  []Input
	Mocks   map[string]Mock // by role
	Expects []Expectation
}

// An Input is the data that a tap reads, or that is injected into any other role.
type Input struct {
	Pos   configkey.Pos
	Role  string
	File  string // absolute path of a file with the data; empty if Lines has the data
	Lines []string
}

// A Mock replaces an endpoint or a program during a test.
type Mock struct {
	Pos   configkey.Pos
	Reply string // the response to each line or request
	// Status is the HTTP status or the exit code of a failing call. 0 means status 500 or exit code 1.
	Status int
	// Fail is a count: how many calls fail for each record before a call returns Reply. If it is 0, the mock always fails
	// if Status is set, and never fails otherwise.
	Fail int
}

// An Expectation describes what a sink must receive, or what any other role must emit at a port. At least one of its
// four checks is set.
type Expectation struct {
	Pos   configkey.Pos
	Place string   // the output that is checked: ROLE or ROLE.PORT
	Lines []string // the exact lines; nil if unchecked
	File  string   // absolute path of a file with the expected lines
	Count int      // the number of lines; AnyCount if unchecked
	All   string   // a jq filter that must be true for all lines; empty if unchecked
}

const (
	maxMockStatus   = 599
	maxMockFailures = 100
)

// AnyCount is the Count of an Expectation that does not check the number of lines.
const AnyCount = -1

var linesSchema = configkey.Schema{"type": "array", "items": configkey.TextSchema}

// TestsKey declares the "tests" key of a pipeline file, which is parsed into cases. Each declaration of a key states the
// effect of editing it. Here that is always configkey.TuningOnly: the pipeline's results and stored progress stay valid.
func TestsKey(cases *[]Case) configkey.Key {
	schema := configkey.ListOf(new(Case).keySet().Schema("name", "input", "expect"))
	return configkey.NewType(schema, readCases).Bind(cases, configkey.TuningOnly, "The cases that weir test runs. They are not part of the running pipeline.")
}

func readCases(d *configkey.Decoder, n configkey.Node, key string) ([]Case, error) {
	return configkey.DecodeList(d, n, key, "[{name: NAME, input: {in: [a]}, expect: {out: [A]}}]", func(n configkey.Node) (Case, error) {
		c := Case{Pos: d.Pos(n), Mocks: make(map[string]Mock)}
		switch err := d.DecodeMapping(n, "a case", c.keySet()); {
		case err != nil:
			return c, err
		case c.Name == "":
			return c, d.Errorf(n, "the case has no name: add one, as in name: errors are kept")
		case len(c.Expects) == 0:
			return c, d.Errorf(n, "the case %q expects nothing: add expect: {SINK: [LINE]}, for example", c.Name)
		case len(c.Inputs) == 0:
			return c, d.Errorf(n, "the case %q has no input, and a test reads no tap: add input: {TAP: [LINE]}, for example", c.Name)
		}
		c.Name = strings.Join(strings.Fields(c.Name), " ")
		return c, nil
	})
}

func (c *Case) keySet() configkey.Set {
	// byRole declares a key whose value is a mapping from role names to entries. It calls readEntry to parse each entry.
	byRole := func(value configkey.Schema, readEntry func(d *configkey.Decoder, role, value configkey.Node) error, doc string) configkey.Key {
		return configkey.Key{Schema: configkey.MapOf(value), Edit: configkey.TuningOnly, Doc: doc,
			Read: func(d *configkey.Decoder, n configkey.Node, key string) error {
				if configkey.IsNull(n) {
					return nil
				}
				return d.ForEachPair(n, key, func(_ string, role, value configkey.Node) error { return readEntry(d, role, value) })
			}}
	}
	input := configkey.AnyOf(linesSchema, new(Input).keySet().Schema("file"))
	expect := configkey.AnyOf(linesSchema, new(Expectation).keySet().Schema())
	return configkey.Set{
		"name":   configkey.Text.Bind(&c.Name, configkey.TuningOnly, "The name of the test case."),
		"input":  byRole(input, c.readInput, "The lines that a tap reads, or that any other role gets."),
		"mock":   byRole(new(Mock).keySet().Schema(), c.readMock, "A mock that replaces an endpoint or a program."),
		"expect": byRole(expect, c.readExpectation, "The lines that a sink gets, or that ROLE or ROLE.PORT emits."),
	}
}

func (in *Input) keySet() configkey.Set {
	return configkey.Set{"file": configkey.NewType(configkey.TextSchema, readPath).Bind(&in.File, configkey.TuningOnly, "The file that has the input.")}
}

func (c *Case) readInput(d *configkey.Decoder, role, n configkey.Node) (err error) {
	in := Input{Pos: d.Pos(role), Role: role.Value}
	switch {
	case configkey.IsList(n):
		in.Lines, err = readLines(d, n)
	case configkey.IsMapping(n) && len(n.Content) > 0:
		err = d.DecodeMapping(n, "the input of "+in.Role, in.keySet())
	default:
		err = d.Errorf(role, "the input of %s must be a list of lines, or {file: PATH}", in.Role)
	}
	c.Inputs = append(c.Inputs, in)
	return err
}

func (m *Mock) keySet() configkey.Set {
	return configkey.Set{
		"reply": configkey.NewType(configkey.TextSchema, readText).Bind(&m.Reply, configkey.TuningOnly,
			"The response to each line or request. An empty one emits nothing."),
		"status": configkey.Count(maxMockStatus).Bind(&m.Status, configkey.TuningOnly, "The HTTP status of an endpoint, or the exit code of a program."),
		"fail":   configkey.Count(maxMockFailures).Bind(&m.Fail, configkey.TuningOnly, "How many calls fail for each record before it gets the reply."),
	}
}

func (c *Case) readMock(d *configkey.Decoder, role, n configkey.Node) error {
	if !configkey.IsMapping(n) || len(n.Content) == 0 {
		return d.Errorf(role, "the mock of %s needs a reply or a status, as in {reply: 'TEXT'}", role.Value)
	}
	m := Mock{Pos: d.Pos(role)}
	err := d.DecodeMapping(n, "the mock of "+role.Value, m.keySet())
	c.Mocks[role.Value] = m
	return err
}

func (e *Expectation) keySet() configkey.Set {
	count := configkey.NewType(configkey.IntegerSchema(0), func(d *configkey.Decoder, n configkey.Node, key string) (int, error) {
		return d.Int(n, key, 0, math.MaxInt32)
	})
	return configkey.Set{
		"file": configkey.NewType(configkey.TextSchema, readPath).Bind(&e.File, configkey.TuningOnly,
			"The file that has the expected lines. weir test --update writes it."),
		"count": count.Bind(&e.Count, configkey.TuningOnly, "The expected number of lines."),
		"all": configkey.Text.WithCheck(checkCondition).Bind(&e.All, configkey.TuningOnly,
			"A jq filter that must be true for every line. There must be at least one."),
	}
}

func (c *Case) readExpectation(d *configkey.Decoder, target, n configkey.Node) (err error) {
	e := Expectation{Pos: d.Pos(target), Place: target.Value, Count: AnyCount}
	switch {
	case configkey.IsList(n):
		e.Lines, err = readLines(d, n)
	case configkey.IsMapping(n) && len(n.Content) > 0:
		err = d.DecodeMapping(n, "the expectation of "+e.Place, e.keySet())
	default:
		err = d.Errorf(target, "%s expects nothing: write a list of lines, [] for none, {file: PATH}, {count: N} or {all: FILTER}", e.Place)
	}
	c.Expects = append(c.Expects, e)
	return err
}

// checkCondition verifies that filter compiles, and that it does not assign with = where == was meant.
func checkCondition(d *configkey.Decoder, n configkey.Node, filter string) error {
	if _, err := jq.Compile(filter); err != nil {
		return d.Errorf(n, "all: %v", err)
	}
	if jq.AssignsInCondition(filter, true) { // true: the entire filter is a condition
		return d.Errorf(n, "all: = assigns, so the filter would hold for every line: write == to compare")
	}
	return nil
}

// readPath parses a path. It does not expand variables, so that a case is the same on every machine.
func readPath(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	path, err := d.Text(n, key)
	return d.ResolvePath(path), err
}

// readLines parses a list of strings. For an empty list it returns an empty slice and not nil, because an Expectation
// whose Lines is nil does not check the lines at all.
func readLines(d *configkey.Decoder, n configkey.Node) ([]string, error) {
	if len(n.Content) == 0 {
		return []string{}, nil
	}
	return configkey.DecodeList(d, n, "lines", "[a, b]", func(v configkey.Node) (string, error) { return readText(d, v, "a line") })
}

// readText parses a string that may be empty.
func readText(d *configkey.Decoder, n configkey.Node, what string) (string, error) {
	text, ok := configkey.Scalar(n)
	if !ok {
		return "", d.Errorf(n, "YAML reads %s as %s: put it in single quotes", what, configkey.DescribeNode(n))
	}
	return text, nil
}
