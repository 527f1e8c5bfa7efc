package worker

// JSON objects, and how several become one. Pure.

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/stream"
)

// member is a field of an object.
type member struct {
	key         string // its name
	name, value string // as they are written
}

// object has its members in the order in which their names came first. Of two with one name, the later one counts.
type object struct {
	members []member
	places  map[string]int // It has the place of each key, and is nil up to searchedMax members.
}

// searchedMax is how many members are found sooner by a search than by a map, which would have to be made.
const searchedMax = 32

// valuesIn returns the JSON values of a record.
func valuesIn(r *stream.Record) ([][]byte, error) {
	texts, ok := jsonl.Values(r.Body)
	if !ok {
		return nil, noJSON(r, "value")
	}
	return texts, nil
}

// objectsIn is valuesIn where all values must be objects.
func objectsIn(r *stream.Record) ([][]byte, error) {
	texts, ok := jsonl.Values(r.Body)
	if !ok || slices.ContainsFunc(texts, func(text []byte) bool { return text[0] != '{' }) {
		return nil, noJSON(r, "object")
	}
	return texts, nil
}

func noJSON(r *stream.Record, what string) error {
	return fmt.Errorf("role %s gave no JSON %s: %.80q%s", r.From, what, r.Body, jsonl.ErrorHint(r.Body))
}

// objectOf returns the members of all JSON objects of a part. Objects that disagree are documents of their own, and an error.
func objectOf(r *stream.Record) (object, error) {
	var o object
	if o.readPlain(r.Body) {
		return o, nil
	}
	o = object{}
	texts, err := objectsIn(r)
	if err == nil && len(texts) == 0 {
		err = noJSON(r, "object")
	}
	for _, text := range texts {
		before := slices.Clone(o.members)
		o.read(text)
		for i, m := range before {
			if plain(m.value) != plain(o.members[i].value) {
				return o, fmt.Errorf("role %s gave %d documents as one record, with several values of %s: use merge: array, or %s",
					r.From, len(texts), m.name, apartHint)
			}
		}
	}
	return o, err
}

// read puts in the members of a valid JSON object.
func (o *object) read(text []byte) { o.scan(text, func([]byte) bool { return true }) }

// readPlain puts in the members of a text, if that is one JSON object with nothing around it. Otherwise it reports false, and the
// object is spoiled.
func (o *object) readPlain(text []byte) bool { return o.scan(text, jsonl.Valid) }

// scan reads and validates an object in one pass. It leaves arrays, objects and strings with escapes to valid.
func (o *object) scan(text []byte, valid func([]byte) bool) bool {
	if len(text) < 2 || text[0] != '{' {
		return false
	}
	if o.members == nil {
		o.members = make([]member, 0, usualMembers)
	}
	own, at := string(text), 1
	skip := func() byte {
		for ; at < len(text); at++ {
			if c := text[at]; c > ' ' || c != ' ' && c != '\t' && c != '\r' && c != '\n' {
				return c
			}
		}
		return 0
	}
	value := func() string {
		skip()
		size := fieldpath.ScalarLength(text[at:])
		if size == 0 {
			if first := fieldpath.FirstValue(text[at:]); valid(first) {
				size = len(first)
			}
		}
		at += size
		return own[at-size : at]
	}
	if skip() == '}' {
		return at == len(text)-1
	}
	for {
		var m member
		if m.name = value(); m.name == "" || m.name[0] != '"' || skip() != ':' {
			return false
		}
		at++
		if m.value = value(); m.value == "" {
			return false
		}
		if m.key = m.name[1 : len(m.name)-1]; strings.IndexByte(m.key, '\\') >= 0 {
			m.key = string(fieldpath.AppendUnquoted(nil, []byte(m.name)))
		}
		o.put(m)
		if c := skip(); c != ',' {
			return c == '}' && at == len(text)-1
		}
		at++
	}
}

// usualMembers is how many members an object has room for at first.
const usualMembers = 12

// place returns where the member with a key is, or -1.
func (o *object) place(key string) int {
	if o.places == nil {
		for i := range o.members {
			if o.members[i].key == key {
				return i
			}
		}
	} else if i, known := o.places[key]; known {
		return i
	}
	return -1
}

