package read

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"weir/internal/badinput"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// startBytes is the most that bookmark.start covers: a line or two, with their times.
	startBytes = 256
	// movedLinger is how long a glob's file may be quiet, after it was renamed and no other got its name, before it is forgotten.
	movedLinger = 10 * time.Second
)

// errYield ends a tail's turn, since more text is about to come. Unlike text.ErrWouldBlock, it does not let an open event end.
var errYield = logrotate.ErrInProgress

// tail is the text.Source of one followed name, and never waits. It joins the files that have the name in turn to one text, so a rotation
// cuts no event. Its follower's place is after all that was read. Its stretches know how much of that is in records.
type tail struct {
	follower
	tails  *tails
	cutter *text.PolledReader

	stretches []stretch // the oldest first; the last one is of the follower's file
	partial   int       // bytes read since the last newline
	inRows    bool      // Of CSV or UTF-16: text has come since the reader was last told that a file has ended.
	moved     bool      // The book has another file for this name.
	quota     int       // bytes left in this turn
	awake     bool      // It is among the ready or the resting.

	// These are for a glob.
	over    bool        // Its text has ended.
	missed  time.Time   // since when nothing has the name and no text has come; zero: something has
	delayed time.Time   // since when tailSet.admit holds its next file back
	seen    os.FileInfo // of its file, when it last fell asleep
	watch   int         // see platform.FileWatcher; 0: it is polled
	parks   bool        // It closes its file while that has nothing new.
}

// stretch is the text of one file that is read, and in no record yet.
type stretch struct {
	bookmark      // before that text
	left     int  // bytes
	padded   bool // The last of them is a newline that the file lacks.
}

// newTail returns a tail that continues at a bookmark, unless that is zero.
func newTail(r *tails, path string, from bookmark) *tail {
	cfg := r.tap.cfg
	t := &tail{tails: r, follower: follower{path: path, cfg: cfg, log: r.log, began: &r.tap.began, idle: &r.tap.reasons, place: from.place}}
	t.until = r.tap.until
	if r.tap.matcher != nil {
		t.amongOthers = true
		t.names = &r.names
		t.wasRead = func(f *logrotate.File) bool { return r.set.wasRead(path, f) }
		t.place.before = max(t.place.before, text.MinReadBytes) // Tiny first blocks of each file would only cost time.
		cfg.Spread = nil
	}
	t.begun = from.start
	t.moved = from.offset == 0 && hasInode(path, from.inode) // It may have been filled, copied and truncated since, so a copy comes first.
	if from.inode != 0 && !t.moved {
		t.lost = true
		t.stretches = []stretch{{bookmark: from}}
	}
	t.cutter = text.NewPolledReader(cfg, t, t.place.before, from.ahead, &r.buffers)
	return t
}

func (t *tail) newest() *stretch { return &t.stretches[len(t.stretches)-1] }

// Read implements text.Source.
func (t *tail) Read(ctx context.Context, p []byte) (int, error) {
	for {
		switch between := t.in == nil && !t.lost; {
		case t.inRows && (between || t.over):
			t.inRows = false
			t.partial = 0
			return 0, text.ErrNextFile
		case t.partial > 0 && (between || t.over):
			t.partial = 0
			t.newest().left++
			t.newest().padded = true
			return copy(p, "\n"), nil
		case t.over:
			return 0, io.EOF
		case t.quota == 0:
			return 0, errYield
		}
		n, err := t.step(ctx, p[:min(len(p), t.quota)])
		t.noteUnended(n == 0 && t.partial > 0)
		switch {
		case n > 0:
			t.got(p[:n])
			return n, nil
		case errors.Is(err, text.ErrNextFile), errors.Is(err, text.ErrRewind):
			continue
		case isFinal(err), errors.Is(err, errYield):
			return 0, err
		case t.next != nil && err == nil:
			return 0, errYield
		case t.amongOthers && (err == nil || errors.Is(err, fs.ErrNotExist)):
			if t.leave() {
				continue
			}
			if t.until && !t.missed.IsZero() {
				return 0, errYield
			}
		case err != nil:
			t.complain(err)
		}
		return 0, text.ErrWouldBlock
	}
}

