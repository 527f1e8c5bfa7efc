package largefile

import "time"

// runningFile is a file on which a program is working.
type runningFile struct {
	name      string
	startedAt time.Time
}

// MarkRunning records, for the status, that a program works on the named file until done is called. s may be nil.
func (s *Scope) MarkRunning(name string) (done func()) {
	if s == nil {
		return func() {}
	}
	f := &runningFile{name, time.Now()}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running[f] = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.running, f)
	}
}

// LongestRunning returns the file on which a program has been working longest, or "" if there is none. s may be nil.
func (s *Scope) LongestRunning() (name string, elapsed time.Duration) {
	if s == nil {
		return "", 0
	}
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for f := range s.running {
		if d := now.Sub(f.startedAt); d >= elapsed {
			name, elapsed = f.name, d
		}
	}
	return name, elapsed
}
