// Package casefile declares and reads the key tests of a pipeline file. It checks the form of each case, and package cases checks it
// against the pipeline. It is pure.
package casefile

import (
	"math"
	"strings"

	"weir/internal/configkey"
	"weir/internal/step/jq"
)

// A Case is one test of a pipeline.
type Case struct {
	Pos     keys.Pos
	Name    string
	Inputs  []Input
	Mocks   map[string]Mock // by role
	Expects []Expectation
}

// An Input is what a tap reads, or what any other role gets.
type Input struct {
	Pos   keys.Pos
	Role  string
	File  string // absolute; "" = the input is Lines
	Lines []string
}

// A Mock stands in for an endpoint or a program.
type Mock struct {
	Pos   keys.Pos
	Reply string
	// Status is the HTTP status or the exit code of a call that fails; 0: 500 or 1.
	Status int
	// Fail is how many calls fail for each record before it gets the reply; 0: all if there is a Status, and else none.
	Fail int
}

// Expectation says what a sink gets, or what any other role emits at a port. At least one of its four checks is set.
type Expectation struct {
	Pos   keys.Pos
	Place string   // ROLE or ROLE.PORT
	Lines []string // nil = not checked
	File  string   // absolute
	Count int      // AnyCount = not checked
	All   string   // a jq filter
}

const (
	statusMax = 599
	failMax   = 100
)

// AnyCount is the Count of an Expect without that key.
const AnyCount = -1

var linesSchema = keys.Schema{"type": "array", "items": keys.TextSchema}

// TestsKey declares the key tests.
func TestsKey(into *[]Case) keys.Key {
	schema := keys.ListOf(new(Case).keys().Schema("name", "input", "expect"))
	return keys.NewType(schema, readCases).Bind(into, keys.TuningOnly, "The cases that weir test runs. They are no part of the running pipeline.")
}

