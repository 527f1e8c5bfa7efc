package plan_test

import (
	"slices"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

func TestKeyedKafkaSinkKeepsOrder(t *testing.T) {
	const (
		topic   = "\n  in: {tap: {kafka: {brokers: 'b:1', topic: a}}}"
		work    = "\n  a: {exec: [cat]}"
		keyless = "\n  out: {sink: {kafka: {brokers: 'b:1', topic: b}}"
		keyed   = "\n  out: {sink: {kafka: {brokers: 'b:1', topic: b, key: 'json:id'}}"
	)
	for name, c := range map[string]struct {
		text string
		want bool
	}{
		"keys of the tap":  {"in -> a -> out" + topic + work + keyless + "}", true},
		"keys of the sink": {"in -> a -> out" + work + keyed + "}", true},
		"no keys":          {"in -> a -> out" + work + keyless + "}", false},
		"any order":        {"in -> a -> out" + work + keyed + ", order: any}", false},
		"several nodes":    {"in -> a -> out" + work + keyed + ", nodes: 2}", false},
		"a keyed edge":     {"in -> a -> out" + work + keyed + "}\nedges: {a -> out: {by: key, key: 'json:id'}}", false},
	} {
		f, err := pipefile.Parse("/p/weir.yaml", []byte("pipeline: p\n"+caseToFile(c.text)), nil, plan.Resolve)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		i := slices.IndexFunc(f.Defaults(), func(d pipefile.Default) bool { return d.Key == "order" && d.Set() == 2 })
		if got := f.Roles["out"].Order; got != c.want || i >= 0 != c.want {
			t.Errorf("%s: got order %v and the defaults %v, want %v", name, got, f.Defaults(), c.want)
		}
	}
}