// put adds a member, or replaces the one with its key. It returns the member's place.
func (o *object) put(m member) int {
	if i := o.place(m.key); i >= 0 {
		o.members[i] = m
		return i
	}
	o.members = append(o.members, m)
	if len(o.members) > searchedMax {
		if o.places == nil {
			o.places = make(map[string]int, 2*searchedMax)
		}
		for i := len(o.places); i < len(o.members); i++ {
			o.places[o.members[i].key] = i
		}
	}
	return len(o.members) - 1
}

// set makes the object a copy of another.
func (o *object) set(other *object) {
	o.members, o.places = append(o.members[:0], other.members...), maps.Clone(other.places)
}

// text is the object as a line.
func (o *object) text() []byte {
	size := 2
	for i := range o.members {
		size += len(o.members[i].name) + len(o.members[i].value) + 2
	}
	return o.appendText(make([]byte, 0, size))
}

// appendText is text with a buffer, which must be empty.
func (o *object) appendText(out []byte) []byte {
	out = append(out, '{')
	for i := range o.members {
		if i > 0 {
			out = append(out, ',')
		}
		out = append(append(append(out, o.members[i].name...), ':'), o.members[i].value...)
	}
	return jsonl.ToSingleLine(append(out, '}'))
}

// decode returns the value of valid JSON. Numbers stay as they are written, so none is rounded.
func decode(text string) (value any) {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	_ = d.Decode(&value) // it is valid
	return value
}

// branch is a part of a merge of objects.
type branch struct {
	object
	changes   // since the last role that left no note
	role      string
	traced    bool   // its changes lead from the fork's document to it
	rewritten []bool // by place
}

// fork is the parts of a merge of objects, and what they tell of the document that the fork sent.
type fork struct {
	branches []branch
	noted    bool    // some part has a note
	known    changes // what is certain of the fork's document: from, sent and old values
	seen     changes // the old values of all branches; a program with output: replace may have made them
}

// forkOf reads the parts, and their notes where noter is not nil. If none has a note, no role has merged an answer into a document,
// and each field of each part counts as a change.
func forkOf(parts []stream.Record, noter stream.Noter) (*fork, error) {
	f := &fork{branches: make([]branch, len(parts))}
	notes, direct := make([][][]byte, len(parts)), make([]bool, len(parts))
	for i := range parts {
		o, err := objectOf(&parts[i])
		if err != nil {
			return nil, err
		}
		f.branches[i] = branch{object: o, role: parts[i].From}
		if noter != nil {
			notes[i], direct[i] = noter.Notes(i)
			f.noted = f.noted || notes[i] != nil
		}
	}
	if !f.noted {
		return f, nil
	}
	histories := make([][]changes, len(parts))
	for i := range parts {
		if histories[i] = history(notes[i], parts[i].Body); direct[i] && histories[i][0].from != 0 {
			f.known.from = histories[i][0].from
		}
	}
	if first := histories[0][0].from; !slices.ContainsFunc(histories, func(h []changes) bool { return h[0].from != first }) {
		f.known.from = first // what all branches began with is as good as what the fork sent
	}
	for i, h := range histories {
		b, fromFork := &f.branches[i], h[0].from != 0 && h[0].from == f.known.from
		b.changes, b.traced = h[len(h)-1], fromFork && len(h) == 1
		if b.rewritten = b.overwritten(len(b.members)); fromFork {
			f.known.learn(h[0])
		}
		if fromFork && h[0].sent != nil {
			f.known.sent = h[0].sent
		}
		for _, c := range h {
			f.seen.learn(c)
		}
	}
	return f, nil
}

// offer is a field as one branch has it.
type offer struct {
	*member
	by    *branch
	place int
}

// carried reports whether the field is certainly as the fork sent it.
func (o offer) carried() bool { return o.by.traced && !o.added() && !o.by.rewritten[o.place] }

// added reports whether the fork's document certainly has no such field.
func (o offer) added() bool { return o.by.traced && o.place >= o.by.fields }

// answered reports whether a role with output: merge has given the field this value.
func (o offer) answered() bool {
	return o.by.from != 0 && (o.place >= o.by.fields || o.by.rewritten[o.place])
}

