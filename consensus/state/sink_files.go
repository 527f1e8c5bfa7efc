package state

import (
	"fmt"
	"slices"
)

// A file sink truncates its output file the first time that it opens it, but must append to the file after a restart.
// To distinguish the two cases, the State records which files the sinks of each pipeline have opened.

// maxOpenedFiles is the number of files that the sinks of a pipeline may open: one for each node of the largest
// cluster. A node without a data directory counts as a new node after each restart.
const maxOpenedFiles = maxRosterSize

// Opening records that a sink has opened and truncated a file.
type Opening struct {
	File uint64 `json:"file"` // hash of the role and the absolute path
	// By is the hash of the role and the relative path. It is a second ID of the file, which stays the same if the
	// directory is moved. Releases up to 0.4.0 stored a random number here.
	By uint64 `json:"by"`
}

// OpenedBy looks up a file by the hash of its absolute path. If a sink has opened the file, it returns the hash of the
// relative path (Opening.By) and true.
func (p Pipeline) OpenedBy(file uint64) (relativeHash uint64, ok bool) {
	i := slices.IndexFunc(p.Opened, func(o Opening) bool { return o.File == file })
	if i < 0 {
		return 0, false
	}
	return p.Opened[i].By, true
}

// MayOpen returns an error if the pipeline has reached its limit of opened files.
func (p Pipeline) MayOpen() error {
	if len(p.Opened) < maxOpenedFiles {
		return nil
	}
	return fmt.Errorf("the sinks of pipeline %s have opened %d files, the most that are remembered: "+
		"start their nodes with --data-dir, which keeps {node} the same, and apply the pipeline under another name", p.Name, maxOpenedFiles)
}

// Open returns a command that records that a sink has opened a file and is about to write records to it. If the file
// is already recorded, the first Opening is kept.
func Open(pipeline string, o Opening) Command {
	return Command{Version: commandVersion, Kind: kindOpenSinkFile, Name: pipeline, Opening: &o}
}

func (s *State) applyOpenSinkFile(name string, o *Opening) error {
	p := s.mutablePipeline(name)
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
