package read

// A damaged file, such as a truncated gzip shard, fails alone. A position cannot say that a part of a file before it is unread,
// so a pass never reads past the damage:
//
//  1. The pass ends there, as if the later files had not been listed. Its history has the lines before the damage.
//  2. The node starts another generation, which leaves out the files that this process has found to be damaged.
//  3. When only such files are left, the next generation fails with the first one's error.
//
// The run has then not finished, so hidden outputs stay hidden and totals wait. The next run tries each file again from where it stopped.

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/text"
	"weir/stream"
)

// maxDamagedFiles is how many files of a tap may wait for the others. Each costs a listing, and so many suggest a wrong setting.
const maxDamagedFiles = 100

// damagedFiles holds the error of each damaged file by the hash of its fingerprint, so a file that is repaired is read again.
type damagedFiles struct {
	mu     sync.Mutex
	errors map[uint64]error
}

// add reports false if there are too many.
func (d *damagedFiles) add(f filelist.File, cause error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.errors) == maxDamagedFiles {
		return false
	}
	if d.errors == nil {
		d.errors = make(map[uint64]error)
	}
	d.errors[f.Hash()] = cause
	return true
}

func (d *damagedFiles) errorOf(f filelist.File) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.errors[f.Hash()]
}

// leaveOutDamaged removes the tasks of damaged files from a new pass. If no task is left, it returns the error of those.
func (p *pass) leaveOutDamaged() error {
	var causes []error
	p.tasks = slices.DeleteFunc(p.tasks, func(t fileTask) bool {
		cause := p.tap.damaged.errorOf(t.File)
		if cause != nil {
			causes = append(causes, cause)
			p.leftFiles = append(p.leftFiles, t.File)
		}
		return cause != nil
	})
	switch {
	case len(causes) == 0 || len(p.tasks) > 0:
		return nil
	case len(causes) == 1:
		return fmt.Errorf("%w; all other files are read", causes[0])
	}
	return fmt.Errorf("%w; the log names %d more damaged files, and all others are read", causes[0], len(causes)-1)
}

// DeferDamagedFiles implements connector.DamageDeferrer.
func (p *pass) DeferDamagedFiles() { p.defersDamage = true }

// HasLeftFiles implements connector.DamageDeferrer.
func (p *pass) HasLeftFiles() bool { return len(p.leftFiles) > 0 }

// damageDeferringReader ends a pass at a damaged file, unless that is the last one.
type damageDeferringReader struct {
	stream.Reader
	src      *multiFileSource
	hasEnded bool
}

// mayDeferDamage reports whether the tap can read a damaged file after the others. With {input}, the next run reads all of that
// file again, so no other sink may have got a part of it.
func (p *pass) mayDeferDamage() bool {
	sinks := p.tap.perInputSinks()
	return (p.keepsList() || p.storeView != nil) && !p.tap.Config.Watch && (sinks == nil || !sinks.HasOtherSinks)
}

// Next implements stream.Reader.
func (r *damageDeferringReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.hasEnded {
		return stream.Out{}, nil, io.EOF
	}
	out, position, err := r.Reader.Next(ctx)
	if err == nil || stream.ExitCode(err) != 65 || !r.src.pass.defersDamage {
		return out, position, err
	}
	if r.hasEnded = r.src.endPassAtDamage(err); r.hasEnded {
		err = io.EOF
	}
	return out, position, err
}

// endPassAtDamage leaves the rest of the current file and all later ones to other generations, and reports whether it has.
func (s *multiFileSource) endPassAtDamage(cause error) bool {
	s.Location() // moves posIndex past the files whose text is consumed
	p := s.pass
	if s.posIndex >= len(p.tasks)-1 || !p.tap.damaged.add(p.tasks[s.posIndex].File, cause) {
		return false
	}
	text.Logger(p.tap.Config).Warn("a file is damaged, so the others are read first", "err", cause)
	for i := s.posIndex; i < len(p.tasks); i++ {
		p.tasks[i].result = nil // The source may have read ahead.
		p.leftFiles = append(p.leftFiles, p.tasks[i].File)
	}
	if task := &p.tasks[s.posIndex]; s.pos.Offset > task.from.Offset {
		task.result = new(task.PartialEntry(s.pos.Offset, s.posCRC))
		task.result.EventOverlap = s.pos.EventOverlap
	}
	return true
}
