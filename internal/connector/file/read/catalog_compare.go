package read

import (
	"bufio"
	"context"
	"io"
	"slices"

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

// compareLines compares f with the sample of the text that was at its path before. A few common lines, such as a banner,
// prove nothing. So the two overlap if f has half of the sampled lines of either end, or starts within the old end. f is a
// correction if half of the first lines are in their old places, it has half of the last lines, and it is not shorter.
func (t *filesTap) compareLines(ctx context.Context, objects *inputfile.ObjectView, f filelist.File, old filecatalog.Entry) (overlaps, isCorrection bool) {
	content, err := t.openCounted(objects, f)
	if err != nil {
		return false, false
	}
	defer content.Close()
	var size, lines int64
	var row, sameRows int
	found, reader := make(map[uint32]bool), bufio.NewReaderSize(content, text.MinReadBytes)
	for err == nil && ctx.Err() == nil {
		var line []byte
		line, err = reader.ReadSlice('\n')
		size += int64(len(line))
		if err == bufio.ErrBufferFull {
			err = nil
			continue
		}
		if lines += int64(min(len(line), 1)); len(line) == 0 || lines == 1 && t.Config.CSV {
			continue
		}
		hash := filecatalog.HashLine(line)
		if row < len(old.Head) && old.Head[row] == hash {
			sameRows++
		} else if row == 0 && slices.Contains(old.Tail, hash) {
			overlaps = isMostlyDistinct(old.Tail)
		}
		if row++; slices.Contains(old.Head, hash) || slices.Contains(old.Tail, hash) {
			found[hash] = true
		}
	}
	findsHalf := func(sample []uint32) bool {
		absent := slices.DeleteFunc(slices.Clone(sample), func(hash uint32) bool { return found[hash] })
		return 2*len(absent) <= len(sample)
	}
	hasHalf := func(sample []uint32) bool { return isMostlyDistinct(sample) && findsHalf(sample) }
	// The last lines of pruned Parquet may well repeat, since they have only a few columns. Its first lines are whole.
	hasSameTail := hasHalf(old.Tail) || text.HasStoredColumns(t.Config) && !t.Config.CSV && findsHalf(old.Tail)
	hasSameHead := sameRows > 0 && sameRows == len(old.Head) || isMostlyDistinct(old.Head) && 2*sameRows >= len(old.Head)
	isShorter := lines < old.Lines || old.From.Size > 0 && size < old.To.Size
	return overlaps || hasSameHead || hasHalf(old.Head) || hasHalf(old.Tail), hasSameHead && hasSameTail && !isShorter
}

// isMostlyDistinct reports whether a sample identifies its text. Lines that repeat within one file also occur in new input.
func isMostlyDistinct(sample []uint32) bool {
	return 2*len(slices.Compact(slices.Sorted(slices.Values(sample)))) > len(sample)
}

// isNewInput reports whether f is a rotated log, and has other lines than the completely read file of e, which it has replaced.
func (p *pass) isNewInput(ctx context.Context, f filelist.File, e filepos.Entry) bool {
	if !p.rotations.wasRotated(ctx, p.tap, f, e.AsDeparted()) {
		return false
	}
	overlaps, isKnown := p.overlapsEarlierText(ctx, f, e)
	return isKnown && !overlaps
}

// RepeatsLines reports whether some of RereadFiles are known to share lines with the text that they have replaced.
func (p *pass) RepeatsLines(ctx context.Context) bool {
	return slices.ContainsFunc(p.tasks, func(t fileTask) bool {
		if t.isRepeated || !t.replaced || t.isNewInput {
			return t.isRepeated
		}
		overlaps, isKnown := p.overlapsEarlierText(ctx, t.File, t.earlier)
		return isKnown && overlaps
	})
}

// overlapsEarlierText compares f with the completely read file of e. Only the node that has read that file has its sample.
func (p *pass) overlapsEarlierText(ctx context.Context, f filelist.File, e filepos.Entry) (overlaps, isKnown bool) {
	if p.catalog.ByText == nil && p.tap.Config.LedgerDir != "" {
		p.catalog = filecatalog.Load([]string{p.tap.Config.LedgerDir})
	}
	old, isKnown := p.catalog.Find(e.AsDeparted())
	overlaps, _ = p.tap.compareLines(ctx, p.storeView, f, old)
	return overlaps, isKnown
}
