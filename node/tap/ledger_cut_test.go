package tap

import "testing"

// A ledger that is cut short forgets its oldest entries. That must not make an older file count as read.
func TestCutLedgerCoversNoUnreadFile(t *testing.T) {
	unread := found{stamp: stamp{key: 1, changed: 10, id: 1}, regular: true}
	p := &pass{ledger: ledger{files: make(map[uint64]entry)}, open: []found{unread}, todo: []task{{found: unread}}}
	for key := uint64(2); key < 10; key++ {
		p.ledger.files[key] = entry{stamp: stamp{key: key, changed: int64(100 + key), id: 1}}
	}
	encoded, err := p.Ledger(t.Context(), nil, false)
	if err != nil {
		t.Fatal(err)
	}
	if l, err := parseLedger(encoded[:len(encoded)/2]); err != nil || l.covers(unread.stamp) || !l.covers(stamp{key: 99, changed: 9}) {
		t.Errorf("the floor is %d, %v; want it just below the unread file", l.floor, err)
	}
}
