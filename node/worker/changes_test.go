package worker

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/stream"
)

// traveller is a document on its way from a fork to a merge.
type traveller struct {
	body     string
	notes    [][]byte
	indirect bool // a role without a note came before the first note
}

// noter is the emitter of a role within a branch, or of a merge.
type noter struct {
	fakeEmitter
	of    *traveller // nil: no merge is ahead
	parts []traveller
}

func (n *noter) NoteRoom() (int, bool) {
	if n.of == nil {
		return 0, false
	}
	return notesRoom - len(slices.Concat(n.of.notes...)), true
}

func (n *noter) EmitNoted(_ context.Context, o stream.Out, note []byte) error {
	if room, _ := n.NoteRoom(); len(note) <= room {
		n.of.notes = append(slices.Clip(n.of.notes), append(note, make([]byte, (7-len(note)%7)%7)...))
	}
	n.of.body = string(o.Body)
	return nil
}

func (n *noter) Notes(i int) ([][]byte, bool) { return n.parts[i].notes, !n.parts[i].indirect }

// way is what a document passes.
type way func(*traveller) error

// adds is roles with output: merge, which give these answers.
func adds(answers ...string) way {
	return func(d *traveller) error {
		for _, answer := range answers {
			say := func(ctx context.Context, _ stream.Record, em stream.Emitter) error {
				return em.Emit(ctx, stream.Out{Body: []byte(answer)})
			}
			if err := documents(&Document{Merge: true}, "role", say)(context.Background(), record(d.body), &noter{of: d}); err != nil {
				return err
			}
		}
		return nil
	}
}

// prints is a role with output: replace; "": it prints what it got.
func prints(body string) way {
	return func(d *traveller) error {
		if d.indirect = d.indirect || d.notes == nil; body != "" {
			d.body = body
		}
		return nil
	}
}

func chain(ways ...way) way {
	return func(d *traveller) (err error) {
		for i := 0; i < len(ways) && err == nil; i++ {
			err = ways[i](d)
		}
		return err
	}
}

// merged sends a document by the branches a, b and so on, and merges them. within is the document itself if another merge is ahead.
func merged(body string, within *traveller, conflict bool, branches ...way) (string, []byte, error) {
	n := &noter{of: within}
	var parts []stream.Record
	for i, branch := range branches {
		d := traveller{body: body}
		if err := branch(&d); err != nil {
			return "", nil, err
		}
		n.parts, parts = append(n.parts, d), append(parts, stream.Record{From: string(rune('a' + i)), Out: stream.Out{Body: []byte(d.body)}})
	}
	out, note, err := MergeConfig{Object: true, Conflict: conflict}.merge(parts, n)
	return string(out.Body), note, err
}

// forks is a fork with its branches and its merge, within a branch.
func forks(branches ...way) way {
	return func(d *traveller) error {
		body, note, err := merged(d.body, d, false, branches...)
		if note == nil {
			return cmp.Or(err, prints(body)(d))
		}
		return cmp.Or(err, (&noter{of: d}).EmitNoted(context.Background(), stream.Out{Body: []byte(body)}, note))
	}
}

// wide is an object with the fields f0, f1 and so on: every step-th of them.
func wide(fields, step int, value string) string {
	var members []string
	for i := 0; i < fields; i += step {
		members = append(members, fmt.Sprintf(`"f%d":%s`, i, value))
	}
	return "{" + strings.Join(members, ",") + "}"
}

