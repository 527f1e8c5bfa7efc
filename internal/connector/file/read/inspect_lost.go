package read

// This file says what has become of the text that an inspection has not found.

import (
	"cmp"
	"context"
	"fmt"

	"weir/internal/connector"
	"weir/internal/connector/file/read/filecatalog"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/readhistory"
)

func hashDeadLines(query connector.InputQuery) map[string][]uint32 {
	if query.DeadLines == nil {
		return nil
	}
	byFile := make(map[string][]uint32)
	for _, line := range query.DeadLines() {
		if !filecatalog.IsBlank(line.Text) {
			byFile[line.File] = append(byFile[line.File], filecatalog.HashLine(line.Text))
		}
	}
	return byFile
}

// findRereads returns Inspection.Reread for a tap that follows its files, or reads one in byte ranges.
func (in *inputInspection) findRereads(ctx context.Context) (paths []string) {
	for old, isExpected := range in.unmatched {
		if !isExpected {
			continue
		}
		f := in.fileAtPath[old.PathHash]
		entry, _ := in.catalog().Find(old)
		if in.ranges != nil || !in.rotations.wasRotated(ctx, in.tap, f, old) && in.isEditedLog(ctx, f, entry) {
			paths = append(paths, f.Path)
		}
	}
	return paths
}

// classifyLostText adds each text in in.unmatched to result, which must have Changes.Revised. key is the tap's key "changed".
// isRecognized reports whether the history has an entry for a file.
//
// The read history keeps the checksum of a text that another has replaced, and only a start over deletes it. That is the record
// of the paths whose results are from several versions.
func (in *inputInspection) classifyLostText(ctx context.Context, key string, isRecognized func(filelist.File) bool, result *connector.Inspection) {
	changes, unnamed := &result.Changes, 0
	isRevised, isListed := make(map[string]bool), make(map[string]bool)
	for _, path := range changes.Revised {
		isRevised[path] = true
	}
	// After a move or an edit of the pattern, the histories describe one version of a file several times.
	isExpectedText := make(map[filepos.TextID]bool)
	for old, isExpected := range in.unmatched {
		isExpectedText[old.TextID()] = isExpectedText[old.TextID()] || isExpected
	}
	// A path may have had a thousand versions, and is listed once.
	addOnce := func(list *[]string, listName, name string) {
		if !isListed[listName+name] {
			*list, isListed[listName+name] = append(*list, name), true
		}
	}
	for old, isExpected := range in.unmatched {
		entry, isSameText := in.catalog().Find(old)
		f, hasSuccessor := in.fileAtPath[old.PathHash]
		name, earlier := cmp.Or(entry.Path, in.tap.Path), "the earlier content of "+f.Path
		lacksResults := isSameText && in.lacksResults(entry)
		// A file may also return with other lines after a run has missed it.
		isChanged := hasSuccessor && isRevised[f.Path] && (isExpected || in.readsInPasses() && !isRecognized(f))
		switch rows, _ := in.countRows(entry); {
		case ctx.Err() != nil:
		case isChanged:
			addOnce(&changes.Changed, "changed", f.Path)
			isUncertain := key == "" && !in.isCorrection(ctx, f, entry)
			if isUncertain {
				addOnce(&changes.Uncertain, "uncertain", f.Path)
			}
			// If all lines have failed, their dead letters may be the only copy of an export.
			if isUncertain || key == connector.AddChanged || key == "" && lacksResults && rows > 0 {
				addOnce(&result.Missing, "missing", earlier)
			}
		case hasSuccessor && !isExpected && (isExpectedText[old.TextID()] || in.catalog().IsContinued[old.TextID()]):
		case lacksResults && rows == 0:
		case lacksResults: // The file's dead letters are the only copy of its lines.
			addOnce(&result.Missing, "missing", cmp.Or(name, earlier))
		case hasSuccessor:
			addOnce(&result.Missing, "missing", earlier)
			if isExpected || in.isLogPath(f) {
				addOnce(&changes.Deleted, "deleted", earlier)
			} else {
				addOnce(&changes.Versioned, "versioned", f.Path)
			}
		case name != "":
			addOnce(&result.Missing, "missing", name)
			if in.isDeleted(name) {
				addOnce(&changes.Deleted, "deleted", name)
			}
		default:
			unnamed++
		}
	}
	if unnamed > 0 {
		name := fmt.Sprintf("%d of the files that matched %s", unnamed, connector.FormatNames(in.patterns))
		result.Missing, changes.Deleted = append(result.Missing, name), append(changes.Deleted, name)
	}
}

func (in *inputInspection) readsInPasses() bool {
	return in.format == readhistory.Format && in.ranges == nil
}

// isLogPath reports whether the earlier texts at the path of f are logs that have expired, and no versions of f. That is so if the
// tap follows f, or if f is named like a rotation of another of its files.
func (in *inputInspection) isLogPath(f filelist.File) bool {
	logPathHash := filelist.HashLogPath(f.Path)
	_, hasLog := in.fileAtPath[logPathHash]
	return in.format != readhistory.Format || logPathHash != 0 && hasLog
}
