package topology

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
)

// A keyed edge sends all records with the same key to the same node of its target role, much like a Kafka
// partitioner. The hash of a record's key selects one of 256 slots (hash buckets), and each slot is owned by one of
// the role's nodes.
//
// Two kinds of role need related records on one node, so the edges into them are keyed implicitly. A merge joins the
// outputs that the branches of a fork have made from one record. An ordered role handles records in their source order.

// Slots is the number of hash buckets for keys. A block of lines is split into one block for each slot, so more slots
// would make those blocks too small. With fewer slots, a role with many nodes would have only a few for each node, and
// some nodes would own twice as many as others.
const Slots = 256

// FieldMax is the highest field number that can be used as a key.
const FieldMax = 10_000

// KeyKind selects which part of a record is its key.
type KeyKind string

// The kinds of key.
const (
	KeyField  KeyKind = "field"  // a delimited field of the line
	KeyJSON   KeyKind = "json"   // a member of the JSON value in the line
	KeyHeader KeyKind = "header" // a header of the record
	KeyLine   KeyKind = "line"   // the entire line
	KeyRecord KeyKind = "record" // the record's ID
	KeyFork   KeyKind = "fork"   // the ID that the record had at the fork; implicit on edges into a merge
	KeyAll    KeyKind = "order"  // one key for all records, so that they reach one node; implicit on edges into an ordered role
)

// Key describes how to extract the routing key from a record.
type Key struct {
	Kind  KeyKind `json:"kind"`
	Name  string  `json:"name,omitempty"`  // a header name, or the path of a JSON member such as user.id
	Field int     `json:"field,omitempty"` // field number, starting at 1
	Sep   string  `json:"sep,omitempty"`   // field separator; "" splits at whitespace, like awk
	Whole bool    `json:"whole,omitempty"` // each record is a file, so the key applies to the entire record and not to each line
}

// OfLines reports whether the key is per line, so that each line of a record is routed separately.
func (k *Key) OfLines() bool {
	return !k.Whole && (k.Kind == KeyField || k.Kind == KeyJSON || k.Kind == KeyLine)
}

// ParseKey parses a key specification: "field:2", "json:user.id", "header:x" or "line".
func ParseKey(text string) (Key, error) {
	kind, rest, _ := strings.Cut(text, ":")
	k := Key{Kind: KeyKind(kind), Name: rest}
	switch k.Kind {
	case KeyField:
		n, err := strconv.Atoi(rest)
		if err != nil || n < 1 || n > FieldMax {
			return Key{}, fmt.Errorf("the key %q needs a field number from 1 to %d: write field:2 for the second", text, FieldMax)
		}
		return Key{Kind: KeyField, Field: n}, nil
	case KeyJSON:
		if rest == "" || strings.HasSuffix("."+rest, ".*") && !strings.HasSuffix(rest, `\.*`) { // wildcards are not supported in a path
			return Key{}, fmt.Errorf("the key %q needs the path of a JSON field: write json:id, or json:user.id for a nested field", text)
		}
		if fieldpath.Parse(rest).IsLikelyTypo() {
			return Key{}, fmt.Errorf(`the key %q has an empty name, or a quote or bracket that is not closed: write json:a.b, or json:."a name"`, text)
		}
		return k, nil
	case KeyHeader:
		if rest == "" {
			return Key{}, fmt.Errorf("the key %q needs a header name: write header:NAME", text)
		}
		return k, nil
	case KeyLine:
		if text == string(KeyLine) {
			return k, nil
		}
	}
	return Key{}, fmt.Errorf("%q is not a valid key: write field:2, json:user.id, header:NAME or line", text)
}

// IsForAssembly reports whether the key is the implicit key of an edge into an assembling role. Such a role, a merge or an
// ordered role, must receive all records that belong together on one node.
func (k Key) IsForAssembly() bool { return k.Kind == KeyFork || k.Kind == KeyAll }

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

// EdgeKey assigns a routing key to an edge.
type EdgeKey struct {
	Edge
	Key Key `json:"key"`
}

// Key returns the routing key of an edge, or false if the edge is not keyed. An edge into a merge or an ordered
// role has an implicit key, which brings the records that belong together to one node.
func (p Pipeline) Key(e Edge) (Key, bool) {
	to, _ := p.Role(e.To)
	if key, ok := to.Assembly.implicitKey(); ok {
		return key, true
	}
	i := slices.IndexFunc(p.Keys, func(k EdgeKey) bool { return k.Edge == e })
	if i < 0 {
		return Key{}, false
	}
	return p.Keys[i].Key, true
}

// implicitKey returns the key that a merge or an ordered role implies for its inbound edges, or false for any other
// role.
func (g Assembly) implicitKey() (Key, bool) {
	switch g {
	case AssemblyParts: // a merge
		return Key{Kind: KeyFork}, true
	case AssemblyOrder: // an ordered role
		return Key{Kind: KeyAll}, true
	}
	return Key{}, false
}

// Owners maps each slot of a role to the node that owns it. The entries are empty if no node serves the role.
type Owners [Slots]NodeID

// OwnersOf assigns each slot of a role to a node of the roster by rendezvous hashing. When a node joins, only the
// slots that it takes over move. When a node leaves, its slots are spread over the remaining nodes. All keyed edges
// into a role use the same owners, so records with the same key meet on one node.
func (p Pipeline) OwnersOf(role string, roster []Node) *Owners {
	seed := hashString(p.Name + "\x00" + role)
	owners, bestScore := new(Owners), [Slots]uint64{}
	for _, n := range roster {
		if !p.ServedBy(n, role) {
			continue
		}
		nodeSeed := mix64(seed + hashString(string(n.ID)))
		for slot := range owners {
			score := mix64(nodeSeed + uint64(slot))
			if owners[slot] == "" || score > bestScore[slot] || score == bestScore[slot] && n.ID < owners[slot] {
				owners[slot], bestScore[slot] = n.ID, score
			}
		}
	}
	return owners
}

// Route holds the settings that a sender needs to deliver the records of one edge: the key and the slot owners, the
// sequence path configuration, the drop policy and the compression mode.
type Route struct {
	Key          Key
	Owners       *Owners      // nil if the edge is not keyed
	SequencePath SequencePath // the sequence paths that downstream merges and ordered roles need
	Lossy        Lossy        // the drop policy; "" if the edge is not lossy

	Compress Compression

	// Pinned is set if slots must stay with their owner even if that node is unhealthy, as those of a whole-input role do.
	Pinned bool

	// ByID applies if the upstream role has "send: split", which sends each record over just one of its edges. If ByID is
	// set, a hash of the record's ID chooses that edge, so that a redelivered record takes the same edge again.
	ByID bool
}

// validateKeys checks that each key belongs to an edge of the graph. The edge's upstream role must not have
// "send: split", which sends each record over just one of its edges.
func (p Pipeline) validateKeys(problems *Problems, index *Index) {
	for _, k := range p.Keys {
		from, _ := p.Role(k.From)
		switch {
		case !index.Has(k.Edge):
			problems.add(k.From, "the graph has no edge %s, which has a key", k.Edge)
		case from.Send == SendSplit:
			problems.add(k.From, "role %s has send: split, and the edge %s has a key: a record cannot choose its edge and its node", k.From, k.Edge)
		}
	}
}