// Each case has no conflict, so the result is the same in both orders of the branches.
func TestMergeKeepsEachChange(t *testing.T) {
	const doc = `{"m":"old","n":1.50,"o":{"x":1,"y":"é"}}`
	const changed, both = `{"m":"new","n":1.50,"o":{"x":1,"y":"é"}}`, `{"m":"new","n":1.50,"o":{"x":1,"y":"é"},"s":5}`
	mend, score, cat := adds(`{"m":"new"}`), adds(`{"s":5}`), prints("")
	for name, tc := range map[string]struct {
		doc  string
		a, b way
		want string
	}{
		"one changes, one adds":   {doc, mend, score, both},
		"the same change":         {doc, mend, mend, changed},
		"no answer":               {doc, mend, adds(""), changed},
		"an edge from the fork":   {doc, mend, chain(), changed},
		"a filter":                {doc, mend, cat, changed},
		"filters around both":     {doc, chain(cat, mend, cat), chain(cat, score, cat), both},
		"chains":                  {doc, adds(`{"m":"1"}`, `{}`, `{"m":"new"}`), adds(`{"s":4}`, `{"s":5}`), both},
		"a change back":           {doc, mend, adds(`{"m":"1"}`, `{"m":"old"}`), changed},
		"a program that echoes":   {doc, mend, adds(`{"m":"old","s":5}`), both},
		"a program that rewrites": {doc, prints(changed), score, both},
		"rewrites after both":     {doc, chain(mend, prints(changed+" ")), chain(score, prints(`{"m":"old","s":5}`)), both},
		"null":                    {`{"m":1}`, adds(`{"m":null}`), score, `{"m":null,"s":5}`},
		"only another spelling":   {`{"n":2}`, adds(`{"n":2.0}`), score, `{"n":2.0,"s":5}`},
		"an echo in other words":  {doc, adds(`{"n":2,"o":{}}`), adds(`{"n":1.5,"o":{"y": "\u00e9", "x": 1}}`), `{"m":"old","n":2,"o":{}}`},
		"a fork within":           {doc, forks(mend, score), adds(""), both},
		"a change before a fork":  {doc, chain(mend, forks(score, cat)), cat, both},
		"a fork changes back":     {doc, chain(adds(`{"m":"1"}`), forks(adds(`{"m":"old"}`), score)), mend, both},
		"a rewrite in a fork":     {doc, forks(prints(`{"s":5}`), adds("")), prints(changed), both},
		"thousands overwritten":   {wide(5000, 1, "0"), adds(wide(5000, 1, "1")), cat, wide(5000, 1, "1")},
		"thousands, scattered":    {wide(5000, 1, "0"), adds(wide(5000, 2, "1")), adds(""), ""},
	} {
		if tc.want == "" {
			tc.want, _, _ = merged(tc.doc, nil, false, tc.a)
		}
		for _, branches := range [][]way{{tc.a, tc.b}, {tc.b, tc.a}} {
			if got, _, err := merged(tc.doc, nil, true, branches...); err != nil || !maps.Equal(fieldsOf(t, got), fieldsOf(t, tc.want)) {
				t.Errorf("%s:\ngot  %.200s, %v\nwant %.200s", name, got, err, tc.want)
			}
		}
	}
}

func fieldsOf(t *testing.T, body string) map[string]string {
	r := record(body)
	o, err := objectOf(&r)
	if err != nil {
		t.Fatal(err)
	}
	fields := make(map[string]string)
	for _, m := range o.members {
		fields[m.key] = m.value
	}
	return fields
}

func TestMergeConflicts(t *testing.T) {
	for _, tc := range []struct {
		branches   []way
		last, fail string
	}{
		{[]way{adds(`{"m":1}`), adds(`{"m":2}`), adds("")}, `{"m":2}`, `roles a and b gave two values of "m": 1 and 2`},
		{[]way{adds(`{"m":1}`, `{"m":2}`), adds(`{"m":1}`)}, `{"m":1}`, `roles a and b gave two values of "m": 2 and 1`},
		{[]way{adds(`{"s":1}`, `{"s":2}`), adds(`{"s":1}`)}, `{"m":0,"s":1}`, `roles a and b gave two values of "s": 2 and 1`},
		{[]way{adds(`{"m":1}`), chain(), prints(`{"m":2}`)}, `{"m":2}`, `roles a and c gave two values of "m": 1 and 2`},
	} {
		got, _, _ := merged(`{"m":0}`, nil, false, tc.branches...)
		if _, _, err := merged(`{"m":0}`, nil, true, tc.branches...); got != tc.last || text(err) != tc.fail {
			t.Errorf("got %s and %q, want %s and %q", got, text(err), tc.last, tc.fail)
		}
	}
}

// Where the notes have no room, no change is lost silently, and the remedy works.
func TestMergeRefusesWhatItCannotTell(t *testing.T) {
	doc, a, b := wide(5000, 1, "0"), adds(wide(5000, 2, "1")), adds(wide(5000, 3, "1"))
	if _, _, err := merged(doc, nil, false, a, b); !strings.Contains(text(err), "let the fork lead to the merge too") {
		t.Errorf("error %q", text(err))
	}
	want, _, _ := merged(doc, nil, false, chain(a, b))
	if got, _, err := merged(doc, nil, true, a, b, chain()); got != want || err != nil {
		t.Errorf("with an edge from the fork: %.100s, %v", got, err)
	}
}

