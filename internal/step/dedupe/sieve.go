package dedupe

import (
	"bytes"
)

const (
	// wordsMin and wordsMax bound the size of a filter: 32 KiB and 16 MiB. The largest errs for about 6 % of new keys at 20 million keys.
	wordsMin = 1 << 12
	wordsMax = 1 << 21
	// growth is how much larger the next size is.
	growth = 8
	// keysPerWord is the load at which a filter is replaced.
	keysPerWord = 6
	// buildKeys is how many keys one call of build reads, beside those that keep it ahead of the input: a few milliseconds' worth.
	buildKeys = 1 << 15
)

// filter is a Bloom filter with all bits of a key in one word, so that a key costs one cache miss.
type filter struct {
	words []uint64 // Their number is a power of two.
	keys  int64    // that have changed it
}

func (f *filter) locate(hash uint64) (word *uint64, bits uint64) {
	for shift := 0; shift < 30; shift += 6 {
		bits |= 1 << (hash >> shift & 63)
	}
	return &f.words[hash>>32&uint64(len(f.words)-1)], bits
}

func (f *filter) add(hash uint64) {
	if word, bits := f.locate(hash); *word&bits != bits {
		*word |= bits
		f.keys++
	}
}

func (f *filter) capacity() int64 { return keysPerWord * int64(len(f.words)) }

// sieve tells most new keys from stored ones without a read. Its filter is built from the store piece by piece, so that a node which
// takes over works at once. It is built again when it is full, which also rids it of expired keys.
type sieve struct {
	shrinks bool // Keys may be deleted from the store.

	ready *filter // has all keys; nil: there is none yet
	built int64   // how many keys that had when it became ready
	next  *filter // has the keys before from, and those added since it began; nil: none is being built
	from  []byte
	added int // since the last build
}

func (s *sieve) mayHave(hash uint64) bool {
	if s.ready == nil {
		return true
	}
	word, bits := s.ready.locate(hash)
	return *word&bits == bits
}

func (s *sieve) add(hash uint64) {
	s.added++
	if s.ready != nil {
		s.ready.add(hash)
	}
	if s.next != nil {
		s.next.add(hash)
	}
}

// build continues the next filter, or begins one if that is due. All added keys must be committed.
func (s *sieve) build(tx Tx) error {
	left := buildKeys + 4*s.added
	s.added = 0
	if s.next == nil {
		words := s.wanted()
		if words == 0 {
			return nil
		}
		s.begin(words)
	}
	err := tx.Scan(s.from, []byte{keyPassed + 1}, func(key, _ []byte) bool {
		s.next.add(sumOf(key[min(len(key), bucketBytes):]).hi)
		left--
		if left == 0 {
			s.from = bytes.Clone(key)
		}
		return left > 0
	})
	switch words := len(s.next.words); {
	case err != nil:
		return err
	case s.next.keys > s.next.capacity()/2 && words < wordsMax:
		s.begin(words * growth)
	case left > 0:
		s.ready = s.next
		s.built = s.next.keys
		s.next = nil
	}
	return nil
}

// wanted returns the size of the filter that is due; 0: none is.
func (s *sieve) wanted() int {
	switch f := s.ready; {
	case f == nil:
		return wordsMin
	case f.keys < max(f.capacity(), 2*s.built):
		return 0
	case s.shrinks:
		return len(f.words)
	case len(f.words) < wordsMax:
		return len(f.words) * growth
	}
	return 0
}

func (s *sieve) begin(words int) {
	s.next = &filter{words: make([]uint64, words)}
	s.from = []byte{keyPassed}
}
