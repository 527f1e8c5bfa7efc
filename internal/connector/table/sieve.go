package table

import (
	"errors"
	"slices"
	"time"

	"weir/internal/base/bisect"
	"weir/internal/base/fieldpath"
	"weir/internal/connector/store"
	"weir/stream"
)

// sieve inserts all rows that a table takes, in one transaction that keeps inserts apart.
type sieve struct {
	writer *Writer
	tx     Transaction
	// overtaken is the rows behind which another went in, in this or an earlier transaction. The first time, the store may have
	// recovered between the two. The second time, the row is guilty.
	overtaken map[rowID]bool

	refused refusal
	doubted []doubtedRow // since the last row that went in
	taken   *Row         // the last that went in
	again   bool         // a row was overtaken for the first time
}

type doubtedRow struct {
	Row
	err error
	at  time.Time
}

// sift returns errUndo if a row is in doubt, or if a row of one of several records is refused.
func (s *sieve) sift(rs []stream.Record, seen stream.Seen) error {
	err := rows(rs, func(part []Row) error {
		part = slices.DeleteFunc(part, s.setAside)
		return bisect.Search(0, len(part), func(lo, hi int) (bool, error) { return s.insert(part[lo:hi]) })
	})
	switch {
	case err != nil:
		return err
	case s.again, len(s.doubted) > 0, len(s.refused) > 0 && len(rs) > 1:
		return errUndo
	case len(s.refused) == 0:
		return s.writer.progress.save(s.tx, seen)
	case !isBlock(&rs[0]):
		return nil
	}
	return s.writer.progress.saveRefusal(s.tx, &rs[0], s.refused)
}

// setAside refuses a row that needs no try.
func (s *sieve) setAside(r Row) bool {
	why := s.writer.guilty[store.ParseID(r.ID)][r.Line]
	if why == nil {
		if why = s.tx.check(&r); !stream.IsPoison(why) {
			return false
		}
	}
	s.refused.add(r.Line, why)
	return true
}

// insert inserts rows, and asks for a split if several are refused together.
func (s *sieve) insert(part []Row) (split bool, err error) {
	if len(part) == 0 {
		return false, nil
	}
	switch err := s.tx.Insert(part); {
	case err == nil:
		for _, r := range slices.Backward(part) {
			if !fieldpath.IsBlank(r.Body) { // a blank line may have made no row
				s.took(r)
				break
			}
		}
	case !store.MayBeBadRecord(err):
		return false, err
	case len(part) > 1:
		return true, nil
	case errors.Is(err, ErrDuplicate):
	case store.IsUnclassified(err):
		s.doubted = append(s.doubted, doubtedRow{part[0], err, time.Now()})
		if len(s.doubted) >= streakMin+s.writer.streak || time.Since(s.doubted[0].at) > streakTime {
			return false, errUndo
		}
	default:
		s.refused.add(part[0].Line, err)
	}
	return false, nil
}

// took notes a row that went in behind the doubted ones.
func (s *sieve) took(r Row) {
	for _, d := range s.doubted {
		id := idOf(&d.Row)
		if s.overtaken[id] {
			s.writer.convict(id, d.err)
			s.refused.add(d.Line, d.err)
		} else {
			s.overtaken[id], s.again = true, true
		}
	}
	s.taken, s.doubted = &r, nil
}

// ErrDuplicate says that a row has the ID and the line of one that the table has.
var ErrDuplicate = stream.Poison(errors.New("the table has the row already"))
