package runner

import (
	"weir/consensus"
	"weir/node/api"
	"weir/stream"
)

// fileCounts corrects what a tap counts of a partition's files. Status adds up all nodes, so a file that is open when its partition
// moves would count twice.
type fileCounts struct {
	last  consensus.Claim // of the last reading on this node
	done  bool            // whether that was complete
	open  stream.Input    // the files that were open at its end
	moved api.Files       // the files that later readings have counted again
}

// review takes back the open files if another reading goes on with their generation. None does if the partition has moved after the
// log had its end.
func (f *fileCounts) review(c consensus.Claim) {
	if c.Gen == f.last.Gen && c.Number > f.last.Number && !(f.done && c.Done) {
		f.moved = f.moved.Plus(api.Files{New: f.open.New, Resumed: f.open.Resumed, Replaced: f.open.Replaced})
		f.open = stream.Input{}
	}
}

// files returns the counts for status.
func (f *fileCounts) files(in stream.Input) api.Files {
	files := api.Files{New: max(0, in.New-f.moved.New), Resumed: max(0, in.Resumed-f.moved.Resumed), Replaced: max(0, in.Replaced-f.moved.Replaced)}
	files.Passed = max(0, in.Files-files.Read())
	return files
}
