package read

import (
	"sync"

	"weir/internal/connector/text"
	"weir/stream"
)

// departureTracker wraps the reader of a followTap, and records the files that have departed, that is, have been rotated
// away from the followed path. If the user later widens the tap to a pattern that matches those files, they are then
// not read again.
//
// The tap's read history is normally stored when a generation ends, but this generation lasts across rotations. The
// tracker therefore attaches an updated history to a checkpoint whenever the last line of a file has been acked.
type departureTracker struct {
	stream.Reader

	mu      sync.Mutex         // protects the fields below
	offsets offsetStore        // the read history of a following tap
	pending []pendingDeparture // finished files whose last lines are not acked yet, oldest first
	unsaved bool               // offsets has changes that the cluster has not stored
}

// pendingDeparture is a file that the follower has finished reading.
type pendingDeparture struct {
	departedFile
	endOffset int64 // the filePosition.partitionOffset at which the file ends
}

// followerOf returns the follower from which a followTap's reader gets its text.
func followerOf(r stream.Reader) *follower {
	if gapReader, ok := r.(*initialGapReader); ok {
		r = gapReader.Reader
	}
	return r.(*text.Reader).Source().(*follower)
}

// trackDepartures wraps the result of opening a followTap in a departureTracker.
func (t incrementalFollowTap) trackDepartures(lines stream.Reader, err error) (stream.Reader, error) {
	if err != nil {
		return nil, err
	}
	r := &departureTracker{Reader: lines, offsets: t.offsets.clone()}
	r.offsets.format = formatFileAcked // selects the encoding for a single file whose offset is acked
	followerOf(lines).onFileDone = func(offset fileOffset) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.pending = append(r.pending, pendingDeparture{offset.asDeparted(hashPath(t.path)), offset.partitionOffset})
	}
	return r, nil
}

// Acked implements stream.AckedReader.
func (r *departureTracker) Acked(position stream.Position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	acked, err := decodeFileOffset(string(position))
	for err == nil && len(r.pending) > 0 && r.pending[0].endOffset <= acked.partitionOffset {
		r.offsets.addDeparted(r.pending[0].departedFile)
		r.offsets.entries[keySingleFile] = string(acked.appendTo(nil))
		r.pending = r.pending[1:]
		r.unsaved = true
	}
}

// Interim returns a read history to store with the next checkpoint, or nil if no file has departed since the last call.
// See connector.ReaderCapabilities.
func (r *departureTracker) Interim() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.unsaved {
		return nil
	}
	r.unsaved = false
	return r.offsets.encode()
}
