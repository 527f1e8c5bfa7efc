package sink

import (
	"errors"
	"fmt"
)

// Intact returns an error unless the file and its journal are as a sink has left them, at whatever moment it died. Begin goes on with a
// file that others have changed, as suits an output. Who reads the file as an input asks Intact before Begin.
func (s *file) Intact() error {
	length, err := s.f.Size()
	if err != nil {
		return err
	}
	boot, last, known, err := s.journal.replay()
	if err != nil {
		return err
	}
	if last == nil || s.journal.damaged {
		return errors.New("the list of its records is damaged")
	}
	counts, err := s.holds(last, length)
	if err != nil {
		return err
	}
	if counts {
		known = last.end
	}
	sameBoot := s.cfg.boot != "" && s.cfg.boot == boot // else a power cut may have left a write without its entry
	if length < known || length > known && sameBoot && (counts || length >= last.end) {
		return fmt.Errorf("it is not the %d bytes that were written", last.end)
	}
	return nil
}

// Written returns the text of the last Write. It is valid until the next one.
func (s *file) Written() []byte { return s.buf }
