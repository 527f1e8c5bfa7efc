package state

import (
	"fmt"
	"slices"
)

// Which files the sinks of a pipeline have emptied.

// openedMax is how many files the sinks of a pipeline may open: one for each node of the largest cluster. A node without a data
// dir counts as a new one after each restart.
const openedMax = rosterMax

// Opening is a file that a sink emptied when it opened it for the first time. After a restart the sink appends to the file.
type Opening struct {
	File uint64 `json:"file"` // a hash of role and path
	By   uint64 `json:"by"`   // a hash of role and relative path; up to 0.4.0 a random number
}

// OpenedBy returns By of the Opening of a file, and whether there is one.
func (p Pipeline) OpenedBy(file uint64) (by uint64, ok bool) {
	i := slices.IndexFunc(p.Opened, func(o Opening) bool { return o.File == file })
	if i < 0 {
		return 0, false
	}
	return p.Opened[i].By, true
}

// MayOpen returns an error if the sinks may not open another file.
func (p Pipeline) MayOpen() error {
	if len(p.Opened) < openedMax {
		return nil
	}
	return fmt.Errorf("the sinks of pipeline %s have opened %d files, the most that are remembered: "+
		"start their nodes with --data-dir, which keeps {node} the same, and apply the pipeline under another name", p.Name, openedMax)
}

// Open notes that a sink has begun a file, and is about to write records to it. The first Opening of a file stays.
func Open(pipeline string, o Opening) Command {
	return Command{Version: commandVersion, Kind: kindOpen, Name: pipeline, Opening: &o}
}

func (s *State) open(name string, o *Opening) error {
	p := s.editPipeline(name)
	if p == nil || o == nil {
		return fmt.Errorf("open a file of pipeline %s: the cluster has none of that name", name)
	}
	if _, ok := p.OpenedBy(o.File); ok {
		return nil
	}
	if err := p.MayOpen(); err != nil {
		return err
	}
	p.Opened = append(slices.Clone(p.Opened), *o)
	return nil
}
