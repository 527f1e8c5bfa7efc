package datadir

// Dropping a dead letter does not add its lines to the output. A start over compares its dead letters with the lines that the
// output lacks, so the dropped ones are counted until the next reset.

import (
	"encoding/json"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/dead"
	"weir/node/api"
)

// droppedLinesFile holds the number of lines in the dead letters that the user has dropped, by role, as JSON.
const droppedLinesFile = "weir-dropped"

// DropForUser is Drop for "weir dead drop".
func (dl *DeadLetters) DropForUser(filter api.Pick) (api.Dropped, error) {
	before, countErr := dl.Counted(dead.Filter{})
	dropped, err := dl.Drop(filter)
	isRunDir := !isAbsentFile(filepath.Join(dl.dir, "pipeline.json"))
	if err != nil || countErr != nil || !isRunDir { // A damaged dead letter can be dropped, though not counted.
		return dropped, err
	}
	remaining, err := dl.IDs(dead.Filter{})
	if err != nil {
		return dropped, err
	}
	lines := droppedLines(dl.dir)
	for _, l := range before {
		if _, remains := remaining[l.ID]; !remains {
			lines[l.Role] += l.Lines
		}
	}
	text, _ := json.Marshal(lines) // cannot fail for these types
	return dropped, atomicfile.Replace(filepath.Join(dl.dir, droppedLinesFile), text, true)
}

// DroppedLines returns the number of lines that the user has dropped since the last reset, by role.
func (d *Dir) DroppedLines() map[string]uint64 { return droppedLines(d.Path) }

// droppedLines ignores errors. Without the file, a start over only allows fewer dead letters.
func droppedLines(dir string) map[string]uint64 {
	lines := make(map[string]uint64)
	text, _ := os.ReadFile(filepath.Join(dir, droppedLinesFile))
	if json.Unmarshal(text, &lines) != nil || lines == nil {
		return make(map[string]uint64)
	}
	return lines
}
