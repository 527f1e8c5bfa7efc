package runner

import (
	"weir/consensus"
	"weir/node/api"
	"weir/stream"
)

// fileCounts corrects the number of files that a tap reports for a partition. Status adds up the counts of all nodes,
// so a file that is open when its partition moves to another node would otherwise be counted twice.
//
// A read is one period in which a node reads the partition under one claim. Files are counted by how they were read:
// as New, as Resumed from an earlier position, or from the start again because they were Replaced.
type fileCounts struct {
	lastClaim consensus.Claim // the claim of the last read on this node
	lastDone  bool            // whether that read reached the end
	openFiles stream.Input    // counts the files that were open when that read stopped
	recounted api.Files       // counts the files that later reads have counted again, to be subtracted
}

// observeClaim is called with the partition's current claim. If c is newer than this node's last claim and continues the
// same generation, its reader counts the open files again, so they are added to recounted. The exception is a partition
// that was read to its end, and is recorded as done in the Raft log: nobody opens its files again.
func (f *fileCounts) observeClaim(c consensus.Claim) {
	if c.Gen == f.lastClaim.Gen && c.Number > f.lastClaim.Number && !(f.lastDone && c.Done) {
		f.recounted = f.recounted.Plus(api.Files{New: f.openFiles.New, Resumed: f.openFiles.Resumed, Replaced: f.openFiles.Replaced})
		f.openFiles = stream.Input{}
	}
}

// corrected returns the file counts for status, given the tap's own counts.
func (f *fileCounts) corrected(in stream.Input) api.Files {
	files := api.Files{New: max(0, in.New-f.recounted.New), Resumed: max(0, in.Resumed-f.recounted.Resumed), Replaced: max(0, in.Replaced-f.recounted.Replaced)}
	files.Passed = max(0, in.Files-files.Read()) // Passed means passed over: present, but not read.
	return files
}
