package read

import (
	"encoding/binary"
	"maps"
	"slices"
	"strconv"
	"time"

	"weir/internal/base/varint"
	"weir/internal/brokermsg"
	"weir/internal/connector/text"
)

// A window waits for each file of a followed glob, also for one that has sent nothing yet. So the book lists the files, and the ledger
// brings that list to all nodes. A record has the list's version as brokermsg.HeaderFiles, which reveals a ledger that lags.

// keyList is the key of the list: its version as a uvarint, and each name after its length.
const keyList = "\x00f"

// FollowedFiles returns the list of files in the ledger of a followed glob, by their names in brokermsg.HeaderFile. Version 0 means that
// the ledger has no list.
func FollowedFiles(ledger []byte) (version uint64, names []string) {
	f := varint.Reader{Rest: []byte(parseBook(ledger).entries[keyList])}
	version = f.Uvarint()
	for len(f.Rest) > 0 {
		names = append(names, string(f.Bytes()))
	}
	return version, names
}

// fileList is the state of a tailSet's list.
type fileList struct {
	version uint64
	header  []byte // the version in decimal; nil: no list is kept
	current bool   // No tail has come or gone since.
}

// announce has the next record bring a changed list to the book. The clock keeps versions rising when a crash has lost some.
func (set *tailSet) announce() {
	cfg := set.tails.tap.cfg
	if set.files.current || !text.ListsFiles(cfg) {
		return
	}
	version := max(set.files.version+1, uint64(time.Now().UnixMilli()))
	set.files = fileList{version: version, header: strconv.AppendUint(nil, version, 10), current: true}
	list := binary.AppendUvarint(nil, version)
	for _, path := range slices.Sorted(maps.Keys(set.byPath)) {
		list = varint.AppendBytes(list, text.OriginHeader(cfg.Origin, path, 0)[brokermsg.HeaderFile])
	}
	set.tails.changes.add(keyList, list)
}
