package check

import "time"

// ownerRules checks that one node of a whole role gets all records of a key.
// Otherwise a program that counts keys would print two counts of one key.
type ownerRules struct {
	c      *check
	owners map[keyAt]string // names of nodes
}

// keyAt is a key at a whole role.
type keyAt struct {
	role string
	key  uint64
}

func newOwnerRules(c *check) *ownerRules { return &ownerRules{c: c, owners: make(map[keyAt]string)} }

func (r *ownerRules) see(e *Event) {
	if e.Kind != EventSunk || !r.c.x.Whole[e.Text] || r.c.x.Keys == 0 {
		return
	}
	key, node := keyAt{e.Text, KeyOf(e.Record, r.c.x.Keys)}, NameOf(e.Node)
	if r.owners[key] == "" {
		r.owners[key] = node
	}
	if owner := r.owners[key]; owner != node {
		r.c.violated("I18", e.At, aboutRecord(e.Record), "%s has record %s of key %d, and %s has other records of that key",
			e.Node, recordName(e.Record), key.key, owner)
	}
}

func (r *ownerRules) end(time.Duration) {}
