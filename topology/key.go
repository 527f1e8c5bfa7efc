package topology

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
)

// Keyed edges. One node of the role behind such an edge gets all records of a key. A hash of the key gives the record one of
// 256 slots, and each slot has an owner among the nodes of the role.

// Slots is how many slots there are. With more, a block of lines would leave in too many small parts. With fewer, some nodes
// of a large role would have twice the slots of others.
const Slots = 256

// FieldMax is the highest number of a field that is a key.
const FieldMax = 10_000

// KeyKind says what of a record is its key.
type KeyKind string

// The kinds of key.
const (
	KeyField  KeyKind = "field"  // a field of the line
	KeyJSON   KeyKind = "json"   // a member of the JSON value in the line
	KeyHeader KeyKind = "header" // a header of the record
	KeyLine   KeyKind = "line"   // the whole line
	KeyRecord KeyKind = "record" // the record's ID
	KeyFork   KeyKind = "fork"   // the fork that the record is a part of, before a role with GatherParts
	KeyAll    KeyKind = "order"  // the same for all records, before a role with GatherOrder
)

// Key says how to find the key of a record.
type Key struct {
	Kind  KeyKind `json:"kind"`
	Name  string  `json:"name,omitempty"`  // of a header, or the path of a JSON member: user.id
	Field int     `json:"field,omitempty"` // from 1
	Sep   string  `json:"sep,omitempty"`   // between fields; "" = blanks, as awk has it
	Whole bool    `json:"whole,omitempty"` // records are whole files: each has one key, not one for each line
}

// OfLines reports whether each line of a record has a key of its own.
func (k *Key) OfLines() bool {
	return !k.Whole && (k.Kind == KeyField || k.Kind == KeyJSON || k.Kind == KeyLine)
}

// ParseKey reads field:2, json:user.id, header:x or line.
func ParseKey(text string) (Key, error) {
	kind, rest, _ := strings.Cut(text, ":")
	k := Key{Kind: KeyKind(kind), Name: rest}
	switch k.Kind {
	case KeyField:
		n, err := strconv.Atoi(rest)
		if err != nil || n < 1 || n > FieldMax {
			return Key{}, fmt.Errorf("the key %q has no number of a field from 1 to %d: write field:2 for the second", text, FieldMax)
		}
		return Key{Kind: KeyField, Field: n}, nil
	case KeyJSON:
		if rest == "" || strings.HasSuffix("."+rest, ".*") && !strings.HasSuffix(rest, `\.*`) { // a path has no wildcards
			return Key{}, fmt.Errorf("the key %q has no path of a JSON member: write json:id, or json:user.id for one within another", text)
		}
		if fieldpath.Parse(rest).IsLikelyTypo() {
			return Key{}, fmt.Errorf(`the key %q has an empty name, or a quote or bracket that is not closed: write json:a.b, or json:."a name"`, text)
		}
		return k, nil
	case KeyHeader:
		if rest == "" {
			return Key{}, fmt.Errorf("the key %q has no name of a header: write header:NAME", text)
		}
		return k, nil
	case KeyLine:
		if text == string(KeyLine) {
			return k, nil
		}
	}
	return Key{}, fmt.Errorf("%q is no key: write field:2, json:user.id, header:NAME or line", text)
}

// Gathers reports whether the edge leads to a role that gathers.
func (k Key) Gathers() bool { return k.Kind == KeyFork || k.Kind == KeyAll }

func (k Key) String() string {
	switch {
	case k.Kind == KeyField && k.Sep != "":
		return fmt.Sprintf("field:%d sep:%q", k.Field, k.Sep)
	case k.Kind == KeyField:
		return fmt.Sprintf("field:%d", k.Field)
	case k.Name != "":
		return string(k.Kind) + ":" + k.Name
	}
	return string(k.Kind)
}

// EdgeKey is the key of an edge.
type EdgeKey struct {
	Edge
	Key Key `json:"key"`
}

// Key returns the key of an edge; false where it has none. What a role gathers comes to one node by a key of its own.
func (p Pipeline) Key(e Edge) (Key, bool) {
	to, _ := p.Role(e.To)
	if key, ok := to.Gather.key(); ok {
		return key, true
	}
	i := slices.IndexFunc(p.Keys, func(k EdgeKey) bool { return k.Edge == e })
	if i < 0 {
		return Key{}, false
	}
	return p.Keys[i].Key, true
}

// key returns the key of the edges to a role that gathers.
func (g Gather) key() (Key, bool) {
	switch g {
	case GatherParts:
		return Key{Kind: KeyFork}, true
	case GatherOrder:
		return Key{Kind: KeyAll}, true
	}
	return Key{}, false
}

// Owners is the node that owns each slot of a role; "" where no node serves the role.
type Owners [Slots]NodeID

// OwnersOf gives each slot of a role to a node by rendezvous hashing. So a node that comes takes only slots that it owns from
// then on, and the slots of a node that goes are spread over the others. All keyed edges to a role have the same owners: records
// of one key meet there.
func (p Pipeline) OwnersOf(role string, roster []Node) *Owners {
	seed := hashString(p.Name + "\x00" + role)
	owners, best := new(Owners), [Slots]uint64{}
	for _, n := range roster {
		if !p.ServedBy(n, role) {
			continue
		}
		node := mix(seed + hashString(string(n.ID)))
		for slot := range owners {
			score := mix(node + uint64(slot))
			if owners[slot] == "" || score > best[slot] || score == best[slot] && n.ID < owners[slot] {
				owners[slot], best[slot] = n.ID, score
			}
		}
	}
	return owners
}

// Route says where the records of an edge go, if the edge has a key, whether they have a trail, and which the edge drops.
type Route struct {
	Key    Key
	Owners *Owners // nil: the edge has no key
	Trail  Trail
	Lossy  Lossy

	Compress Compression

	// Pinned says that the owners cannot move away from a sick node.
	Pinned bool

	// ByID says that the edge is one of a split, and that a record's ID chooses among them.
	ByID bool
}

// checkKeys checks that each key belongs to an edge, and that the role before it sends to all of its edges.
func (p Pipeline) checkKeys(ps *Problems, x *Index) {
	for _, k := range p.Keys {
		from, _ := p.Role(k.From)
		switch {
		case !x.Has(k.Edge):
			ps.add(k.From, "the graph has no edge %s, which has a key", k.Edge)
		case from.Send == SendSplit:
			ps.add(k.From, "role %s has send: split, and the edge %s has a key: a record cannot choose its edge and its node", k.From, k.Edge)
		}
	}
}