// step reads, or moves to another file and then returns text.ErrNextFile or text.ErrRewind.
func (t *tail) step(ctx context.Context, p []byte) (int, error) {
	if t.mayBeEmptied() {
		_ = t.Close() // A copy comes first.
	}
	if t.in == nil && !t.lost {
		return 0, t.begin()
	}
	t.ended = t.in != nil && t.in.packed == nil // Much time may pass between two turns, so each read looks for a truncation.
	rewinds := t.again
	n, err := t.look(ctx, p)
	switch _, damaged := errors.AsType[*text.DamagedError](err); {
	case err == nil:
		t.relieve()
	case damaged && t.in != nil:
		badinput.Report(ctx, err)
		err = t.turn()
	case errors.Is(err, text.ErrRewind):
		err = t.found(rewinds)
	case t.amongOthers && t.lost && errors.Is(err, fs.ErrNotExist):
		t.lost = false
		err = text.ErrNextFile
		if t.seen == nil && t.place.offset > 0 { // Otherwise it was read to its end a moment ago.
			t.log.Warn("a followed file is gone, and no copy is beside it: any unread lines are lost", "file", t.path, "read", t.place.offset)
		}
	}
	if t.amongOthers && errors.Is(err, text.ErrNextFile) && t.last == nil { // The file is gone, but a shorter copy may be there.
		gone := t.newest().bookmark
		gone.place = t.place
		t.tails.set.retire(gone)
	}
	return n, err
}

// begin opens the next file of the name.
func (t *tail) begin() error {
	set := t.tails.set
	if set != nil && t.place.listed == 0 {
		t.place.listed = set.horizon
	}
	left, start, cut := t.place, t.start, t.cut
	if err := t.open(); err != nil {
		return err
	}
	from := bookmark{place: t.place, birth: t.birth, start: startOf(t.start)}
	if set != nil {
		if err := set.admit(t, &from); err != nil {
			_ = t.Close()
			t.place, t.start, t.cut = left, start, cut
			return err
		}
		t.place = from.place
		t.had = from.offset
		t.blank = from.offset == 0
		t.noteStart()
	}
	t.stretches = append(t.stretches, stretch{bookmark: from})
	t.seen = nil
	t.moved = true
	return text.ErrRewind
}

// found takes note of the file in which the follower has found its place again. That may be a copy.
func (t *tail) found(rewound bool) error {
	s, id := t.newest(), idOf(t.in)
	set := t.tails.set
	unproven := t.place.offset == 0 || set != nil && t.in.packed == nil // No text, or perhaps too little, shows that it is a copy.
	reused := id.inode == s.inode && id.birth > 0 && s.birth > 0 && t.in.Name() != t.path && unproven
	// Under a rotated name, a longer file that begins alike is the log's next one. The tail of the log may have it, or come to it.
	rotated := set != nil && t.in.Name() == t.path && t.in.size > t.place.offset && len(set.kin(t.path)) > 0
	if id != s.id() && (reused || rotated || set != nil && set.held[id] != nil) {
		t.place.inode = s.inode
		return t.gone()
	}
	if set != nil && id != s.id() {
		delete(set.held, s.id())
		if t.in.Name() == t.path { // The replaced file may live on as a backup that matches too.
			set.retire(bookmark{place: place{offset: t.place.offset, sum: t.place.sum, inode: s.inode}, birth: s.birth})
		}
		set.held[id] = t
		t.moved = true
	}
	if rewound {
		s.place = t.place
	}
	s.inode = id.inode
	s.birth = id.birth
	return text.ErrRewind
}

