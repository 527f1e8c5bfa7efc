package read

import (
	"os"

	"weir/internal/base/fileformat"
	"weir/internal/base/glob"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
)

// BlockMax returns the size in bytes of the largest block that the tap may emit, if the pipeline allows blocks to exceed
// the record size limit. It returns 0 if that limit applies to blocks too.
func (t *filesTap) BlockMax() int { return text.OversizedBlockLimit(t.Config) }

// defaultRule returns the tap's framing rule, which decides where records end, with the block size still undecided.
func (t *filesTap) defaultRule() text.FramingRule {
	rule := text.NewFramingRule(t.Config, text.FrameGrowingBlocks)
	// The field Cut is the framing mode. With "growing" blocks, the size of each block is a fraction of the input before it,
	// so blocks stay small for a long time. This tap can measure its input in advance, and so uses "planned" blocks instead.
	// Those quickly reach a target size, rule.Block, which chooseRule derives from the size of the input.
	if rule.Cut == text.FrameGrowingBlocks {
		rule.Cut = text.FramePlannedBlocks
	}
	return rule
}

// chooseRule returns the framing rule for reading the files of src from the position start on.
//
// Records are identified by their sequence numbers, so every reader of a generation must split the text at the same
// points. The first reader chooses a rule that suits the size of the input, and stores its hash in start.ruleHash.
// Later readers recover the rule from that hash.
func (t *filesTap) chooseRule(src *multiFileSource, start *filepos.Position) (text.FramingRule, error) {
	settings := t.hashedSettings(start.RuleHash)
	// Find the variant of the default rule that has this hash. parsePosition has already checked that there is one.
	rule, _ := t.defaultRule().FindByHash(start.RuleHash, settings...)
	// The generation used blocks above the record size limit, which the pipeline no longer allows.
	if rule.MaxBodyBytes() > rule.RecordMax && t.Config.BlockMax == 0 {
		return rule, text.ResetErrorf("its blocks were larger than the roles downstream take now")
	}
	// Only planned blocks without a size still need a decision.
	if rule.Cut != text.FramePlannedBlocks || rule.Block > 0 {
		return rule, nil
	}
	// Workers is the number of downstream workers, or 0 if it is not set. The target size gives each of them several blocks.
	if t.Config.Workers > 0 {
		rule.Block = text.PlanBlockBytes(t.Config, src.unreadBytes)
	}
	switch info, err := filelist.StatRegular(t.Path); {
	// StatRegular returns both the info and an error for a file that exists but is not regular, such as a named pipe. Its
	// writer may pause, so a block ends with the lines that have arrived. The boundaries then depend on timing, which is
	// harmless because a pipe cannot be read a second time.
	case info != nil && err != nil:
		rule.Cut, rule.Block = text.FrameAvailableLines, 0
	// The tap reads a glob, and records must say from which line (Numbered) or which file (NamesFiles) they came. A block
	// therefore must not span two files.
	case (t.Config.Numbered || text.NamesFiles(t.Config)) && t.Patterns != nil && !t.Config.CSV:
		rule.Cut = text.FramePlannedPerFile
	case rule.Block <= text.MinBlockBytes:
		// With a target this small, planned blocks are identical to growing blocks. Choose the growing mode, because older
		// releases also understand its hash.
		rule.Cut, rule.Block = text.FrameGrowingBlocks, 0
	}
	start.RuleHash = rule.Hash(settings...)
	return rule, nil
}

// unreadBytes returns how many bytes of the files remain to be read, using their sizes before any decompression. It
// stops counting once it reaches limit.
func (s *multiFileSource) unreadBytes(limit int64) (size int64) {
	for i := 0; i < len(s.paths) && size < limit; i++ {
		if s.storeView != nil { // The files are in an object store, whose listing has given their sizes.
			size += max(0, s.pass.tasks[i].Size-s.startOffset(i).Offset)
		} else if info, err := os.Stat(s.paths[i]); err == nil { // If Stat fails, the reader reports the error later.
			size += max(0, info.Size()-s.startOffset(i).Offset)
		}
	}
	return size
}

// InputSize returns the total size in bytes of the files that patterns match, or of the file at path if there are no
// patterns. It returns 0 if the size of the text is unknown, as for compressed files. Only the first file is opened to
// check for Parquet.
func InputSize(path string, patterns, exclude []string) (total int64) {
	paths := []string{path}
	if len(patterns) > 0 {
		result, _ := filelist.Expand(patterns) // The tap reports the error.
		paths = nil
		excluded := glob.NewSubtrees(exclude)
		for _, m := range result.All {
			if !excluded.Contains(m.Path) {
				paths = append(paths, m.Path)
			}
		}
	}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err == nil && info.IsDir() {
			continue
		}
		if err != nil || !info.Mode().IsRegular() || fileformat.Compression(path) != "" || path == paths[0] && inputfile.IsParquet(path) {
			return 0
		}
		total += info.Size()
	}
	return total
}

// hashedSettings returns the settings that are hashed into positions along with the framing rule. ruleHash is the hash
// that the generation already has, if any.
func (t *filesTap) hashedSettings(ruleHash uint32) []any {
	if t.Config.CSV {
		return []any{t.csvDialectKey(ruleHash)}
	}
	return text.HashedSettings(t.Config)
}

// legacyCSVDialect is the string that the first releases hashed into CSV positions. They parsed some rows differently,
// and so produced different blocks.
const legacyCSVDialect = "csv"

// csvDialectKey returns the CSV dialect as it is hashed into positions. A generation whose ruleHash shows that it was
// started with legacyCSVDialect keeps that.
func (t *filesTap) csvDialectKey(ruleHash uint32) string {
	if _, isLegacy := t.defaultRule().FindByHash(ruleHash, legacyCSVDialect); isLegacy && t.Config.Dialect == nil {
		return legacyCSVDialect
	}
	return text.Dialect(t.Config).String()
}