func readCases(d *keys.Decoder, n keys.Node, key string) ([]Case, error) {
	return keys.DecodeList(d, n, key, "[{name: NAME, input: {in: [a]}, expect: {out: [A]}}]", func(n keys.Node) (Case, error) {
		c := Case{Pos: d.Pos(n), Mocks: make(map[string]Mock)}
		switch err := d.DecodeMapping(n, "a case", c.keys()); {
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

func (c *Case) keys() keys.Set {
	byRole := func(value keys.Schema, read func(d *keys.Decoder, role, value keys.Node) error, doc string) keys.Key {
		return keys.Key{Schema: keys.MapOf(value), Edit: keys.TuningOnly, Doc: doc, Read: func(d *keys.Decoder, n keys.Node, key string) error {
			if keys.IsNull(n) {
				return nil
			}
			return d.ForEachPair(n, key, func(_ string, role, value keys.Node) error { return read(d, role, value) })
		}}
	}
	input := keys.AnyOf(linesSchema, new(Input).keys().Schema("file"))
	expect := keys.AnyOf(linesSchema, new(Expectation).keys().Schema())
	return keys.Set{
		"name":   keys.Text.Bind(&c.Name, keys.TuningOnly, "What the case shows."),
		"input":  byRole(input, c.readInput, "The lines that a tap reads, or that any other role gets."),
		"mock":   byRole(new(Mock).keys().Schema(), c.readMock, "What stands in for an endpoint or a program."),
		"expect": byRole(expect, c.readExpect, "The lines that a sink gets, or that ROLE or ROLE.PORT emits."),
	}
}

func (in *Input) keys() keys.Set {
	return keys.Set{"file": keys.NewType(keys.TextSchema, readPath).Bind(&in.File, keys.TuningOnly, "The file that has the input.")}
}

func (c *Case) readInput(d *keys.Decoder, role, n keys.Node) (err error) {
	in := Input{Pos: d.Pos(role), Role: role.Value}
	switch {
	case keys.IsList(n):
		in.Lines, err = readLines(d, n)
	case keys.IsMapping(n) && len(n.Content) > 0:
		err = d.DecodeMapping(n, "the input of "+in.Role, in.keys())
	default:
		err = d.Errorf(role, "the input of %s must be a list of lines, or {file: PATH}", in.Role)
	}
	c.Inputs = append(c.Inputs, in)
	return err
}

func (m *Mock) keys() keys.Set {
	upTo := func(most int) keys.Type[int] {
		return keys.NewType(keys.IntegerSchema(1), func(d *keys.Decoder, n keys.Node, key string) (int, error) { return d.Int(n, key, 1, most) })
	}
	return keys.Set{
		"reply":  keys.NewType(keys.TextSchema, readText).Bind(&m.Reply, keys.TuningOnly, "The answer to each line or request. An empty one emits nothing."),
		"status": upTo(statusMax).Bind(&m.Status, keys.TuningOnly, "The HTTP status of an endpoint, or the exit code of a program."),
		"fail":   upTo(failMax).Bind(&m.Fail, keys.TuningOnly, "How many calls fail for each record before it gets the reply."),
	}
}

func (c *Case) readMock(d *keys.Decoder, role, n keys.Node) error {
	if !keys.IsMapping(n) || len(n.Content) == 0 {
		return d.Errorf(role, "the mock of %s needs a reply or a status, as in {reply: 'TEXT'}", role.Value)
	}
	m := Mock{Pos: d.Pos(role)}
	err := d.DecodeMapping(n, "the mock of "+role.Value, m.keys())
	c.Mocks[role.Value] = m
	return err
}

func (e *Expectation) keys() keys.Set {
	count := keys.NewType(keys.IntegerSchema(0), func(d *keys.Decoder, n keys.Node, key string) (int, error) {
		return d.Int(n, key, 0, math.MaxInt32)
	})
	return keys.Set{
		"file":  keys.NewType(keys.TextSchema, readPath).Bind(&e.File, keys.TuningOnly, "The file that has the expected lines. weir test --update writes it."),
		"count": count.Bind(&e.Count, keys.TuningOnly, "How many lines there are."),
		"all":   keys.Text.WithCheck(checkCondition).Bind(&e.All, keys.TuningOnly, "A jq filter that holds for every line. There must be at least one."),
	}
}

func (c *Case) readExpect(d *keys.Decoder, place, n keys.Node) (err error) {
	e := Expectation{Pos: d.Pos(place), Place: place.Value, Count: AnyCount}
	switch {
	case keys.IsList(n):
		e.Lines, err = readLines(d, n)
	case keys.IsMapping(n) && len(n.Content) > 0:
		err = d.DecodeMapping(n, "the expectation of "+e.Place, e.keys())
	default:
		err = d.Errorf(place, "%s expects nothing: write a list of lines, [] for none, {file: PATH}, {count: N} or {all: FILTER}", e.Place)
	}
	c.Expects = append(c.Expects, e)
	return err
}

func checkCondition(d *keys.Decoder, n keys.Node, filter string) error {
	if _, err := jq.Compile(filter); err != nil {
		return d.Errorf(n, "all: %v", err)
	}
	if jq.AssignsInCondition(filter, true) {
		return d.Errorf(n, "all: = assigns, so the filter would hold for every line: write == to compare")
	}
	return nil
}

// readPath takes no variables, so that a case reads the same on each machine.
func readPath(d *keys.Decoder, n keys.Node, key string) (string, error) {
	path, err := d.Text(n, key)
	return d.ResolvePath(path), err
}

// readLines reads a list of texts. An empty list is not nil.
func readLines(d *keys.Decoder, n keys.Node) ([]string, error) {
	if len(n.Content) == 0 {
		return []string{}, nil
	}
	return keys.DecodeList(d, n, "lines", "[a, b]", func(v keys.Node) (string, error) { return readText(d, v, "a line") })
}

// readText reads a text that may be empty.
func readText(d *keys.Decoder, n keys.Node, what string) (string, error) {
	text, ok := keys.Scalar(n)
	if !ok {
		return "", d.Errorf(n, "YAML reads %s as %s: put it in single quotes", what, keys.DescribeNode(n))
	}
	return text, nil
}