// got accounts for text that was read.
func (t *tail) got(p []byte) {
	s := t.newest()
	if s.left == 0 { // The follower may have skipped a hole.
		s.place = t.place
	}
	if t.place.offset == 0 {
		s.start = startOf(p)
	}
	s.left += len(p)
	t.place.add(p)
	t.quota -= len(p)
	wide := text.IsUTF16(t.cfg)
	t.inRows = t.cfg.CSV || wide
	t.missed = time.Time{}
	if i := bytes.LastIndexByte(p, '\n'); i >= 0 {
		t.partial = len(p) - i - 1
	} else {
		t.partial += len(p)
	}
	if wide && t.partial == 1 && p[len(p)-1] == 0 { // It is the second byte of a newline.
		t.partial = 0
	}
}

func startOf(text []byte) head {
	text = text[:min(len(text), startBytes)]
	return head{int64(len(text)), crc32.Checksum(text, castagnoli())}
}

// leave gives up the file of a glob if nothing has had its name for a while, and reports whether it did.
func (t *tail) leave() bool {
	if _, err := os.Stat(t.path); !errors.Is(err, fs.ErrNotExist) {
		t.missed = time.Time{}
		return false
	}
	if t.missed.IsZero() {
		t.missed = time.Now()
	}
	linger := followLinger
	if t.in != nil && t.in.hasName() {
		linger = movedLinger
	}
	if t.until { // A run waits only for a file that is still being written.
		linger = 0
		if t.in != nil && time.Since(t.in.info.ModTime()) < followLinger {
			linger = followLinger
		}
	}
	switch {
	case time.Since(t.missed) < linger:
		return false
	case t.in != nil:
		_ = t.turn() // Later files may have been rotated too.
	default:
		t.over = true
	}
	return true
}

// Consume implements text.Source. The reader makes the positions.
func (t *tail) Consume(p []byte) stream.Position {
	for i := range t.stretches {
		s := &t.stretches[i]
		own := p[:min(len(p), s.left)]
		p = p[len(own):]
		s.left -= len(own)
		if s.padded && s.left == 0 {
			own = bytes.TrimSuffix(own, []byte{'\n'})
		}
		s.add(own)
	}
	return nil
}

// note brings the book up to date, after a record was cut or the turn has ended.
func (t *tail) note(cut bool) {
	for len(t.stretches) > 1 && t.stretches[0].left == 0 {
		t.shift()
	}
	if len(t.stretches) == 0 || !cut && !(t.moved && (t.amongOthers || t.until)) {
		return
	}
	at, key := t.stretches[0].bookmark, keyOnly
	at.how = 0 // No rule cuts these records again.
	at.head = head{}
	at.ahead = t.cutter.ConsumedAhead()
	if t.amongOthers {
		key = t.path
	}
	t.mark = at.append(t.mark[:0])
	t.tails.changes.add(key, t.mark)
	t.moved = false
}

// shift drops the oldest stretch.
func (t *tail) shift() {
	old := t.stretches[0].bookmark
	t.stretches = t.stretches[1:]
	t.moved = true
	if old.offset > 0 {
		t.tails.gone = t.tails.gone.with(goneMax, old.gone(keyOf(t.path)))
		t.tails.changes.add(keyGone, goneList{old.gone(keyOf(t.path))}.append(nil))
	}
	if t.amongOthers && !slices.ContainsFunc(t.stretches, func(s stretch) bool { return s.id() == old.id() }) {
		delete(t.tails.set.held, old.id())
		t.tails.set.retire(old)
	}
}

// Location implements text.Source.
func (t *tail) Location() (path string, offset int64) {
	for i := range t.stretches {
		offset = t.stretches[i].offset
		if t.stretches[i].left > 0 {
			break
		}
	}
	return t.path, offset
}

// FileOfNext implements text.NumberedSource.
func (t *tail) FileOfNext(int) (string, bool) { return t.path, true }

// LineAt implements text.NumberedSource. Counting the old lines of each log would delay the new ones.
func (t *tail) LineAt(context.Context, int64) int64 { return 0 }
