package wait

// Mutex is a lock that may be held across a call to another node or a write to disk. It is a channel, because the
// virtual clock of testing/synctest does not advance while a goroutine is blocked on a sync.Mutex.
type Mutex chan struct{}

// NewMutex returns an unlocked Mutex.
func NewMutex() Mutex { return make(Mutex, 1) }

// Acquire locks m, and returns the function that unlocks it.
func (m Mutex) Acquire() (release func()) {
	m <- struct{}{}
	return func() { <-m }
}
