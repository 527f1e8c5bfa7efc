package docmerge

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// forkedDocument is a document between a fork and its merge, with the annotations that roles have attached to it.
type forkedDocument struct {
	body        string
	annotations [][]byte
	indirect    bool // a role without an annotation came before the first annotation
}

// fakeNoter is the emitter of a role within a branch, or of a merge. It implements stream.Annotator.
type fakeNoter struct {
	workertest.Emitter
	doc   *forkedDocument // nil if there is no downstream merge
	parts []forkedDocument
}

func (n *fakeNoter) NoteRoom() (int, bool) {
	if n.doc == nil {
		return 0, false
	}
	return annotationBytesMax - len(slices.Concat(n.doc.annotations...)), true
}

func (n *fakeNoter) EmitNoted(_ context.Context, o stream.Out, note []byte) error {
	if room, _ := n.NoteRoom(); len(note) <= room {
		n.doc.annotations = append(slices.Clip(n.doc.annotations), append(note, make([]byte, (7-len(note)%7)%7)...))
	}
	n.doc.body = string(o.Body)
	return nil
}

func (n *fakeNoter) Notes(i int) ([][]byte, bool) {
	return n.parts[i].annotations, !n.parts[i].indirect
}

// branchStep simulates one or more roles that a document passes through.
type branchStep func(*forkedDocument) error

// mergingRoles simulates a chain of roles with output: merge that return the given responses.
func mergingRoles(responses ...string) branchStep {
	return func(d *forkedDocument) error {
		for _, response := range responses {
			respond := func(ctx context.Context, _ stream.Record, em stream.Emitter) error {
				return em.Emit(ctx, stream.Out{Body: []byte(response)})
			}
			if err := NewSplitter(&workerconfig.Document{Merge: true}, "role", false).Wrap(respond)(context.Background(), workertest.Record(d.body), &fakeNoter{doc: d}); err != nil {
				return err
			}
		}
		return nil
	}
}

// replacingRole simulates a role with output: replace that prints body, or echoes its input if body is empty.
func replacingRole(body string) branchStep {
	return func(d *forkedDocument) error {
		if d.indirect = d.indirect || d.annotations == nil; body != "" {
			d.body = body
		}
		return nil
	}
}

func chain(steps ...branchStep) branchStep {
	return func(d *forkedDocument) (err error) {
		for i := 0; i < len(steps) && err == nil; i++ {
			err = steps[i](d)
		}
		return err
	}
}

// forkAndMerge sends a document through the branches, named a, b and so on, and merges the results. outer is the
// document itself if the fork is nested within another, and nil otherwise.
func forkAndMerge(body string, outer *forkedDocument, conflict bool, branches ...branchStep) (string, []byte, error) {
	n := &fakeNoter{doc: outer}
	var parts []stream.Record
	for i, branch := range branches {
		d := forkedDocument{body: body}
		if err := branch(&d); err != nil {
			return "", nil, err
		}
		n.parts, parts = append(n.parts, d), append(parts, stream.Record{From: string(rune('a' + i)), Out: stream.Out{Body: []byte(d.body)}})
	}
	out, note, err := combineParts(combiner{Object: true, Conflict: conflict}, parts, n)
	return string(out.Body), note, err
}

// nestedFork simulates a fork with its branches and its merge, within a branch of another fork.
func nestedFork(branches ...branchStep) branchStep {
	return func(d *forkedDocument) error {
		body, note, err := forkAndMerge(d.body, d, false, branches...)
		if note == nil {
			return cmp.Or(err, replacingRole(body)(d))
		}
		return cmp.Or(err, (&fakeNoter{doc: d}).EmitNoted(context.Background(), stream.Out{Body: []byte(body)}, note))
	}
}

