package read

import (
	"os"

	"weir/internal/connector/text"
)

// BlockMax is the most bytes of a block, where that may be above the limit of records; else 0.
func (t *filesTap) BlockMax() int { return text.OversizedBlockLimit(t.cfg) }

// rule returns how the tap cuts before a generation has planned the size of its blocks.
func (t *filesTap) rule() text.FramingRule {
	r := text.NewFramingRule(t.cfg, text.FrameGrowingBlocks)
	if r.Cut == text.FrameGrowingBlocks {
		r.Cut = text.FramePlannedBlocks
	}
	return r
}

// ruleAt returns the rule by which files are cut from a place on. If the generation has none yet, it chooses one and notes it in the place.
func (t *filesTap) ruleAt(src *files, from *place) (text.FramingRule, error) {
	more := t.hashed(from.how)
	r, _ := t.rule().FindByHash(from.how, more...) // placeOf has checked that
	if r.MaxBodyBytes() > r.RecordMax && t.cfg.BlockMax == 0 {
		return r, text.ResetErrorf("its blocks were larger than the roles downstream take now")
	}
	if r.Cut != text.FramePlannedBlocks || r.Block > 0 {
		return r, nil
	}
	if t.cfg.Workers > 0 {
		r.Block = text.PlanBlockBytes(t.cfg, src.unread)
	}
	switch info, err := statRegular(t.path); {
	case info != nil && err != nil: // a named pipe: its writer may rest, and nothing of it is read again
		r.Cut, r.Block = text.FrameAvailableLines, 0
	case (t.cfg.Numbered || text.NamesFiles(t.cfg)) && t.patterns != nil && !t.cfg.CSV:
		r.Cut = text.FramePlannedPerFile
	case r.Block <= text.MinBlockBytes:
		r.Cut, r.Block = text.FrameGrowingBlocks, 0 // the same cuts, under the name that each release knows
	}
	from.how = r.Hash(more...)
	return r, nil
}

// unread is how many bytes the files have on disk behind where their reading begins. It stops counting at enough.
func (s *files) unread(enough int64) (size int64) {
	for i := 0; i < len(s.paths) && size < enough; i++ {
		if s.view != nil {
			size += max(0, s.pass.todo[i].size-s.start(i).offset)
		} else if info, err := os.Stat(s.paths[i]); err == nil { // else reading says what is wrong
			size += max(0, info.Size()-s.start(i).offset)
		}
	}
	return size
}

// InputSize returns the bytes of the files that patterns match, or, without patterns, of the file at path. It returns 0 if that is not known,
// as for compressed files. Only the first file is opened to see whether they are Parquet.
func InputSize(path string, patterns []string) (sum int64) {
	paths := []string{path}
	if len(patterns) > 0 {
		ms, _ := expand(patterns) // the tap says what is wrong
		paths = nil
		for _, m := range ms.all {
			paths = append(paths, m.path)
		}
	}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err == nil && info.IsDir() {
			continue
		}
		if err != nil || !info.Mode().IsRegular() || text.CompressionByName(path) != "" || path == paths[0] && IsParquet(path) {
			return 0
		}
		sum += info.Size()
	}
	return sum
}

// hashed returns the settings that the positions of a generation depend on beside its rule. See reading for how.
func (t *filesTap) hashed(how uint32) []any {
	if t.cfg.CSV {
		return []any{t.reading(how)}
	}
	return text.HashedSettings(t.cfg)
}

// legacyReading is what the first releases hashed into a position. They read some rows differently, so they cut other blocks.
const legacyReading = "csv"

// reading returns what is hashed into the positions of a generation that has the hash how, or of a new one.
func (t *filesTap) reading(how uint32) string {
	if _, old := t.rule().FindByHash(how, legacyReading); old && t.cfg.Dialect == nil {
		return legacyReading
	}
	return text.Dialect(t.cfg).String()
}
