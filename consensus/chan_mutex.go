package consensus

// chanMutex is a mutex that may be held across a call to another node. It is a channel of capacity 1, because the
// virtual clock of testing/synctest does not advance while a goroutine is blocked on a sync.Mutex.
type chanMutex chan struct{}

func (m chanMutex) acquire() (release func()) {
	m <- struct{}{}
	return func() { <-m }
}
