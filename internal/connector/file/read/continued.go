package read

import (
	"context"
	"fmt"

	"weir/internal/connector/text"
)

// A run without follow takes the end of a file for the end of its last line and event. The next run can only tell that this was wrong.

// untilRemedy is the setting under which a run leaves what is open to the next one.
const untilRemedy = "for a file that grows, set follow: true, until: end"

// warnContinued warns if the text that a file has got since it was read to size continues its last line, row or event. from is where the
// reading goes on.
func warnContinued(c text.Config, v *view, path string, size, from int64) {
	args := []any{"file", path}
	if v == nil && text.CompressionByName(path) == "" && c.JSONPath == "" { // Others cannot be followed.
		args = append(args, "remedy", untilRemedy)
	}
	switch {
	case from < size:
		text.Logger(c).Warn("the last line of a file had no newline, and is longer now: it is read again", args...)
	case c.Events != nil && v == nil && cutsEvent(c, path, from):
		text.Logger(c).Warn("the last event of a file has got more lines since it was read: they come as another event", args...)
	}
}

// continueLoad moves a follower from the end of a pass to where a second pass would go on, now that the file has more text.
func (s *follower) continueLoad(ctx context.Context) error {
	path := s.in.Name()
	had, err := readPrefix(ctx, s.cfg, nil, path, 0, s.place.offset)
	switch {
	case err != nil:
		return err
	case had.end.sum != s.place.sum: // Another file has got that name.
		s.place.loaded = false
		return nil
	}
	from := had.behind()
	if len(had.next) > 0 {
		warnContinued(s.cfg, nil, path, had.end.offset, from.offset)
	}
	in, err := openInput(s.cfg, path) // A compressed file cannot go back.
	if err != nil {
		return err
	}
	at := s.place
	at.offset = from.offset
	at.sum = from.sum
	at.loaded = false
	if err := in.resume(at, 0); err != nil {
		in.Close()
		return fmt.Errorf("%s has changed just now", path) // No reset is needed, since the follower searches its file again.
	}
	s.in.Close()
	s.in = in
	s.place = at
	s.had = at.offset
	return nil
}

// cutsEvent reports whether the line before an offset is in one event with a later line.
func cutsEvent(c text.Config, path string, offset int64) bool {
	in, err := openPlain(path)
	if err != nil || offset == 0 {
		return false // The reader reports an error.
	}
	defer in.Close()
	start := max(0, offset-text.MinReadBytes)
	around := in.textAt(start, offset-start+text.MinReadBytes)
	return text.SplitsEvent(c, in.textAt(0, text.MinBlockBytes), around, int(offset-start))
}