// No case has a conflict, so the result is the same for both orders of the branches.
func TestMergeKeepsEachChange(t *testing.T) {
	const doc = `{"m":"old","n":1.50,"o":{"x":1,"y":"é"}}`
	const changed, both = `{"m":"new","n":1.50,"o":{"x":1,"y":"é"}}`, `{"m":"new","n":1.50,"o":{"x":1,"y":"é"},"s":5}`
	update, score, cat := mergingRoles(`{"m":"new"}`), mergingRoles(`{"s":5}`), replacingRole("")
	for name, tc := range map[string]struct {
		doc  string
		a, b branchStep
		want string
	}{
		"one changes, one adds":   {doc, update, score, both},
		"the same change":         {doc, update, update, changed},
		"no answer":               {doc, update, mergingRoles(""), changed},
		"an edge from the fork":   {doc, update, chain(), changed},
		"a filter":                {doc, update, cat, changed},
		"filters around both":     {doc, chain(cat, update, cat), chain(cat, score, cat), both},
		"chains":                  {doc, mergingRoles(`{"m":"1"}`, `{}`, `{"m":"new"}`), mergingRoles(`{"s":4}`, `{"s":5}`), both},
		"a change back":           {doc, update, mergingRoles(`{"m":"1"}`, `{"m":"old"}`), changed},
		"a program that echoes":   {doc, update, mergingRoles(`{"m":"old","s":5}`), both},
		"a program that rewrites": {doc, replacingRole(changed), score, both},
		"rewrites after both":     {doc, chain(update, replacingRole(changed+" ")), chain(score, replacingRole(`{"m":"old","s":5}`)), both},
		"null":                    {`{"m":1}`, mergingRoles(`{"m":null}`), score, `{"m":null,"s":5}`},
		"only another spelling":   {`{"n":2}`, mergingRoles(`{"n":2.0}`), score, `{"n":2,"s":5}`},
		"an echo in other words":  {doc, mergingRoles(`{"n":2,"o":{}}`), mergingRoles(`{"n":1.5,"o":{"y": "\u00e9", "x": 1}}`), `{"m":"old","n":2,"o":{}}`},
		"a fork within":           {doc, nestedFork(update, score), mergingRoles(""), both},
		"a change before a fork":  {doc, chain(update, nestedFork(score, cat)), cat, both},
		"a fork changes back":     {doc, chain(mergingRoles(`{"m":"1"}`), nestedFork(mergingRoles(`{"m":"old"}`), score)), update, both},
		"a rewrite in a fork":     {doc, nestedFork(replacingRole(`{"s":5}`), mergingRoles("")), replacingRole(changed), both},
		"thousands overwritten":   {workertest.WideObject(5000, 1, "0"), mergingRoles(workertest.WideObject(5000, 1, "1")), cat, workertest.WideObject(5000, 1, "1")},
		"thousands, scattered":    {workertest.WideObject(5000, 1, "0"), mergingRoles(workertest.WideObject(5000, 2, "1")), mergingRoles(""), ""},
	} {
		if tc.want == "" {
			tc.want, _, _ = forkAndMerge(tc.doc, nil, false, tc.a)
		}
		for _, branches := range [][]branchStep{{tc.a, tc.b}, {tc.b, tc.a}} {
			if got, _, err := forkAndMerge(tc.doc, nil, true, branches...); err != nil || !maps.Equal(parseFields(t, got), parseFields(t, tc.want)) {
				t.Errorf("%s:\ngot  %.200s, %v\nwant %.200s", name, got, err, tc.want)
			}
		}
	}
}

func parseFields(t *testing.T, body string) map[string]string {
	var members map[string]json.RawMessage
	if err := json.Unmarshal([]byte(body), &members); err != nil {
		t.Fatal(err)
	}
	fields := make(map[string]string)
	for name, value := range members {
		fields[name] = string(value)
	}
	return fields
}

func TestMergeConflicts(t *testing.T) {
	for _, tc := range []struct {
		branches   []branchStep
		last, fail string
	}{
		{[]branchStep{mergingRoles(`{"m":1}`), mergingRoles(`{"m":2}`), mergingRoles("")}, `{"m":2}`, `roles a and b gave two values of "m": 1 and 2`},
		{[]branchStep{mergingRoles(`{"m":1}`, `{"m":2}`), mergingRoles(`{"m":1}`)}, `{"m":1}`, `roles a and b gave two values of "m": 2 and 1`},
		{[]branchStep{mergingRoles(`{"s":1}`, `{"s":2}`), mergingRoles(`{"s":1}`)}, `{"m":0,"s":1}`, `roles a and b gave two values of "s": 2 and 1`},
		{[]branchStep{mergingRoles(`{"m":1}`), chain(), replacingRole(`{"m":2}`)}, `{"m":2}`, `roles a and c gave two values of "m": 1 and 2`},
	} {
		got, _, _ := forkAndMerge(`{"m":0}`, nil, false, tc.branches...)
		if _, _, err := forkAndMerge(`{"m":0}`, nil, true, tc.branches...); got != tc.last || workertest.ErrText(err) != tc.fail {
			t.Errorf("got %s and %q, want %s and %q", got, workertest.ErrText(err), tc.last, tc.fail)
		}
	}
}

// If the annotations do not fit, the merge fails instead of silently losing a change, and the suggested remedy works.
func TestMergeRejectsAmbiguousChanges(t *testing.T) {
	doc, a, b := workertest.WideObject(5000, 1, "0"), mergingRoles(workertest.WideObject(5000, 2, "1")), mergingRoles(workertest.WideObject(5000, 3, "1"))
	if _, _, err := forkAndMerge(doc, nil, false, a, b); !strings.Contains(workertest.ErrText(err), "add an edge from the fork to the merge") {
		t.Errorf("error %q", workertest.ErrText(err))
	}
	want, _, _ := forkAndMerge(doc, nil, false, chain(a, b))
	if got, _, err := forkAndMerge(doc, nil, true, a, b, chain()); got != want || err != nil {
		t.Errorf("with an edge from the fork: %.100s, %v", got, err)
	}
}

