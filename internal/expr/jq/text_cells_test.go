package jq

import (
	"strings"
	"testing"
)

const cellsLine = `{"a":"95","b":"1200","zero":"0","name":"ann","day":"2026-01-02","n":3,"paid":"True","late":"FALSE"}`

// runOnCells returns the outputs of a filter for cellsLine, from compiled code where that is possible, or from gojq alone.
func runOnCells(t *testing.T, filter string, checksCells, isInterpreted bool) (string, error) {
	t.Helper()
	p, err := Compile(filter)
	if err != nil {
		t.Fatal(err)
	}
	if checksCells {
		p.CheckTextCells()
	}
	if isInterpreted {
		p.filters[0].compiled = nil
	}
	m := p.NewMachine(0)
	if err := m.Load([]byte(cellsLine)); err != nil {
		t.Fatal(err)
	}
	outputs, err := m.Run(t.Context(), 0)
	var text []byte
	for _, v := range outputs {
		text = append(v.AppendJSON(text), '\n')
	}
	return string(text), err
}

func TestTextCells(t *testing.T) {
	for problem, filters := range map[string][]string{
		"used as a condition": {
			`if .late then 1 else 2 end`, `if .none then 1 elif .late then 2 end`, `select(.late)`, `.late | not`, `.late and true`,
			`true and .late`, `.late or false`, `false or .late`, `.late // 1`, `.late //= 1`, `(.late // .a) = 1`, `[.late] | any`,
			`[.late] | all`, `[.] | any(.late)`, `[.] | all(.late)`, `any(.late; .)`, `all(.late; .)`, `[paths(.)]`,
			`until(.late; .)`, `first(while(.late; .))`, `[limit(2; recurse(.; .late))]`, `del(.[] | select(.))`,
			`with_entries(select(.value))`, `try select(.late) catch 0`, `def f(c): if c then 1 end; f(.late)`,
		},
		"compared": {
			`.a > 500`, `500 <= .name`, `try (.a > .n) catch 0`, `[.a, .n] | sort`, `.a | abs`, `[.a] > [500]`,
			`.paid == true`, `false != .paid`, `.late | IN(false)`,
		},
		"multiplied": {`.a * 2`, `.n * .a`, `.a *= 2`, `(.zero // "0") * 2`},
		"divided":    {`.b / .a`, `.b /= .a`},
		"ranked":     {`[.a, .b] | max`, `[.a] | min`, `[., .] | max_by(.a)`},
		"ordered": {
			`.a < .b`, `[.a, .b] | sort`, `[.a, .b] | unique`, `[.a, .b] | group_by(.)`, `[.a, .b] | unique_by(.)`, `[.a] < [.b]`,
			`{x: .a} < {x: .b}`, `[{x: .a}, {x: .b}] | sort`, `[[.a], [.b]] | sort_by(.)`, `[[[.a]], [[.b]]] | max`,
			`.b as $b | [.a] | bsearch($b)`,
		},
		"added": {
			`.a + .b`, `.a += .b`, `[.a, null, .b] | add`, `add(.a, .b)`, `{a, b} | add`, `.a as $a | $a + .b`,
			`reduce (.a, .b) as $x (null; . + $x)`, `(.zero // "0") + .a`, `{row: .} | .row.a + .row.b`,
		},
		"": {
			`.a <= .a`, `"0" + .a`, `.a + "-" + .b`, `"\(.a)\(.b)"`, `.name + .a`, `.name == true`, `.n + .n`, `.a == 95`,
			`(.a | tonumber) > 5`, `"0" * .n`, `"0" * .n + .a`, `.a += "0"`, `(if .n > 1 then "0" else "" end) + .a`, `.a / "5"`,
			`[.day, .day] | max`, `null < .n`, `select(.paid)`, `.late == "FALSE"`, `.name // 1`, `.none //= 1`, `(.none // .a) = 1`,
			`[.a] == [.b]`, `{"9": 1} < {"10": 1}`, `[.name, .a, .b] | add`, `[(1, 2) + (10, 20)]`, `.n += (1, 2)`, `. + {x: 1}`,
			`[{key: .late, value: 1}] | from_entries`, `del(.[] | select(. == 3))`, `def select(f): 1; select(.late)`,
			`def one: 1; one + one`, `[.n, -4 | abs]`, `[1, 2] | bsearch(2)`,
		},
	} {
		for _, filter := range filters {
			unchecked, err := runOnCells(t, filter, false, true)
			if err != nil {
				t.Errorf("%s: got %v without the checks", filter, err)
			}
			for _, isInterpreted := range []bool{false, true} {
				got, err := runOnCells(t, filter, true, isInterpreted)
				if problem == "" && (err != nil || got != unchecked) {
					t.Errorf("%s, interpreted %v: got %q and %v, want %q", filter, isInterpreted, got, err, unchecked)
				} else if problem != "" && (err == nil || !strings.Contains(err.Error(), " is "+problem)) {
					t.Errorf("%s, interpreted %v: got %q and %v, want an error with %q", filter, isInterpreted, got, err, problem)
				}
			}
		}
	}
}
