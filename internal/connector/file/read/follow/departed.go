package follow

import (
	"sync"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
	"weir/stream"
)

// departureTracker wraps the reader of a tap that follows one log file. It keeps a list of the files that have departed,
// that is, have been rotated away from the followed path. If the user later widens the tap to a pattern that matches
// those files, the list keeps them from being read again.
//
// The list is part of the tap's read history, which is normally stored only when a generation ends. A follower stays
// in one generation across rotations, however. So whenever the last line of a departed file has been acked, the tracker
// offers the updated history through Interim, and it is stored with the next checkpoint.
type departureTracker struct {
	stream.Reader

	mu      sync.Mutex         // protects the fields below
	offsets OffsetStore        // the read history of a following tap
	pending []pendingDeparture // finished files whose last lines are not acked yet, oldest first
	unsaved bool               // offsets has changes that the cluster has not stored
}

// pendingDeparture is a file that the follower has finished reading.
type pendingDeparture struct {
	filepos.Departed
	endOffset int64 // where the file ends, in bytes counted across all files that the partition has read
}

// followerOf returns the follower from which a followTap's reader gets its text.
func followerOf(r stream.Reader) *follower {
	// An initialGapReader is a wrapper that reports one position without a record before the first record.
	if gapReader, ok := r.(*initialGapReader); ok {
		r = gapReader.Reader
	}
	return r.(*text.Reader).Source().(*follower)
}

// trackDepartures wraps the newly opened reader of t in a departureTracker. It takes both results of the call that
// opened the reader, and passes on any error.
func (t incrementalFollowTap) trackDepartures(lineReader stream.Reader, err error) (stream.Reader, error) {
	if err != nil {
		return nil, err
	}
	r := &departureTracker{Reader: lineReader, offsets: t.offsets.clone()}
	// Encode the history in the format for a tap that follows a single path, and whose stored offset has been acked.
	r.offsets.format = FormatFileAcked
	followerOf(lineReader).onFileDone = func(offset FileOffset) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.pending = append(r.pending, pendingDeparture{offset.AsDeparted(filepos.HashPath(t.path)), offset.PartitionOffset})
	}
	return r, nil
}

// Acked implements stream.AckedReader. It moves the pending files that end at or before position into the read history.
func (r *departureTracker) Acked(position stream.Position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	acked, err := decodeFileOffset(string(position))
	for err == nil && len(r.pending) > 0 && r.pending[0].endOffset <= acked.PartitionOffset {
		r.offsets.AddDeparted(r.pending[0].Departed)
		// Also update the acked offset, which the history of a single followed path stores under a fixed key.
		r.offsets.Put(keySingleFile, acked)
		r.pending = r.pending[1:]
		r.unsaved = true
	}
}

// Interim returns the read history so far, for the runner to store with the next checkpoint while the generation is
// still open. It returns nil if no file has departed since the last call.
func (r *departureTracker) Interim() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.unsaved {
		return nil
	}
	r.unsaved = false
	return r.offsets.encode()
}
