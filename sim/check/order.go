package check

import "cmp"

// KeyOf returns the key of a record, where records have so many.
func KeyOf(number, keys uint64) uint64 { return number & (1<<RecordBits - 1) % keys }

// orderRules checks that the records of a key, and those of a role that keeps order, come in the order in which the tap read them.
// A record may come again at any time. What counts is when it was written first. What a live tap read
// before its last start has no place among what it reads now. A role that keeps order does so within each generation.
// A dead letter takes the turn of its record there. If the ack is lost, a later attempt may succeed, and comes late as a replay does.
// On a keyed edge that is allowed only on another node: a node remembers the letters that it has made, also after a restart.
type orderRules struct {
	c       *check
	written map[placeInOrder]bool
	dead    map[uint64]*Event // the first dead letter of a record
	late    map[uint64]bool   // records that a replay has brought, or that another node got after their letter
	newest  map[sequence]placeInOrder
	begun   map[uint64]uint64 // by partition: the first record since the last start of a live tap
}

// placeInOrder is a record, and the number of the path that it came by.
type placeInOrder struct{ record, leaf uint64 }

// sequence is records that a sink must get in their order: those of one key that come by one path, or all of a generation where the sink
// keeps the order of the tap.
type sequence struct {
	partition, key, leaf uint64
	role                 string
	gen                  uint64
}

func newOrderRules(c *check) *orderRules {
	return &orderRules{
		c: c, written: make(map[placeInOrder]bool), newest: make(map[sequence]placeInOrder), begun: make(map[uint64]uint64),
		dead: make(map[uint64]*Event), late: make(map[uint64]bool),
	}
}

func (r *orderRules) see(e *Event) {
	if e.Kind == EventOpened && r.c.x.Live[TapOf(e.Text)] {
		r.begun[e.Record>>RecordBits] = e.Record
	}
	letter := r.dead[e.Record]
	if e.Kind == EventLetter && letter == nil {
		r.dead[e.Record] = e
	}
	if e.Kind == EventReplayed || e.Kind == EventHandled && letter != nil && e.Text == letter.Text && e.Node != letter.Node {
		r.late[e.Record] = true
	}
	ranks, ordered := r.c.x.Ordered[e.Text]
	this := placeInOrder{e.Record, e.Leaf}
	if e.Kind == EventSalvaged { // It was written before its node died.
		r.written[this] = true
	}
	if counts := e.Kind == EventSunk && (ordered || r.c.x.Keys > 0) || e.Kind == EventHandled && ordered; !counts || r.written[this] {
		return
	}
	r.written[this] = true
	if r.late[e.Record] || ordered && letter != nil || !ordered && e.Record < r.begun[e.Record>>RecordBits] {
		return
	}
	of, rule, what := sequence{partition: e.Record >> RecordBits}, "I17", "which has the same key"
	if ordered {
		of.role, of.gen = e.Text, e.M
		rule, what = "I19", "which comes later"
	} else {
		of.key, of.leaf = KeyOf(e.Record, r.c.x.Keys), e.Leaf
	}
	r.c.checks[rule]++
	newest, some := r.newest[of]
	if some && cmp.Or(cmp.Compare(this.record, newest.record), cmp.Compare(ranks[this.leaf], ranks[newest.leaf])) < 0 {
		r.c.violated(rule, e.At, aboutRecord(e.Record), "%s gets record %s after record %s, %s",
			e.Node, recordName(e.Record), recordName(newest.record), what)
		return
	}
	r.newest[of] = this
}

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
	r.c.checks["I18"]++
	key, node := keyAt{e.Text, KeyOf(e.Record, r.c.x.Keys)}, NameOf(e.Node)
	if r.owners[key] == "" {
		r.owners[key] = node
	}
	if owner := r.owners[key]; owner != node {
		r.c.violated("I18", e.At, aboutRecord(e.Record), "%s has record %s of key %d, and %s has other records of that key",
			e.Node, recordName(e.Record), key.key, owner)
	}
}
