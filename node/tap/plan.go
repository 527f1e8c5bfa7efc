package tap

import (
	"cmp"
	"math/bits"
	"os"

	"weir/node/spec"
	"weir/stream"
)

// A generation of files plans the size of its blocks once, from the size of its input and the number of workers. The size is a part of
// the rule, so it is hashed into each position. There are few sizes, so a later reader finds the rule by trying them all, and cuts as
// the first one did on whatever machine it runs.

const (
	// BlockBytesMax is the most that Config.BlockMax may be, in bytes. jq 1.6 starts in a fifth of the time that it takes for so much JSON.
	BlockBytesMax = 4 << 20
	// blocksEach is how many blocks each worker gets at least. So the last block keeps the others waiting for a 16th of the run at most.
	blocksEach = 16
)

// blockMax is the largest size that may be planned, in bytes.
func (c Config) blockMax() int {
	if c.CSV || c.recordMax() < stream.RecordBytesMax {
		return blockMax
	}
	return max(c.BlockMax, blockMax)
}

// BlockMax is the most bytes of a block, where that may be above the limit of records; else 0.
func (t *filesTap) BlockMax() int { return t.cfg.largest() }

// BlockMax is as for files.
func (t *stdinTap) BlockMax() int { return t.cfg.largest() }

// largest is not c.BlockMax: a generation may have planned its blocks on another machine.
func (c Config) largest() int {
	if c.BlockMax == 0 {
		return 0
	}
	return BlockBytesMax
}

// plan returns the size of blocks for an input of so many bytes. It is blockMin or more, and 2 or 3 times a power of two.
func (c Config) plan(size int64) int {
	n := int(max(blockMin, min(size/int64(blocksEach*c.Workers), int64(c.blockMax()))))
	low := bits.Len(uint(n)) - 2
	return n >> low << low
}

// kept returns the rule that has the hash how, if a tap with the rule r may go on with it. A rule of cutPlanned without a size stands
// for all that a generation of files may have begun with, that of earlier releases among them.
func (r rule) kept(how uint32, more ...any) (_ rule, ok bool) {
	if r.how(more...) == how {
		return r, true
	}
	if r.cut != cutPlanned {
		return r, false
	}
	rules := []rule{{cutBlock, r.recordMax, 0}, {cutApart, r.recordMax, 0}}
	for n := blockMin; n <= BlockBytesMax; n += 1 << (bits.Len(uint(n)) - 2) {
		rules = append(rules, rule{cutPlanned, r.recordMax, n}, rule{cutApart, r.recordMax, n})
	}
	for _, was := range rules {
		if was.how(more...) == how {
			return was, true
		}
	}
	return r, false
}

// ruleAt returns the rule by which files are cut from a place on. If the generation has none yet, it chooses one and notes it in the place.
func (t *filesTap) ruleAt(src *files, from *place) (rule, error) {
	var more []any
	if t.cfg.CSV {
		more = []any{t.cfg.reading(from.how)}
	}
	r, _ := t.cfg.rule(cutBlock).kept(from.how, more...) // placeOf has checked that
	if r.bodyMax() > r.recordMax && t.cfg.BlockMax == 0 {
		return r, reset("its blocks were larger than the roles downstream take now")
	}
	if r.cut != cutPlanned || r.block > 0 {
		return r, nil
	}
	if t.cfg.Workers > 0 {
		r.block = t.cfg.plan(src.unread(int64(blocksEach * t.cfg.Workers * t.cfg.blockMax())))
	}
	switch info, err := statRegular(t.path); {
	case info != nil && err != nil: // a named pipe: its writer may rest, and nothing of it is read again
		r.cut, r.block = cutRead, 0
	case t.cfg.Numbered && t.patterns != nil && !t.cfg.CSV:
		r.cut = cutApart
	case r.block <= blockMin:
		r.cut, r.block = cutBlock, 0 // the same cuts, under the name that each release knows
	}
	from.how = r.how(more...)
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

// Size is how many bytes a tap has to read; 0 where that is not known, as of packed files, or has no end. The bytes of CSV
// are other ones when they were read: JSON has more.
func Size(t *spec.Tap) (sum int64) {
	paths := []string{t.File}
	switch {
	case t.CSV, t.Watch:
		return 0
	case t.Generate != nil:
		return int64(t.Generate.Records) * int64(cmp.Or(t.Generate.Size, 128)+1) // as spec.Generate says
	case len(t.Glob) > 0:
		ms, _ := expand(t.Glob) // the tap says what is wrong
		paths = nil
		for _, m := range ms.all {
			paths = append(paths, m.path)
		}
	case t.File == "" || t.Follow:
		return 0
	}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err == nil && info.IsDir() {
			continue
		}
		if err != nil || !info.Mode().IsRegular() || packing(path) != "" {
			return 0
		}
		sum += info.Size()
	}
	return sum
}
