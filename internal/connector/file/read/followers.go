package read

import (
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/text"
	"weir/stream"
)

// NewFollowTap returns a tap that reads the lines of a file as they are written, indefinitely and across log rotations,
// like `tail -n +1 -F`. It waits for a file that is missing or unreadable. It reads a renamed file to its end before
// the file that takes its place. If a file is copied and truncated, it continues in the copy. Renamed files and copies
// may be compressed.
//
// From a position, the tap resumes where it stopped, even in a rotated file, and then reads the files that were rotated
// in the meantime. If the position's file no longer exists, the error is stream.ErrReset. ../DESIGN.md describes how
// the tap recognizes files.
//
// With cfg.Block, a record holds all lines that are available, so its boundaries depend on timing. The same holds for
// multi-line events. A restarted tap could not make the same records again, so it starts a new generation, and resends
// the unacked records of the old one from a journal. Without a directory for that journal (cfg.LedgerDir), lines that
// were unacked at a crash may reach the sinks twice.
func NewFollowTap(path string, cfg text.Config) (stream.Tap, error) {
	return NewFollowFileTap(path, cfg, false)
}

// NewFollowFileTap is NewFollowTap with an option: with fromEnd, the tap skips the complete lines that exist at its
// first start.
func NewFollowFileTap(path string, cfg text.Config, fromEnd bool) (stream.Tap, error) {
	return follow.NewTap(followSpec(path, nil, cfg, fromEnd))
}

// NewFollowGlobTap returns a tap that follows every file that matches one of the patterns, like tail -F. It picks up new
// files, and drops those that are removed. All files form one partition, in which they are read round-robin. With
// fromEnd, its first run skips the text that the files already hold.
func NewFollowGlobTap(patterns []string, cfg text.Config, fromEnd bool) (stream.Tap, error) {
	listerCfg := cfg
	listerCfg.Watch = true
	files, err := filelist.ForPatterns(patterns, listerCfg)
	if err != nil {
		return nil, err
	}
	return follow.NewTap(followSpec(files.Partition, files, cfg, fromEnd))
}
