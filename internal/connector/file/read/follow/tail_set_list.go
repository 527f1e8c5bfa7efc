package follow

import (
	"encoding/binary"
	"maps"
	"slices"
	"strconv"
	"time"

	"weir/internal/base/varint"
	"weir/internal/connector/text"
	"weir/internal/record/brokermsg"
)

// A followed glob is a tap that tails all files that match a pattern. A windowed aggregate downstream closes a time
// window only when every one of those files has passed the window's end, even a file that has produced no record yet.
// It therefore needs the list of followed files.
//
// The tap keeps that list in its offset store, a key-value map that otherwise holds the read offset of each file. The
// encoded map serves as the tap's read history, so the Raft log brings the list to all nodes. Each record carries the
// list's version in the header brokermsg.HeaderFiles, so a node can tell when its copy is out of date.

// keyFileList is the key of the list in the offset store. The value is the version as a uvarint, followed by the
// length-prefixed names.
const keyFileList = "\x00f"

// FollowedFiles returns the list of files in the read history of a followed glob, under the names that their records
// carry in the header brokermsg.HeaderFile. Version 0 means that the history has no list.
func FollowedFiles(history []byte) (version uint64, names []string) {
	r := varint.Reader{Rest: []byte(decodeOffsetStore(history).entries[keyFileList])}
	version = r.Uvarint()
	for len(r.Rest) > 0 {
		names = append(names, string(r.Bytes()))
	}
	return version, names
}

// fileListState describes the list that a tailSet has last stored. A tailSet manages the files of a followed glob.
type fileListState struct {
	version  uint64
	header   []byte // the value of brokermsg.HeaderFiles, which is the version in decimal; nil if no list is kept
	upToDate bool   // no path has been added or removed since the list was stored
}

// publishFileList queues a new version of the list for the offset store, if the followed files have changed. The next
// record carries the queued change, which is applied to the store when that record is acked. A crash can therefore
// lose a version that records have already announced. Versions are based on the clock, so that they rise even then.
func (set *tailSet) publishFileList() {
	cfg := set.reader.tap.cfg
	// ListsFiles is true if a windowed aggregate downstream needs the list.
	if set.fileList.upToDate || !text.ListsFiles(cfg) {
		return
	}
	version := max(set.fileList.version+1, uint64(time.Now().UnixMilli()))
	set.fileList = fileListState{version: version, header: strconv.AppendUint(nil, version, 10), upToDate: true}
	list := binary.AppendUvarint(nil, version)
	for _, path := range slices.Sorted(maps.Keys(set.byPath)) {
		// The name must be the one that the file's records carry, so build the headers of a record at offset 0 of this file.
		list = varint.AppendBytes(list, text.OriginHeader(cfg.Origin, path, 0)[brokermsg.HeaderFile])
	}
	set.reader.changes.add(keyFileList, list)
}