// Random chains and nested forks must give the same result as a model merge that has the fork's document.
func TestMergeAgainstAModel(t *testing.T) {
	type model func(map[string]string) map[string]string
	var generate func(r *rand.Rand, depth int) (branchStep, model)
	fork := func(r *rand.Rand, depth int) (steps []branchStep, _ model) {
		var models []model
		for range 2 + r.IntN(2) {
			w, m := generate(r, depth)
			steps, models = append(steps, w), append(models, m)
		}
		return steps, func(sent map[string]string) map[string]string {
			all := maps.Clone(sent)
			for _, m := range models {
				changed := m(maps.Clone(sent))
				maps.DeleteFunc(changed, func(name, value string) bool { return sent[name] == value })
				maps.Copy(all, changed)
			}
			return all
		}
	}
	generate = func(r *rand.Rand, depth int) (branchStep, model) {
		switch kind := r.IntN(4); {
		case depth > 0 && kind == 0:
			steps, m := fork(r, depth-1)
			return nestedFork(steps...), m
		case depth > 0 && kind == 1:
			a, first := generate(r, depth-1)
			b, second := generate(r, depth-1)
			return chain(a, b), func(d map[string]string) map[string]string { return second(first(d)) }
		}
		name, value := fmt.Sprint("f", r.IntN(4)), fmt.Sprint(r.IntN(3))
		return mergingRoles(fmt.Sprintf(`{%q:%s}`, name, value)), func(d map[string]string) map[string]string { d[name] = value; return d }
	}
	for seed := range uint64(2000) {
		steps, m := fork(rand.New(rand.NewPCG(seed, 0)), 3)
		doc := workertest.WideObject(3, 1, "0")
		if got, _, err := forkAndMerge(doc, nil, false, steps...); err != nil || !maps.Equal(parseFields(t, got), m(parseFields(t, doc))) {
			t.Fatalf("seed %d: got %s, %v; want %v", seed, got, err, m(parseFields(t, doc)))
		}
	}
}

// Every branch has a program with output: replace. The merge is either correct or rejects the record, and it is always
// correct with the suggested edge from the fork.
func TestMergeAfterReplacingPrograms(t *testing.T) {
	sets := func(name, value string) branchStep {
		return func(d *forkedDocument) error {
			var o jsonObject
			o.AddMembers([]byte(d.body))
			o.SetField(name, []byte(value))
			return replacingRole(string(o.Encode()))(d)
		}
	}
	cat, one, two := replacingRole(""), mergingRoles(`{"x":1}`), mergingRoles(`{"y":2}`)
	for name, tc := range map[string]struct {
		a, b        branchStep
		small, wide bool // whether the merge can decide for a small document, and for a wide one
	}{
		"changed behind an answer":    {chain(one, sets("f0", "7")), chain(two, sets("z", "1")), true, false},
		"changed by the later branch": {chain(one, sets("z", "1")), chain(two, sets("f0", "7")), true, false},
		"both add a field":            {chain(one, sets("z", "1")), chain(mergingRoles(`{"x":2}`), sets("z", "1")), true, false},
		"both overwrite a field":      {chain(mergingRoles(`{"f0":1}`), sets("z", "1")), chain(mergingRoles(`{"f0":2}`), sets("z", "1")), true, true},
		"changed twice":               {chain(one, sets("f0", "7"), mergingRoles(`{"f0":8}`)), chain(two, sets("z", "1")), true, false},
		"behind filters":              {chain(cat, one, sets("f0", "7")), chain(cat, two), true, true},
		"the later answer counts":     {chain(sets("z", "1"), one), chain(sets("w", "1"), mergingRoles(`{"x":2}`)), true, true},
		"overwritten behind programs": {chain(sets("z", "1"), mergingRoles(`{"f0":1}`)), chain(sets("w", "1"), two), true, true},
		"changed before an answer":    {chain(sets("f0", "7"), one), chain(sets("z", "1"), two), false, false},
		"changed before and by one":   {chain(sets("f0", "7"), mergingRoles(`{"f0":8}`)), chain(sets("z", "1"), two), false, false},
	} {
		for doc, decidable := range map[string]bool{workertest.WideObject(64, 1, "0"): tc.small, workertest.WideObject(65, 1, "0"): tc.wide} {
			want := forkedDocument{body: doc}
			if err := chain(tc.a, tc.b)(&want); err != nil {
				t.Fatal(err)
			}
			got, _, err := forkAndMerge(doc, nil, false, tc.a, tc.b)
			if rejected := strings.Contains(workertest.ErrText(err), "add an edge from the fork to the merge"); rejected == decidable {
				t.Errorf("%s, %d bytes: the error is %q", name, len(doc), workertest.ErrText(err))
			} else if rejected {
				got, _, _ = forkAndMerge(doc, nil, false, tc.a, tc.b, chain())
			}
			if !maps.Equal(parseFields(t, got), parseFields(t, want.body)) {
				t.Errorf("%s, %d bytes: got %.20s, want %.20s", name, len(doc), got, want.body)
			}
		}
	}
}