// Random chains and forks within forks give what a merge gives that has the fork's document.
func TestMergeAgainstAModel(t *testing.T) {
	type model func(map[string]string) map[string]string
	var draw func(r *rand.Rand, depth int) (way, model)
	fork := func(r *rand.Rand, depth int) (ways []way, _ model) {
		var models []model
		for range 2 + r.IntN(2) {
			w, m := draw(r, depth)
			ways, models = append(ways, w), append(models, m)
		}
		return ways, func(sent map[string]string) map[string]string {
			all := maps.Clone(sent)
			for _, m := range models {
				changed := m(maps.Clone(sent))
				maps.DeleteFunc(changed, func(name, value string) bool { return sent[name] == value })
				maps.Copy(all, changed)
			}
			return all
		}
	}
	draw = func(r *rand.Rand, depth int) (way, model) {
		switch kind := r.IntN(4); {
		case depth > 0 && kind == 0:
			ways, m := fork(r, depth-1)
			return forks(ways...), m
		case depth > 0 && kind == 1:
			a, first := draw(r, depth-1)
			b, second := draw(r, depth-1)
			return chain(a, b), func(d map[string]string) map[string]string { return second(first(d)) }
		}
		name, value := fmt.Sprint("f", r.IntN(4)), fmt.Sprint(r.IntN(3))
		return adds(fmt.Sprintf(`{%q:%s}`, name, value)), func(d map[string]string) map[string]string { d[name] = value; return d }
	}
	for seed := range uint64(2000) {
		ways, m := fork(rand.New(rand.NewPCG(seed, 0)), 3)
		doc := wide(3, 1, "0")
		if got, _, err := merged(doc, nil, false, ways...); err != nil || !maps.Equal(fieldsOf(t, got), m(fieldsOf(t, doc))) {
			t.Fatalf("seed %d: got %s, %v; want %v", seed, got, err, m(fieldsOf(t, doc)))
		}
	}
}

// Every branch has a program with output: replace. The merge is right or refuses, and with the remedy it is right.
func TestMergeBehindProgramsThatReplace(t *testing.T) {
	sets := func(name, value string) way {
		return func(d *traveller) error {
			o, _ := objectOf(new(record(d.body)))
			o.put(member{name, `"` + name + `"`, value})
			return prints(string(o.text()))(d)
		}
	}
	cat, one, two := prints(""), adds(`{"x":1}`), adds(`{"y":2}`)
	for name, tc := range map[string]struct {
		a, b        way
		small, wide bool // it can be told of a small document, and of a wide one
	}{
		"changed behind an answer":    {chain(one, sets("f0", "7")), chain(two, sets("z", "1")), true, false},
		"changed by the later branch": {chain(one, sets("z", "1")), chain(two, sets("f0", "7")), true, false},
		"both add a field":            {chain(one, sets("z", "1")), chain(adds(`{"x":2}`), sets("z", "1")), true, false},
		"both overwrite a field":      {chain(adds(`{"f0":1}`), sets("z", "1")), chain(adds(`{"f0":2}`), sets("z", "1")), true, true},
		"changed twice":               {chain(one, sets("f0", "7"), adds(`{"f0":8}`)), chain(two, sets("z", "1")), true, false},
		"behind filters":              {chain(cat, one, sets("f0", "7")), chain(cat, two), true, true},
		"the later answer counts":     {chain(sets("z", "1"), one), chain(sets("w", "1"), adds(`{"x":2}`)), true, true},
		"overwritten behind programs": {chain(sets("z", "1"), adds(`{"f0":1}`)), chain(sets("w", "1"), two), true, true},
		"changed before an answer":    {chain(sets("f0", "7"), one), chain(sets("z", "1"), two), false, false},
		"changed before and by one":   {chain(sets("f0", "7"), adds(`{"f0":8}`)), chain(sets("z", "1"), two), false, false},
	} {
		for doc, told := range map[string]bool{wide(64, 1, "0"): tc.small, wide(65, 1, "0"): tc.wide} {
			want := traveller{body: doc}
			if err := chain(tc.a, tc.b)(&want); err != nil {
				t.Fatal(err)
			}
			got, _, err := merged(doc, nil, false, tc.a, tc.b)
			if refused := strings.Contains(text(err), "let the fork lead to the merge too"); refused == told {
				t.Errorf("%s, %d bytes: the error is %q", name, len(doc), text(err))
			} else if refused {
				got, _, _ = merged(doc, nil, false, tc.a, tc.b, chain())
			}
			if !maps.Equal(fieldsOf(t, got), fieldsOf(t, want.body)) {
				t.Errorf("%s, %d bytes: got %.20s, want %.20s", name, len(doc), got, want.body)
			}
		}
	}
}
