package pipefile_test

import (
	"cmp"
	"strings"
	"testing"

	"weir/internal/plan"
	"weir/internal/specfile"
)

func TestCopiesDecideSharding(t *testing.T) {
	parse := func(role string) (*specfile.File, error) {
		return specfile.Parse("weir.yaml", []byte("pipeline: p\ngraph: in -> r -> out\nroles: {in: {tap: stdin}, out: {sink: stdout}, r: {"+role+"}}"), nil)
	}
	const sum = "aggregate: {by: {k: .k}, into: {n: count}}"
	for role, want := range map[string]bool{
		sum:                                true,
		sum + ", copies: 1":                false,
		sum + ", copies: 1, nodes: 2":      true,
		"sh: sort, mode: whole":            false,
		"sh: sort, mode: whole, copies: 2": true,
	} {
		f, err := parse(role)
		if err != nil {
			t.Fatal(err)
		}
		name := cmp.Or(fileOf(f).TotalOf("r"), "r")
		logged, _ := f.Pipeline.Role(name)
		if f.Roles[name].Sharded() != want || (logged.Settings["copies"] != "") != strings.Contains(role, "copies") {
			t.Errorf("%s: sharded is %v, and the log gets %v", role, !want, logged.Settings)
		}
		plan.AdaptToSingleNode(fileOf(f), 1)
		if f.Roles[name].Sharded() {
			t.Errorf("%s is sharded on one node", role)
		}
	}
	for _, role := range []string{"sh: cat, copies: 2", "jq: ., copies: 1", sum + ", copies: 3"} {
		if _, err := parse(role); err == nil || !strings.Contains(err.Error(), "copies") {
			t.Errorf("%s: %v", role, err)
		}
	}
}