// differ reports whether the offers have several values.
func differ(offers []offer) bool {
	return slices.ContainsFunc(offers, func(o offer) bool { return o.value != offers[0].value && plain(o.value) != plain(offers[0].value) })
}

// merge returns the object with what the branches have changed. Its fields are in the order in which they came first, but those of
// first come before all others. conflict: two different changes of a field are an error.
func (f *fork) merge(first []member, conflict bool) (object, error) {
	var merged object
	for _, m := range first {
		merged.put(m)
	}
	offers := make([][]offer, len(first))
	for i := range f.branches {
		b := &f.branches[i]
		for place := range b.members {
			m := &b.members[place]
			at := merged.put(*m)
			if at == len(offers) {
				offers = append(offers, nil)
			}
			offers[at] = append(offers[at], offer{m, b, place})
		}
	}
	for at, all := range offers {
		if !slices.ContainsFunc(all, func(o offer) bool { return o.value != all[0].value }) {
			continue
		}
		changed, err := f.changed(all)
		for i := 1; conflict && err == nil && i < len(changed); i++ {
			if a, b := changed[i-1], changed[i]; a.value != b.value && !reflect.DeepEqual(decode(a.value), decode(b.value)) {
				err = fmt.Errorf("roles %s and %s gave two values of %s: %.80s and %.80s", a.by.role, b.by.role, b.name, a.value, b.value)
			}
		}
		if err != nil {
			return merged, err
		}
		merged.members[at] = *changed[len(changed)-1].member
	}
	return merged, nil
}

// changed returns the offers of a field that differ from what the fork sent. If none does, it returns one of the others.
func (f *fork) changed(all []offer) ([]offer, error) {
	var stale func(offer) bool
	carrier := slices.IndexFunc(all, offer.carried)
	old, known := f.known.old[all[0].nameSum()]
	switch {
	case carrier >= 0:
		sent := plain(all[carrier].value)
		stale = func(o offer) bool { return o.carried() || plain(o.value) == sent }
	case !f.noted, slices.ContainsFunc(all, offer.added):
		return all, nil
	case f.known.sent != nil:
		stale = func(o offer) bool { return slices.Contains(f.known.sent, o.sum()) }
	case f.traced() != nil && !slices.ContainsFunc(all, func(o offer) bool { return o.by.traced }): // the fork sent no such field
		return all, nil
	case known:
		stale = func(o offer) bool { return o.valueSum() == old }
	default:
		old, known = f.seen.old[all[0].nameSum()]
		stale = func(o offer) bool { return known && o.valueSum() == old }
		if rest := slices.DeleteFunc(slices.Clone(all), stale); differ(rest) && !rest[len(rest)-1].answered() {
			return nil, fmt.Errorf("the branches gave several values of %s, and nothing tells whether that of role %s is a change: "+
				"let the fork lead to the merge too", all[0].name, rest[len(rest)-1].by.role)
		}
	}
	if changed := slices.DeleteFunc(slices.Clone(all), stale); len(changed) > 0 {
		return changed, nil
	}
	last := len(all) - 1
	for last > 0 && all[last].carried() { // another spelling is a change too, if there is no other
		last--
	}
	return all[last : last+1], nil
}

// traced returns a branch whose changes lead from the fork's document to it; nil: there is none.
func (f *fork) traced() *branch {
	if i := slices.IndexFunc(f.branches, func(b branch) bool { return b.traced }); i >= 0 {
		return &f.branches[i]
	}
	return nil
}

// mergeWithin is merge for a fork within a branch of another one. It also returns the changes since this fork.
func (f *fork) mergeWithin(conflict bool) (object, changes, error) {
	b := f.traced()
	if b == nil {
		merged, err := f.merge(nil, conflict)
		return merged, changes{old: f.seen.old}, err
	}
	sent := b.members[:min(b.fields, len(b.members))]
	merged, err := f.merge(sent, conflict)
	c := changesOf(sent, merged.members)
	f.known.learn(c)
	return merged, changes{
		from: b.from, fields: len(sent), written: append(c.written, b.written...), old: f.known.old, sent: f.known.sent,
	}, err
}
