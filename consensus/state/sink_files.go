package state

import (
	"fmt"
	"slices"
	"strings"

	"weir/topology"
)

// A file sink truncates its output file the first time that it opens it, but must append to the file after a restart.
// To distinguish the two cases, the State records which files the sinks of each pipeline have opened.

// maxOpenedFiles is the number of files that the sinks of a pipeline may open. A path can contain the placeholder {node},
// which gives each node its own file, so the limit is the number of nodes in the largest cluster. A node without a data
// directory has a new name after each restart, and then opens another file.
const maxOpenedFiles = maxRosterSize

// Opening records that a sink has opened and truncated a file. It identifies the file by two hashes: File covers the
// absolute path, and By the relative path.
type Opening struct {
	File uint64 `json:"file"` // hash of the role and the absolute path
	// By is the hash of the role and the path relative to the directory of the pipeline file. It stays the same if that
	// directory is moved. Releases up to 0.4.0 stored a random number here.
	By uint64 `json:"by"`
}

// OpenedBy reports whether a sink has opened the file whose Opening.File is absoluteHash. If so, it also returns that
// entry's field By, which gives the method its name.
func (p Pipeline) OpenedBy(absoluteHash uint64) (relativeHash uint64, ok bool) {
	i := slices.IndexFunc(p.Opened, func(o Opening) bool { return o.File == absoluteHash })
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

// addAbsentSinks records the sinks of a node that is leaving the roster, so that a start over cannot overlook their files.
// It skips a node that is not expected to return under the same name.
func (s *State) addAbsentSinks(n topology.Node) {
	absent := topology.Node{ID: n.ID}
	for _, p := range s.Pipelines {
		hasLastingFiles := p.Owner == "" && len(p.Opened) > 0
		for _, r := range p.Roles {
			if hasLastingFiles && r.Kind == topology.KindSink && p.ServedBy(n, r.Name) {
				absent.Roles = append(absent.Roles, p.Name+"/"+r.Name)
			}
		}
	}
	// A start over removes its pipeline before it resets the files. Meanwhile, any role of that pipeline may be a sink.
	for _, role := range n.Roles {
		name, _, isQualified := strings.Cut(role, "/")
		if _, exists := s.Pipeline(name); isQualified && !exists {
			absent.Roles = append(absent.Roles, role)
		}
	}
	mayReturn := n.Disk && !n.Ephemeral() && !slices.Contains(n.Tags, topology.TagCaller)
	if mayReturn && len(absent.Roles) > 0 {
		all := append(slices.Clone(s.AbsentSinks), absent)
		s.AbsentSinks = all[max(0, len(all)-maxRosterSize):]
	}
}

// removeAbsentSinks removes nodes that have returned or were declared lost from AbsentSinks.
func (s *State) removeAbsentSinks(nodes []topology.Node) {
	s.AbsentSinks = slices.DeleteFunc(slices.Clone(s.AbsentSinks), func(absent topology.Node) bool {
		return slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.ID == absent.ID })
	})
}
