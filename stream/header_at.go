package stream

import "weir/stream/wire"

// HeaderAt is the header of a block whose lines follow each other in the input. It says where the first of them is: its number, from 1,
// and, after a blank, the name of the file if there is one. Built-in steps name a line that fails by it. Where they drop or add lines,
// they put a list of the other lines' numbers behind the first.
//
// No handler or sink finds it among the headers of a record, since one that changes the lines would hand on wrong numbers. A handler
// that wants it calls [Batch.At].
const HeaderAt = wire.HeaderAt

// At returns the HeaderAt of record i; "": it has none. Nor has a record that came on a keyed edge, since a key takes blocks apart.
func (b *Batch) At(i int) string {
	if e := b.emitters[i]; !e.keyed {
		return e.at
	}
	return ""
}
