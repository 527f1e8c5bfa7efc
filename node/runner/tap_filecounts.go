package runner

import (
	"weir/consensus"
	"weir/node/api"
	"weir/stream"
)

// fileCounts corrects the number of files that a tap reports for a partition. Status adds up the counts of all nodes,
// so a file that is open when its partition moves to another node would otherwise be counted twice.
type fileCounts struct {
	lastClaim consensus.Claim // the claim of the last read on this node
	lastDone  bool            // whether that read reached the end
	openFiles stream.Input    // the files that were open when it stopped
	recounted api.Files       // the files that later reads have counted again
}

// observeClaim deducts the open files if a read under the newer claim c resumes their generation. No read does so if
// the partition moved only after the log had recorded its end.
func (f *fileCounts) observeClaim(c consensus.Claim) {
	if c.Gen == f.lastClaim.Gen && c.Number > f.lastClaim.Number && !(f.lastDone && c.Done) {
		f.recounted = f.recounted.Plus(api.Files{New: f.openFiles.New, Resumed: f.openFiles.Resumed, Replaced: f.openFiles.Replaced})
		f.openFiles = stream.Input{}
	}
}

// corrected returns the file counts for status, given the tap's own counts.
func (f *fileCounts) corrected(in stream.Input) api.Files {
	files := api.Files{New: max(0, in.New-f.recounted.New), Resumed: max(0, in.Resumed-f.recounted.Resumed), Replaced: max(0, in.Replaced-f.recounted.Replaced)}
	files.Passed = max(0, in.Files-files.Read()) // files that are present, but were not read
	return files
}
