package taps

import (
	"weir/consensus/state"
	"weir/node/api"
	"weir/stream"
)

// fileCountCorrector corrects the number of files that a tap reports for a partition. `weir status` adds up the counts of
// all nodes, so a file that is open when its partition moves to another node would otherwise be counted twice.
//
// Both stream.Input and api.Files hold numbers of files, by how they were read: as New, as Resumed from an earlier
// position, or from the start again because they were Replaced.
type fileCountCorrector struct {
	lastClaim state.Claim  // the claim under which this node last read the partition
	lastDone  bool         // whether it then reached the end
	openFiles stream.Input // how many files were open when it stopped reading
	recounted api.Files    // how many files were counted again under later claims, and must be subtracted
}

// observeClaim is called with the partition's current claim. If c is newer than this node's last claim and continues the
// same generation, the node that holds c reopens the files that were open here, and counts them too. They are therefore
// added to recounted. The exception is a partition that was read to its end, and is recorded as done in the Raft log:
// nobody opens its files again.
func (f *fileCountCorrector) observeClaim(c state.Claim) {
	if c.Gen == f.lastClaim.Gen && c.Number > f.lastClaim.Number && !(f.lastDone && c.Done) {
		f.recounted = f.recounted.Plus(api.Files{New: f.openFiles.New, Resumed: f.openFiles.Resumed, Replaced: f.openFiles.Replaced})
		f.openFiles = stream.Input{}
	}
}

// correctedCounts returns the file counts that this node reports, given the tap's own counts.
func (f *fileCountCorrector) correctedCounts(raw stream.Input) api.Files {
	files := api.Files{New: max(0, raw.New-f.recounted.New), Resumed: max(0, raw.Resumed-f.recounted.Resumed), Replaced: max(0, raw.Replaced-f.recounted.Replaced)}
	// Passed counts the skipped files: all that the partition has, minus those that were read.
	files.Passed = max(0, raw.Files-files.Read())
	return files
}
