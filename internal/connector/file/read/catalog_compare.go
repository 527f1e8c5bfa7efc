package read

// This file compares a changed file with the catalog's sample of the text that was read at its path.

import (
	"bufio"
	"context"
	"io"
	"slices"
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/connector/file/read/filecatalog"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
)

// openCounted returns the text of f that the read history counts.
func (t *filesTap) openCounted(objects *inputfile.ObjectView, f filelist.File) (io.ReadCloser, error) {
	if t.Config.Files { // Each file is one record of its stored bytes.
		return inputfile.OpenUndecoded(objects, f.Path)
	}
	return inputfile.Open(t.Config, objects, f.Path)
}

const (
	// comparedFirstLines is how many of its first lines show that a file is a correction. A larger number would take more
	// exports of a moving period for one.
	comparedFirstLines = 5
	// maxComparedLineBytes limits the memory for a line. A longer one is never found.
	maxComparedLineBytes = 16 << 20
)

// A lineScan describes the present lines of a file.
type lineScan struct {
	size, textLines int64
	isFound         map[uint32]bool // by the hash of each line that was looked for
}

// scanLines reads all of f, and looks for the lines with the given hashes. It reports whether it has reached the end.
func (t *filesTap) scanLines(ctx context.Context, objects *inputfile.ObjectView, f filelist.File, hashes []uint32) (lineScan, bool) {
	scan := lineScan{isFound: make(map[uint32]bool, len(hashes))}
	for _, hash := range hashes {
		scan.isFound[hash] = false
	}
	content, err := t.openCounted(objects, f)
	if err != nil {
		return scan, false
	}
	defer content.Close()
	var line []byte
	for reader := bufio.NewReaderSize(content, text.MinReadBytes); ctx.Err() == nil; {
		part, err := reader.ReadSlice('\n')
		if scan.size += int64(len(part)); len(line) < maxComparedLineBytes {
			line = append(line, part...)
		}
		if err == bufio.ErrBufferFull {
			continue
		}
		if !filecatalog.IsBlank(line) {
			scan.textLines++
			hash := filecatalog.HashLine(line)
			if _, isWanted := scan.isFound[hash]; isWanted {
				scan.isFound[hash] = true
			}
		}
		if line = line[:0]; err != nil {
			return scan, err == io.EOF
		}
	}
	return scan, false
}

func (s lineScan) hasAny(hashes []uint32) bool {
	return slices.ContainsFunc(hashes, func(hash uint32) bool { return s.isFound[hash] })
}

func (t *filesTap) hasHeader(path string) bool {
	return t.Config.CSV || fileformat.Of(path).IsDelimited()
}

// firstLines returns the hashes of the first few lines below the header of a file, without blank lines and those in ignored.
func (t *filesTap) firstLines(old filecatalog.Entry, ignored []uint32) []uint32 {
	head := old.Head
	if t.hasHeader(old.Path) && !t.Config.CSV && len(head) > 0 { // The catalog omits only a header that the tap parses.
		head = head[1:]
	}
	head = slices.DeleteFunc(slices.Clone(head), func(hash uint32) bool {
		return hash == filecatalog.HashLine(nil) || slices.Contains(ignored, hash)
	})
	return head[:min(len(head), comparedFirstLines)]
}

// deadLinesOf returns the hashes of the dead lines that are known to be from a file, and of those that may be, because their dead
// letters name no file.
func (in *inputInspection) deadLinesOf(old filecatalog.Entry) (known, possible []uint32) {
	byFile := in.deadLines()
	for name, hasMore := old.Path, true; hasMore && name != ""; _, name, hasMore = strings.Cut(name, "/") {
		known = append(known, byFile[name]...) // A dead letter may have a relative path.
	}
	for _, hash := range byFile[""] {
		if slices.Contains(old.Head, hash) || slices.Contains(old.Tail, hash) {
			known = append(known, hash)
		} else {
			possible = append(possible, hash)
		}
	}
	return known, possible
}

// countRows returns the number of lines below the header of a file that were not blank, and whether that is known.
func (in *inputInspection) countRows(old filecatalog.Entry) (rows int64, isKnown bool) {
	rows, isExact := old.CountTextLines()
	if in.tap.hasHeader(old.Path) && rows > 0 {
		rows--
	}
	return rows, isExact && !in.tap.Config.Files
}

// lacksResults reports whether a file is known to have had only a header, blank lines and dead lines.
func (in *inputInspection) lacksResults(old filecatalog.Entry) bool {
	rows, isKnown := in.countRows(old)
	if !isKnown {
		return false
	}
	dead, _ := in.deadLinesOf(old)
	return rows <= int64(len(dead))
}

// isCorrection reports whether f has no fewer lines than the text of old, and still has one of its first few. Blank lines and dead
// lines do not count.
func (in *inputInspection) isCorrection(ctx context.Context, f filelist.File, old filecatalog.Entry) bool {
	if in.lacksResults(old) {
		return true
	}
	known, possible := in.deadLinesOf(old)
	first, dead := in.tap.firstLines(old, known), slices.Concat(known, possible)
	if len(first) == 0 {
		return false
	}
	scan, isComplete := in.tap.scanLines(ctx, in.storeView, f, slices.Concat(first, dead))
	removedDead := slices.DeleteFunc(dead, func(hash uint32) bool { return scan.isFound[hash] })
	oldLines, _ := old.CountTextLines()
	// Without the entry of the file's start, only its size is known.
	hasFewerLines := scan.textLines < oldLines-int64(len(removedDead)) || old.From.Size > 0 && scan.size < old.To.Size
	return isComplete && !hasFewerLines && scan.hasAny(first)
}

// isEditedLog reports whether f, a followed file, still has half of the last lines that were read of it. Any other file is a new
// log. Its first lines prove nothing, since each log may start with the same banner, and a line that repeats counts only once.
func (in *inputInspection) isEditedLog(ctx context.Context, f filelist.File, old filecatalog.Entry) bool {
	if len(old.Tail) == 0 {
		return false
	}
	scan, _ := in.tap.scanLines(ctx, in.storeView, f, old.Tail)
	left := 0
	for _, isFound := range scan.isFound {
		if isFound {
			left++
		}
	}
	return 2*left >= len(old.Tail)
}

// isNewInput reports whether f is the successor of a rotated log, whose completely read text is that of e. The copy of that text
// may also be a backup, so either the user must have said so, or none of its first lines may be left. Only the node that has read
// the text has its sample.
func (p *pass) isNewInput(ctx context.Context, f filelist.File, e filepos.Entry) bool {
	if !p.rotations.wasRotated(ctx, p.tap, f, e.AsDeparted()) {
		return false
	}
	if text.AddsChangedFiles(p.tap.Config) {
		return true
	}
	if p.catalog.ByText == nil && p.tap.Config.LedgerDir != "" {
		p.catalog = filecatalog.Load([]string{p.tap.Config.LedgerDir})
	}
	old, isKnown := p.catalog.Find(e.AsDeparted())
	first := p.tap.firstLines(old, nil)
	scan, isComplete := p.tap.scanLines(ctx, p.storeView, f, first)
	return isKnown && isComplete && !scan.hasAny(first)
}
